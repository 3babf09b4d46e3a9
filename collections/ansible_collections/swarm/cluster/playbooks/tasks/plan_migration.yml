---
# For a play with all hosts, after plan_encryption.yml, which finds a manager. Sets cluster_migration, and changes nothing.
- name: List the nodes and their leased tasks
  swarm.cluster.swarm_migration:
    step: inspect
  delegate_to: "{{ cluster_encryption.manager or inventory_hostname }}"
  run_once: true
  any_errors_fatal: true
  register: cluster_inspected
  when: cluster_encryption.manager != ''

- name: Select the hosts to migrate
  swarm.cluster.swarm_migration:
    step: plan
    restart_leased: "{{ cluster_restart_leased | default(false) | bool }}"
  run_once: true
  any_errors_fatal: true
  register: cluster_migration
