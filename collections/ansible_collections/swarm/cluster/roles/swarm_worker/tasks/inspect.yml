---
- name: Inspect the host, and find the swarm
  ansible.builtin.import_role: {name: swarm.cluster.swarm_manager, tasks_from: inspect.yml}

- name: Check that there is a swarm to join
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} has no swarm to join: none of the managers responds
      ({{ q('swarm.cluster.swarm_hosts', 'managers') | join(', ') }});
      start them, or run the playbook for them first
  when:
    - swarm_manager_seed == ''
    - not ansible_check_mode
