---
# Fails unless a container on an overlay network starts on the host and resolves a name. It leaves nothing
# behind but a record of the pass, so no task reports a change.
- name: Test the hosts that have changed since they last passed
  vars:
    cluster_passes: >-
      {{ ansible_play_batch | map('extract', hostvars) | map(attribute='ansible_facts.cluster_host.smoke_test.passed', default=true) }}
  when:
    - swarm_agent_smoke_test | default(true) | bool
    - not ansible_check_mode
  block:
    - name: Create a temporary overlay network
      swarm.cluster.swarm_smoke_network:
        run_id: "{{ ansible_facts.cluster_host.run_id }}"
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      run_once: true
      register: cluster_test_network
      when: cluster_passes is not all

    - name: Start a container on it and resolve a name
      swarm.cluster.swarm_smoke_test:
        network: "{{ cluster_test_network.name }}"
        record: "{{ ansible_facts.cluster_host.smoke_test.record }}"
        advice: >-
          {{ inventory_hostname }} cannot run a container on an overlay network with Docker Engine
          {{ ansible_facts.cluster_host.engine.version | default('as it was just installed') }}, so the run stops
          here. See `journalctl -u docker -u swarm-agent -u swarm-agent-net` on
          the host. If this engine is newer than swarm-agent, upgrade the collection or install an earlier
          engine, then run the playbook again.
          {{ 'Until then the host stays drained.' if cluster_emptied.node is defined
             else 'Until then, keep tasks off the host with swarm.cluster.drain.' }}
          To skip this test, set swarm_agent_smoke_test to false
      throttle: 3  # even the smallest subnet has room for so many containers
      register: cluster_tested
      when: not ansible_facts.cluster_host.smoke_test.passed
  always:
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
        - ansible_play_batch | map('extract', hostvars) | map(attribute='cluster_tested.msg', default='') is not any
      when: cluster_test_network.name is defined
