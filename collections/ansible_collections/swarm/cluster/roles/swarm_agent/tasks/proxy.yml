---
# For site.yml, on a member of the swarm: installs or removes the reverse proxy. The node's label makes the leader
# send routes and keys, and the agent then configures and starts HAProxy.
- name: Install the reverse proxy
  ansible.builtin.include_tasks: proxy_install.yml
  when: swarm_agent_is_proxy

- name: Label the node as a proxy host
  swarm.cluster.swarm_node:
    node: "{{ ansible_facts.cluster_host.swarm.node_id }}"
    labels:
      swarm-agent.proxy: "true"
  delegate_to: "{{ swarm_manager_seed | default('', true) or inventory_hostname }}"
  when: swarm_agent_is_proxy and ansible_facts.cluster_host.swarm.node_id | default('', true) != ''

- name: Wait for the agent to configure the reverse proxy
  ansible.builtin.wait_for:
    path: /run/swarm-agent-proxy/haproxy.cfg
    timeout: 60
    msg: >-
      the agent on {{ inventory_hostname }} has not configured the reverse proxy. It needs a leader:
      see swarmctl status and swarmctl doctor
  when: swarm_agent_is_proxy and not ansible_check_mode

- name: Start the reverse proxy
  swarm.cluster.swarm_unit:
    units: [swarm-agent-proxy.service]
    state: started
  when: swarm_agent_is_proxy

# Last, so that the proxy hosts that replace this one are running.
- name: Remove the reverse proxy
  ansible.builtin.include_tasks: proxy_retire.yml
  when: not swarm_agent_is_proxy
