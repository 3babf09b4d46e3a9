---
# Prometheus with the swarm's alerting rules; see docs/monitoring.md.
# Set swarm_agent_metrics_addr: 0.0.0.0:9323 for all hosts, then run: swarmctl stack deploy
# IMAGE_PREFIX selects a registry other than Docker Hub.
name: monitoring

services:
  prometheus:
    image: ${IMAGE_PREFIX:-}prom/prometheus:v2.53.0
    command: [--config.file=/etc/prometheus/prometheus.yml, --storage.tsdb.path=/prometheus]
    configs:
      - {source: settings, target: /etc/prometheus/prometheus.yml}
      - {source: rules, target: /etc/prometheus/alerts.yml}
    volumes:
      - data:/prometheus
      - /var/run/docker.sock:/var/run/docker.sock:ro
    ports: ["127.0.0.1:9090:9090"] # Prometheus has no login
    deploy:
      labels:
        swarm-agent-socket: discovery # a read-only API in place of the Docker socket
        swarm-agent.no-backup: "*"

configs:
  settings: {file: ./prometheus.yml}
  rules: {file: ../../docs/alerts.yml}

volumes:
  data:
