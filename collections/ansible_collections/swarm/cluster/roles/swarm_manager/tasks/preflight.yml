---
# For playbooks other than the collection's, which check this before they install anything.
- name: Check that the managers agree on swarm-wide variables
  swarm.cluster.swarm_inventory:
    compare_managers: true
  run_once: true

- name: Gather facts about the host's membership
  swarm.cluster.swarm_host_info:
    engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"
    checks: [member]

- name: Check that the agent is running
  ansible.builtin.fail:
    msg: >-
      swarm-agent on {{ inventory_hostname }} does not respond ({{ ansible_facts.cluster_host.swarm.reason }})
  when:
    - ansible_facts.cluster_host.swarm.state == 'absent'
    - not ansible_check_mode
