---
- name: Install or remove the reverse proxy
  ansible.builtin.include_role: {name: swarm.cluster.swarm_agent, tasks_from: proxy.yml}
  vars:
    swarm_agent_removes_last_proxy: "{{ cluster_remove_last_proxy | default(false) | bool }}"
  when:
    - inventory_hostname in cluster_plan.proxies
    - lookup('swarm.cluster.swarm_group', 'proxies') in group_names or not swarm_keep_settings | default(false) | bool
