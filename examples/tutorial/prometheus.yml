---
global:
  scrape_interval: 15s

scrape_configs:
  # The running tasks of services with the label prometheus-job=app, from the swarm's API.
  - job_name: tasks
    dockerswarm_sd_configs:
      - {host: "unix:///var/run/docker.sock", role: tasks, refresh_interval: 15s}
    relabel_configs:
      - source_labels:
          - __meta_dockerswarm_task_desired_state
          - __meta_dockerswarm_service_label_prometheus_job
          - __meta_dockerswarm_network_name
        regex: running;app;shop_web
        action: keep

  # Nodes and services appear on the service discovery page but are not scraped.
  - job_name: discovered-only
    dockerswarm_sd_configs:
      - {host: "unix:///var/run/docker.sock", role: nodes}
      - {host: "unix:///var/run/docker.sock", role: services}
    relabel_configs:
      - {source_labels: [__address__], regex: ".*", action: drop}

  # The same tasks from DNS, which needs no socket.
  - job_name: dns
    dns_sd_configs:
      - {names: [tasks.app.], type: A, port: 80, refresh_interval: 15s}
