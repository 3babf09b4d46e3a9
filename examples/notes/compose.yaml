---
# The project of docs/getting-started.md. IMAGE_PREFIX selects a registry other than Docker Hub.

x-app: &app
  build:
    context: app
    args:
      IMAGE_PREFIX: ${IMAGE_PREFIX:-}
  init: true
  environment:
    PGHOST: db
    PGUSER: postgres
    PGPASSWORD: ${DB_PASSWORD:?write it into .env}
  depends_on:
    migrate: {condition: service_completed_successfully}

services:
  web:
    <<: *app
    command: python3 notes.py serve
    deploy:
      replicas: 3
      labels:
        swarm-agent.http.hosts: ${DOMAIN:?write it into .env}
        swarm-agent.http.port: "8000"

  worker:
    <<: *app
    command: python3 notes.py work

  report:
    <<: *app
    command: python3 notes.py report
    deploy:
      mode: replicated-job
      labels:
        swarm-agent.schedule: "0 6 * * *"

  migrate:
    <<: *app
    command: python3 notes.py migrate
    depends_on:
      db: {condition: service_healthy}

  db:
    image: ${IMAGE_PREFIX:-}postgres:15
    environment:
      POSTGRES_PASSWORD: ${DB_PASSWORD:?write it into .env}
    volumes:
      - data:/var/lib/postgresql/data
    healthcheck:
      test: pg_isready -h 127.0.0.1 -U postgres
      interval: 5s

volumes:
  data:
