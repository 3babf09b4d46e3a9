---
# Traefik's Docker provider sees the containers of its own host, so it runs beside the Compose project.
version: "3.8"
services:
  traefik:
    image: traefik:v3
    environment: {RELEASE: $RELEASE}
    command:
      - --global.checknewversion=false
      - --global.sendanonymoususage=false
      - --providers.docker.exposedbydefault=false
      - --providers.docker.network=proxy
      - --entrypoints.web.address=:80
    ports: ["80:80"]
    volumes: ["/var/run/docker.sock:/var/run/docker.sock:ro"]
    networks: [proxy]
    deploy:
      placement: {constraints: [node.labels.number == 2]}
  site:
    image: nginx:1
    hostname: site-$RELEASE
    networks: [proxy]
    deploy:
      placement: {constraints: [node.labels.number != 2]}
networks:
  proxy: {name: proxy, attachable: true}
