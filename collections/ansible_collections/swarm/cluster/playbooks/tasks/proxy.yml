---
- name: End the play if no proxy has drift
  ansible.builtin.meta: end_play
  when: cluster_comparison.unchanged_proxies | default([]) is superset(ansible_play_hosts)

- name: Install or remove the reverse proxy
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: proxy.yml
  vars:
    swarm_agent_removes_last_proxy: "{{ cluster_remove_last_proxy | default(false) | bool }}"
  when:
    - inventory_hostname not in cluster_comparison.unchanged_proxies | default([])
    # A new host has not joined if the tag membership is not selected. Both roles register swarm_manager_updated after the join.
    - ansible_facts.cluster_host.swarm.state not in ['absent', 'inactive'] or swarm_manager_updated is defined
    - >-
      lookup('swarm.cluster.swarm_group', 'proxies') in group_names
      or (ansible_facts.cluster_host.proxy.installed and not swarm_keep_settings | default(false) | bool)
