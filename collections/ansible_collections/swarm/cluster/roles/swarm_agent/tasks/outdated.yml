---
# Sets swarm_agent_outdated: whether the host has, or runs, another version than this role would install. Changes nothing.
- name: Get the installed agent version
  swarm.cluster.swarm_program:
    source: "{{ swarm_agent_found }}"
    python: "{{ swarm_agent_python }}"
    directory: "{{ swarm_agent_directory }}"
  check_mode: true
  register: swarm_agent_compared
  changed_when: false

- name: Record whether the agent is outdated
  ansible.builtin.set_fact:
    swarm_agent_outdated: >-
      {{ swarm_agent_compared.diff.before != swarm_agent_compared.diff.after
         or ansible_facts.cluster_host.units | swarm.cluster.swarm_outdated_units(swarm_agent_compared.wanted) | length > 0 }}
