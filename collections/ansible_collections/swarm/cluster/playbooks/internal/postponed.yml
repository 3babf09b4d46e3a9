---
# The members that have skipped the roles until a node was removed. scale.yml imports this again after its own removal.
- name: Update the engine and the agent after the removal  # noqa: role-name[path]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  serial: 1
  vars:
    cluster_is_due: "{{ (cluster_leaving.named | default([]) | length > 0) == cluster_has_removed | default(false) }}"
    cluster_waiting: "{{ cluster_skips.postponed | default([]) if cluster_is_due else [] }}"
  roles: [../roles/pipelining]
  tasks:
    - name: End the play if no host has waited
      tags: [always]
      ansible.builtin.meta: end_play
      when: cluster_waiting | length == 0

    - name: Update a host that has waited
      when:
        - inventory_hostname in cluster_waiting
        - inventory_hostname not in cluster_skips.roles or swarm_engine_source.pending | default(false)
      block:
        - name: Update the engine
          tags: [engine]
          ansible.builtin.include_role:
            name: swarm.cluster.swarm_engine
            apply:
              tags: [engine]

        - name: Update the agent
          tags: [agent]
          ansible.builtin.include_role:
            name: swarm.cluster.swarm_agent
            apply:
              tags: [agent]

        - name: Gather facts about the updated host
          tags: [smoke_test]
          swarm.cluster.swarm_host_info:
            engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
            max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

        - name: Run the smoke test
          tags: [smoke_test]
          ansible.builtin.include_tasks:
            file: ../tasks/smoke_test.yml
            apply:
              tags: [smoke_test]
