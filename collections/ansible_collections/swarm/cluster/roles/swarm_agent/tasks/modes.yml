---
# The inspection of the host depends on these two modes.
- name: Keep the host's settings
  ansible.builtin.include_tasks: keep_settings.yml
  when: swarm_keep_settings | default(false) | bool and swarm_agent_installed is not defined

- name: Check that two swarms can share the engine
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: swarm_engine_guest leaves the engine to a Docker Swarm. Set swarm_agent_socket to own, so that the docker
      command goes on showing that swarm, and ports that it does not use, the same for all hosts: swarm_agent_join_port (not 2377),
      swarm_agent_raft_port (not 7946) and swarm_data_path_port (not 4789)
  vars:
    # A guest that keeps its settings has a swarm, whose port the inventory need not state.
    swarm_agent_vxlan_port: >-
      {{ swarm_data_path_port | default(0 if swarm_agent_installed.variables.swarm_engine_guest is defined else 4789) }}
  when:
    - swarm_engine_guest | default(false) | bool
    - >-
      swarm_agent_socket != 'own' or swarm_agent_join_port | int == 2377 or swarm_agent_raft_port | int == 7946
      or swarm_agent_vxlan_port | int == 4789
