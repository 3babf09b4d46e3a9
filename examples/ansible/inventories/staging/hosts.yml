---
managers:
  hosts:
    staging-1.example.org:
      swarm_node_labels: {db: "true"}
workers:
  hosts:
    staging-2.example.org:
