---
# Unlocks a manager whose state (cluster_state) is locked, with the key that find.yml has read from a manager.
# The module hides the key, and waits until the node is ready.
- name: Unlock a manager that has restarted with autolock
  swarm.cluster.swarm_member:
    unlock_key: "{{ swarm_manager_swarm.unlock_key }}"
    # Without them, a host that has just left would create a swarm. It has no token, so it cannot join either.
    remote_addrs: "{{ swarm_manager_swarm | swarm.cluster.swarm_join_addresses(ansible_check_mode) }}"
    wait_timeout: "{{ cluster_timeout | default(600) }}"
  register: cluster_unlocked
  when:
    - cluster_state == 'locked'
    - swarm_manager_swarm.unlock_key | default('') | length > 0
