---
# Removes the reverse proxy from a host that stays in the swarm.
- name: Take the node out of the proxy hosts
  delegate_to: "{{ swarm_manager_seed | default('', true) or inventory_hostname }}"
  when: ansible_facts.cluster_host.swarm.node_id | default('', true) != ''
  block:
    - name: Check that routes keep a proxy host
      swarm.cluster.swarm_maintenance:
        step: check_proxies
        # A host that has failed in this run may have the label without a working proxy.
        nodes: >-
          {{ ansible_play_hosts_all | map('extract', hostvars) | swarm.cluster.swarm_inspected
             | map(attribute='ansible_facts.cluster_host.swarm.node_id') }}
      when:
        - not swarm_agent_removes_last_proxy | default(false)
        - q('swarm.cluster.swarm_hosts', 'proxies') | intersect(ansible_play_hosts) | length == 0

    - name: Label the node as no proxy host
      swarm.cluster.swarm_node:
        node: "{{ ansible_facts.cluster_host.swarm.node_id }}"
        labels:
          swarm-agent.proxy: "false"

- name: Uninstall the reverse proxy
  ansible.builtin.import_tasks: proxy_remove.yml
