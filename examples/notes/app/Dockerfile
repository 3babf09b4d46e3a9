ARG IMAGE_PREFIX=
FROM ${IMAGE_PREFIX}python:3.15-slim
WORKDIR /app
COPY requirements.txt .
RUN pip install --no-cache-dir -r requirements.txt
COPY --chown=nobody:nogroup . .
USER nobody
