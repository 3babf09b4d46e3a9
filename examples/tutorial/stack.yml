---
# docker stack deploy -c stack.yml shop
# docs/recipes.md has the steps before and after. IMAGE_PREFIX selects a registry other than Docker Hub.
version: "3.8"

services:
  traefik:
    image: ${IMAGE_PREFIX:-}traefik:v3
    command:
      - --global.checknewversion=false
      - --global.sendanonymoususage=false
      - --providers.swarm.endpoint=unix:///var/run/docker.sock
      - --providers.swarm.exposedbydefault=false
      - --providers.swarm.network=shop_web
      - --entrypoints.web.address=:80
    ports: ["80:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    networks: [web]
    deploy:
      labels: [swarm-agent-socket=discovery] # a read-only API in place of the Docker socket

  app:
    image: ${IMAGE_PREFIX:-}nginx:1
    networks: [web, back]
    # A new task gets requests only once it is healthy.
    healthcheck:
      test: [CMD, curl, --fail, --silent, "http://127.0.0.1/"]
      interval: 5s
    deploy:
      replicas: 3
      update_config: {delay: 10s, order: start-first}
      labels:
        - traefik.enable=true
        - traefik.http.routers.app.rule=Host(`app.test`)
        - traefik.http.services.app.loadbalancer.server.port=80
        - prometheus-job=app

  db:
    image: ${IMAGE_PREFIX:-}postgres:15
    environment:
      POSTGRES_PASSWORD_FILE: /run/secrets/db_password
    secrets: [db_password]
    volumes: ["db:/var/lib/postgresql/data"]
    networks: [back]
    healthcheck:
      test: [CMD-SHELL, pg_isready -U postgres]
      interval: 10s
      timeout: 10s
      retries: 10

  prometheus:
    image: ${IMAGE_PREFIX:-}prom/prometheus:v2.53.0
    command: [--config.file=/etc/prometheus.yml, --storage.tsdb.path=/prometheus]
    configs: [{source: prometheus, target: /etc/prometheus.yml}]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    ports: ["9090:9090"]
    networks: [web]
    deploy:
      labels:
        - swarm-agent-socket=discovery
        - swarm-agent.publish.addresses=127.0.0.1 # Prometheus has no login

networks:
  web: {driver: overlay, attachable: true}
  back: {driver: overlay, attachable: true}

volumes:
  db:

secrets:
  db_password: {file: ./db_password.txt}

configs:
  prometheus: {file: ./prometheus.yml}
