---
# An absolute directory that one host has, and settings in ./config.
services:
  web:
    image: images.test/busybox
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    ports: ["${PORT}:80"]
    volumes: ["./app.cgi:/www/cgi-bin/index.cgi:ro", "/mnt/music:/music:ro", "./config:/data"]
