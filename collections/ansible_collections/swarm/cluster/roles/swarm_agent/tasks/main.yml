---
- name: Run preflight checks
  ansible.builtin.import_tasks: preflight.yml

- name: Install the agent
  ansible.builtin.import_tasks: install.yml

# First, because the quorum may need a stopped manager before another can restart.
- name: Start stopped services
  ansible.builtin.import_tasks: start.yml
  when: swarm_agent_stale | length == 0 or not ansible_facts.cluster_host.units['swarm-agent.service'].process

- name: Restart outdated services
  ansible.builtin.include_tasks: restart.yml
  when: swarm_agent_stale | length > 0

- name: Start the remaining services
  ansible.builtin.import_tasks: start.yml
  when: swarm_agent_stale | length > 0

- name: Move the engine's socket
  ansible.builtin.import_tasks: move_socket.yml
