---
- name: Show the result
  swarm.cluster.swarm_summary:
  run_once: true
  register: cluster_summary

- name: Add a manager to the group swarm_working_manager
  ansible.builtin.add_host:
    name: "{{ cluster_summary.working_manager }}"
    groups: [swarm_working_manager]
  changed_when: false
  when: cluster_summary.working_manager != ''
