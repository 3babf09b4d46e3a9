---
# The whole project is mounted, with volumes inside it.
services:
  web:
    image: images.test/busybox
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    ports: ["${PORT}:80"]
    volumes: [".:/www", "/www/node_modules", "./storage:/www/storage"]
