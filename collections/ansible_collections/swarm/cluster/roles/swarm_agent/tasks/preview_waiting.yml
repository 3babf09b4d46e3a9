---
# For a play with all hosts, before any change. Only an upgraded manager makes services wait.
- name: Find the services that will begin to wait for their data
  swarm.cluster.swarm_upgrade_info:
    python: "{{ swarm_agent_directory }}/current/bin/python3"
    source: "{{ swarm_agent_found }}"
  register: swarm_agent_preview
  vars:
    swarm_agent_inspected: "{{ ansible_play_hosts | map('extract', hostvars) | swarm.cluster.swarm_inspected }}"
    swarm_agent_active_managers: >-
      {{ swarm_agent_inspected | selectattr('ansible_facts.cluster_host.swarm.manager')
         | selectattr('ansible_facts.cluster_host.swarm.state', 'equalto', 'active') | map(attribute='inventory_hostname') }}
  when: inventory_hostname in swarm_agent_active_managers[:1]

- name: List the services that will begin to wait for their data
  ansible.builtin.debug:
    msg: "{{ swarm_agent_preview.lines }}"
  when: swarm_agent_preview.lines | default([]) | length > 0
