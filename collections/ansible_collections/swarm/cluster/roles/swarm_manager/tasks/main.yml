---
# The collection's playbooks check this before they install anything.
- name: Check that the managers agree on swarm-wide variables
  swarm.cluster.swarm_inventory:
    compare_managers: true
  run_once: true

- name: Create or join the swarm
  ansible.builtin.import_tasks: join.yml

- name: Declare the swarm's settings
  ansible.builtin.import_tasks: settings.yml
