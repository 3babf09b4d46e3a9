---
managers:
  hosts:
    manager-1.example.org:
    manager-2.example.org:
    manager-3.example.org:
workers:
  hosts:
    worker-1.example.org:
      swarm_node_labels: {db: "true"}
    worker-2.example.org:
