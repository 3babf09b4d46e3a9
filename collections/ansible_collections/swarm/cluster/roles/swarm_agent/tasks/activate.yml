---
# The collection's playbooks have done this for all hosts at once.
- name: Store the services that keep the cloud's metadata service
  ansible.builtin.include_tasks: metadata_list.yml
  when:
    - cluster_encryption is not defined
    - swarm_agent_stale | length > 0

# First, because the quorum may need a stopped manager before another can restart.
- name: Start stopped services
  ansible.builtin.import_tasks: start.yml
  when:
    - swarm_agent_is_running
    - swarm_agent_stale | length == 0 or not ansible_facts.cluster_host.units['swarm-agent.service'].process

- name: Restart outdated services, one host at a time
  ansible.builtin.include_tasks: restart.yml
  when: swarm_agent_stale | length > 0

- name: Move the engine's socket, or link to the agent's
  ansible.builtin.include_tasks: move_socket.yml
  when: swarm_agent_due.socket_move or swarm_agent_socket_files | length > 0
