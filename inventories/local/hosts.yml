---
# The hosts that ./run demo makes on this machine.
all:
  children:
    swarm:
      children:
        managers:
          hosts:
            swarm-demo-1:
              ansible_host: 172.30.77.11
              swarm_node_labels: {zone: a}
            swarm-demo-2:
              ansible_host: 172.30.77.12
              swarm_node_labels: {zone: b}
            swarm-demo-3:
              ansible_host: 172.30.77.13
              swarm_node_labels: {zone: c}
        workers:
          hosts: {}
    swarm_proxies:
      children:
        managers: {}
    demo:
      children:
        swarm: {}
      vars:
        swarm_agent_index: none  # the controller is closer than any index
