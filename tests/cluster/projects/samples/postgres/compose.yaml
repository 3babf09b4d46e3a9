---
# Init scripts, a secret, data in ./pgdata, and a health check that uses the service's name.
services:
  web:
    image: images.test/postgres
    command: busybox httpd -f -h /www
    stop_grace_period: 1s
    ports: ["${PORT}:80"]
    secrets: [password]
    volumes: ["./app.cgi:/www/cgi-bin/index.cgi:ro"]
    depends_on:
      db: {condition: service_healthy}
  db:
    image: images.test/postgres
    shm_size: 128mb
    environment: {POSTGRES_PASSWORD_FILE: /run/secrets/password, RELEASE: release 1}
    secrets: [password]
    volumes:
      - ./init:/docker-entrypoint-initdb.d
      - ./pgdata:/var/lib/postgresql/data
    healthcheck: {test: pg_isready -h db -U postgres, interval: 5s, retries: 60}
secrets:
  password: {file: ./password.txt}
