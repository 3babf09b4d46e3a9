---
# Runs after the agent's restart. Until here the agent reaches the engine through the link that install.yml makes.
- name: Move the engine's socket
  ansible.builtin.include_tasks: socket.yml
  when: swarm_agent_moves_socket

- name: Update the Docker socket link
  swarm.cluster.swarm_files:
    files: ["{{ swarm_agent_place }}"]
  when: swarm_agent_has_place
