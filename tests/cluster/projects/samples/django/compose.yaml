---
# A web server, a worker and a migration share one built image.
x-app: &app
  image: images.test/notes
  env_file: app.env
  stop_grace_period: 1s
  depends_on:
    migrate: {condition: service_completed_successfully}
services:
  web:
    <<: *app
    build: .
    command: python3 -m django runserver --noreload 0.0.0.0:80
    ports: ["${PORT}:80"]
  worker:
    <<: *app
    command: python3 -m notes.worker
    restart: always
  migrate:
    <<: *app
    command: python3 -m django migrate --run-syncdb
    depends_on:
      db: {condition: service_healthy}
  db:
    image: images.test/postgres
    env_file: app.env
    volumes: ["db:/var/lib/postgresql/data"]
    healthcheck: {test: pg_isready -h localhost -U postgres, interval: 5s, retries: 60}
volumes:
  db:
