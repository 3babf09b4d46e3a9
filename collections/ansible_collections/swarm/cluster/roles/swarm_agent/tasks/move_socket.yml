---
# Runs after the agent's restart. Until here the agent reaches the engine through the link that install.yml makes.
- name: Move the engine's socket
  ansible.builtin.include_tasks: socket.yml
  when:
    - swarm_agent_due.socket_move
    - ansible_facts.cluster_host.engine.answers or ansible_check_mode

- name: Update the Docker socket link
  swarm.cluster.swarm_files:
    files: "{{ swarm_agent_socket_files }}"
  when: swarm_agent_socket_files | length > 0
