---
# Fails unless a container on an overlay network starts on the host and resolves a name. It leaves nothing
# behind but a record of the pass, so no task reports a change. The hosts of a batch share the network, so
# either all or none of them must need the test.
- name: Test the host if it has changed since it last passed
  when:
    - swarm_agent_smoke_test | default(true) | bool
    - not ansible_check_mode
    - not ansible_facts.cluster_host.smoke_test.passed
  block:
    - name: Create a temporary overlay network
      swarm.cluster.swarm_smoke_network:
        run_id: "{{ ansible_facts.cluster_host.run_id }}"
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      run_once: true
      register: cluster_test_network

    - name: Start a container on it and resolve a name
      swarm.cluster.swarm_smoke_test:
        network: "{{ cluster_test_network.name }}"
        record: "{{ ansible_facts.cluster_host.smoke_test.record }}"
        fingerprint: "{{ ansible_facts.cluster_host.smoke_test.fingerprint }}"
      register: cluster_tested
      failed_when: false

    - name: Remove the temporary network
      swarm.cluster.swarm_smoke_network:
        run_id: "{{ ansible_facts.cluster_host.run_id }}"
        state: absent
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      run_once: true
      register: cluster_removed
      # An error here must not hide why the test failed.
      failed_when:
        - cluster_removed.name is not defined
        - ansible_play_batch | map('extract', hostvars) | map(attribute='cluster_tested.address', default='') is all

    - name: Fail if the host cannot run tasks
      ansible.builtin.fail:
        msg: >-
          {{ inventory_hostname }} cannot run a container on an overlay network with Docker Engine
          {{ ansible_facts.cluster_host.engine.version | default('(not responding)') }}, so the run stops
          here. {{ cluster_tested.msg }}. See `journalctl -u docker -u swarm-agent -u swarm-agent-net` on
          the host. If this engine is newer than swarm-agent, upgrade the collection or install an earlier
          engine, then run the playbook again.
          {{ 'Until then the host stays drained.' if cluster_emptied.node is defined
             else 'Until then, keep tasks off the host with swarm.cluster.drain.' }}
          To skip this test, set swarm_agent_smoke_test to false
      when: cluster_tested.address is not defined
