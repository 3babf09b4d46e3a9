---
# After plan_encryption.yml, which finds a manager. Only an agent of 0.13 deletes volumes by itself.
- name: Hold unmounted volumes while a manager runs 0.13
  swarm.cluster.swarm_volume_hold:
  delegate_to: "{{ cluster_encryption.manager or inventory_hostname }}"
  run_once: true
  any_errors_fatal: true
  when: cluster_encryption.manager != '' and cluster_migration.hosts | length == 0
