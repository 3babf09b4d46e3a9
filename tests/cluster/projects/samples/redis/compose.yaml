---
# An old file: a link with an alias, data in ./data, and a port for the host only.
version: "2"
services:
  web:
    image: images.test/redis
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    ports: ["${PORT}:80"]
    links: ["redis:cache"]
    volumes: ["./app.cgi:/www/cgi-bin/index.cgi"]
  redis:
    image: images.test/redis
    command: redis-server /etc/redis.conf
    mem_limit: 128m
    ports: ["127.0.0.1:6379:6379"]
    volumes:
      - ./redis.conf:/etc/redis.conf:ro
      - ./data:/data
