---
# For managers and workers, before they join.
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

- name: Find the swarm
  ansible.builtin.import_tasks: find.yml

- name: Cancel the node's removal
  swarm.cluster.swarm_departure:
    step: cancel
    absent: ["{{ ansible_facts.cluster_host.swarm.node_id }}"]
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  when: >-
    ansible_facts.cluster_host.swarm.node_id
    in swarm_manager_swarm.nodes | default([]) | selectattr('Status.Departure', 'defined') | map(attribute='ID')
