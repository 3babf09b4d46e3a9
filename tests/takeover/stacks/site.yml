---
# A stateless group. Without IPVS, Docker Swarm carries traffic only with dnsrr and host-mode ports.
version: "3.8"

services:
  proxy:
    image: ${IMAGE_PREFIX}nginx:1
    configs: [{source: nginx, target: /etc/nginx/nginx.conf}]
    ports: [{published: 8081, target: 80, mode: host}]
    deploy: {mode: global, endpoint_mode: dnsrr}

  web:
    image: ${IMAGE_PREFIX}nginx:1
    deploy: {replicas: 2, endpoint_mode: dnsrr}

configs:
  nginx: {file: ./nginx.conf}
