---
- name: Keep the host's settings, and check those of a guest
  ansible.builtin.import_role: {name: swarm.cluster.swarm_agent, tasks_from: modes.yml}
  when: inventory_hostname not in cluster_variable_check.leaving
