FROM images.test/python
WORKDIR /app
COPY notes notes
