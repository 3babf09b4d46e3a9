---
# After plan_encryption.yml, which finds a manager. An upgrade from a release before 0.13 lengthens the period.
- name: Restore the heartbeat period
  swarm.cluster.swarm_migration:
    step: release
  delegate_to: "{{ cluster_encryption.manager or inventory_hostname }}"
  run_once: true
  when: cluster_encryption.manager != ''
