---
# Ends the play for managers that do not respond, so that what runs once runs on one that does.
- name: Query each manager
  swarm.cluster.swarm_info:
  register: cluster_asked
  ignore_unreachable: true
  failed_when: false

- name: Fail if no manager is reachable
  ansible.builtin.fail:
    msg: "none of the managers responds as a member of a swarm ({{ ansible_play_hosts_all | join(', ') }})"
  when: >-
    ansible_play_hosts_all | map('extract', hostvars) | selectattr('cluster_asked.manager', 'defined')
    | selectattr('cluster_asked.manager') | length == 0

- name: Skip unreachable managers
  ansible.builtin.meta: end_host
  when: not cluster_asked.manager | default(false)
