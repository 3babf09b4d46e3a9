---
# nginx serves what two replicas write to a named volume.
services:
  web:
    image: images.test/nginx
    ports: ["${PORT}:80"]
    volumes: ["./conf.d:/etc/nginx/conf.d:ro", "uploads:/uploads:ro"]
    depends_on: [app]
  app:
    image: images.test/busybox
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    deploy: {replicas: 2}
    volumes: ["./app.cgi:/www/cgi-bin/index.cgi:ro", "uploads:/data"]
volumes:
  uploads:
