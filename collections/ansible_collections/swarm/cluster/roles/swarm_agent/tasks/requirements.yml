---
# What can be checked whether or not the host has an engine yet. inspect.yml lists the options that these tasks depend on.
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

- name: Check the volume pool's variables
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: a volume pool needs swarm_agent_volumes: true, and only one of
      swarm_agent_volume_pool_device and swarm_agent_volume_pool_size
  when:
    - swarm_agent_has_pool
    - >-
      not swarm_agent_volumes | bool
      or (swarm_agent_volume_pool_device and swarm_agent_volume_pool_size) is truthy

- name: Check the host
  ansible.builtin.import_tasks: facts.yml

- name: Check that the API has certificates
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: swarm_agent_api_addr needs ca.pem, server-cert.pem and server-key.pem on the controller, in the directory
      swarm_agent_api_certificates ({{ swarm_agent_api_certificates }})
  when:
    - swarm_agent_api_addr != ''
    - swarm_agent_api_certificates != ''
    - >-
      ['ca.pem', 'server-cert.pem', 'server-key.pem'] | map('regex_replace', '^', swarm_agent_api_files ~ '/')
      | reject('ansible.builtin.exists') | length > 0

- name: Check that the engine's socket can be moved
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: swarm_agent_socket: replace moves the socket of the systemd unit docker.socket, which
      {{ 'is not possible with a custom swarm_engine_socket' if ansible_facts.cluster_host.engine.socket_unit
         else 'this host does not have' }}:
      choose context or own
  when:
    - swarm_agent_socket == 'replace'
    - not ansible_facts.cluster_host.engine.socket_unit or swarm_engine_socket | default('', true) != ''
    - ansible_facts.cluster_host.engine.answers
