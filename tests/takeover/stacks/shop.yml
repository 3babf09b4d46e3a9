---
# Overrides for examples/tutorial on Docker Swarm, which has no discovery socket and keeps no task with its volume.
version: "3.8"

services:
  traefik:
    deploy: &full-socket
      labels: [swarm-agent-socket=swarm]
      placement:
        constraints: [node.role == manager]
  db:
    deploy:
      placement:
        constraints: [node.labels.db == true]
  prometheus:
    user: root
    deploy: *full-socket
