---
# Rotates the join tokens. Existing nodes are not affected.
- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: rotate_tokens

- name: Rotate the join tokens
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Find reachable managers
      ansible.builtin.include_tasks: tasks/responding.yml

    - name: Rotate the worker and manager tokens
      swarm.cluster.swarm_settings:
        rotate_worker_token: true
        rotate_manager_token: true
      run_once: true
