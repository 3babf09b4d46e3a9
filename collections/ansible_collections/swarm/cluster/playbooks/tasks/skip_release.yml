---
# For plays that have tasks with the tag always. The validation of a role's variables is one.
- name: Skip the play in a release
  tags: [workloads]
  ansible.builtin.meta: end_play
  when: lookup('swarm.cluster.swarm_site', 'is_release')
