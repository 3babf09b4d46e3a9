---
# Puts one working manager into the group swarm_working_manager, as site.yml does. It changes no host.
- name: Check the run
  tags: [always]
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: find_manager

- name: Find a working manager
  tags: [always]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  serial: 1
  roles: [pipelining]
  tasks:
    - name: Search for a working manager
      ansible.builtin.import_tasks: tasks/search.yml

- name: Select the manager
  tags: [always]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tasks:
    - name: Select a manager for later plays
      ansible.builtin.import_tasks: tasks/working_manager.yml
