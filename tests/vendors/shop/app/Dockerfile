ARG BASE
FROM $BASE
COPY shop.py /
ENTRYPOINT ["python3", "/shop.py"]
