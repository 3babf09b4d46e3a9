---
- name: List the addresses and ports to admit
  swarm.cluster.swarm_port_probe: {step: assign}
  run_once: true
  register: swarm_agent_probe_work

# The loop is not filtered: reading the result of an empty one causes a warning since ansible-core 2.22.
- name: Open the swarm's ports to its members
  swarm.cluster.swarm_firewall:
    sources: "{{ swarm_agent_probe_work.sources }}"
    ports: "{{ swarm_agent_probe_work.openings[item] }}"
    exclusive: "{{ swarm_agent_probe_work.exclusive }}"
    add_only: "{{ swarm_keep_settings | default(false) | bool }}"
  delegate_to: "{{ item }}"
  loop: "{{ swarm_agent_probe_plan.delegates[inventory_hostname] | default([inventory_hostname]) }}"
  when: item in swarm_agent_probe_work.openings
  register: swarm_agent_probe_opened
