---
- name: Get the new swarm's nodes and join tokens
  swarm.cluster.swarm_info:
    join_tokens: true
  delegate_to: "{{ ansible_play_hosts | first }}"
  run_once: true
  no_log: true
  register: swarm_manager_first_told

- name: Store the manager, the nodes and the join tokens
  ansible.builtin.set_fact:
    swarm_manager_seed: "{{ ansible_play_hosts | first }}"
    swarm_manager_swarm: "{{ swarm_manager_first_told }}"
  no_log: true
