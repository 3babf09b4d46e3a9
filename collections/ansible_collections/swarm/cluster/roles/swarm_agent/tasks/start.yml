---
- name: Start the network plugin and the agent
  swarm.cluster.swarm_unit:
    units: "{{ ['swarm-agent-wireguard.service'] * (swarm_agent_wireguard_go | int) + ['swarm-agent-net.service', 'swarm-agent.service'] }}"
    state: started
    enabled: true
    program: "{{ swarm_agent_directory }}"
    files: "{{ swarm_agent_own_files }}"
