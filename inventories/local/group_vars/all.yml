---
# The demo's sample. Change it, and run ./run demo again.
swarm_prune_workloads: true
swarm_services:
  - name: hello
    image: registry.swarm-demo:5000/echo:latest
    replicas: 6
    publish:
      - published_port: 8080
        target_port: 8080
    labels:
      swarm-agent.http.hosts: hello.internal
      swarm-agent.http.port: "8080"
