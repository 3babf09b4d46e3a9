---
- name: Run Redis
  swarm.cluster.swarm_service:
    name: redis
    image: "{{ stores_registry }}/redis:latest"

- name: Store the configuration of Prometheus
  swarm.cluster.swarm_config:
    name: prometheus
    data: |
      scrape_configs:
        - job_name: itself
          scrape_interval: 2s
          static_configs: [{targets: ["127.0.0.1:9090"]}]

- name: Run Prometheus
  swarm.cluster.swarm_service:
    name: prometheus
    image: "{{ stores_registry }}/prom/prometheus:v2.53.0"
    args: [--config.file=/prometheus.yml, --storage.tsdb.path=/prometheus]
    configs:
      - {config_name: prometheus, filename: /prometheus.yml}
    mounts:
      - {type: volume, source: metrics, target: /prometheus}
    publish:
      - {published_port: 9090, target_port: 9090}
