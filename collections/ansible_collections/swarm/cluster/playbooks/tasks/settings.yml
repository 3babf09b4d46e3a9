---
- name: Declare the swarm's settings
  ansible.builtin.import_role: {name: swarm.cluster.swarm_manager, tasks_from: settings.yml}
  when: inventory_hostname in q('swarm.cluster.swarm_hosts', 'managers')
