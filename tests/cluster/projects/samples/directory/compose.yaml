---
# Two services share an absolute directory that no host has yet.
services:
  web:
    image: images.test/busybox
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    ports: ["${PORT}:80"]
    volumes: ["./app.cgi:/www/cgi-bin/index.cgi:ro", "/mnt/apps/library:/data"]
  indexer:
    image: images.test/busybox
    command: sh -c 'while sleep 1; do busybox sort /data/words >/data/new; busybox mv /data/new /data/index; done'
    stop_grace_period: 1s
    volumes: ["/mnt/apps/library:/data"]
