---
- name: Add a manager to the group swarm_working_manager
  ansible.builtin.add_host:
    name: "{{ item }}"
    groups: [swarm_working_manager]
  loop: "{{ q('swarm.cluster.swarm_site', 'working_manager') | select }}"
  changed_when: false
