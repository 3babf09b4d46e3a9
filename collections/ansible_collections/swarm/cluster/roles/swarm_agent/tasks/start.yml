---
- name: Start the network plugin and the agent
  swarm.cluster.swarm_unit:
    units: "{{ swarm_agent_units }}"
    state: started
    enabled: true
    program: "{{ swarm_agent_directory }}"
    files: "{{ swarm_agent_own_files }}"
