---
- name: Restart the web server
  swarm.cluster.swarm_service:
    name: web
    force_update: true
