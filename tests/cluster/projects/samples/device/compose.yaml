---
# A device that one host has, and a second service on the same volume.
services:
  web:
    image: images.test/busybox
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    ports: ["${PORT}:80"]
    volumes: ["./app.cgi:/www/cgi-bin/index.cgi:ro", "data:/data"]
    depends_on:
      reader: {condition: service_healthy}
  reader:
    image: images.test/busybox
    command: sh -c 'busybox od -N4 /dev/ttyUSB0 >/data/sample; exec sleep 1000000'
    stop_grace_period: 1s
    devices: ["/dev/shm/sensor:/dev/ttyUSB0"]
    volumes: ["data:/data"]
    healthcheck: {test: test -s /data/sample, interval: 5s}
volumes:
  data:
