---
# A one-time service prepares a volume for a user without privileges.
services:
  web:
    image: images.test/busybox
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    user: nobody
    read_only: true
    ports: ["${PORT}:80"]
    volumes: ["./app.cgi:/www/cgi-bin/index.cgi:ro", "data:/data"]
    depends_on:
      prepare: {condition: service_completed_successfully}
  prepare:
    image: images.test/busybox
    entrypoint: /scripts/prepare.sh
    volumes: ["./scripts:/scripts:ro", "data:/data"]
volumes:
  data:
