---
# After the host's facts.
- name: Check the volume pool's variables
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: a volume pool needs swarm_agent_volumes: true, and only one of
      swarm_agent_volume_pool_device and swarm_agent_volume_pool_size
  when: swarm_agent_objections.pool

- name: Check that the API has certificates
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: swarm_agent_api_addr needs ca.pem, server-cert.pem and server-key.pem on the controller, in the directory
      swarm_agent_api_certificates ({{ swarm_agent_api_certificates }})
  when: swarm_agent_objections.api_certificates

- name: Check that the engine's socket can be moved
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: swarm_agent_socket: replace moves the socket of the systemd unit docker.socket, which
      {{ 'is not possible with a custom swarm_engine_socket' if ansible_facts.cluster_host.engine.socket_unit
         else 'this host does not have' }}:
      choose context or own
  when: swarm_agent_objections.socket
