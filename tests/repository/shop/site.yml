---
- name: Converge the swarm
  ansible.builtin.import_playbook: swarm.cluster.site

- name: Deploy the applications
  tags: [apps]
  hosts: swarm_working_manager
  gather_facts: false
  roles: [apps]
