---
# Runs the roles on the members that have skipped them until a node was removed. site.yml imports this after its
# own removal, and scale.yml again after that of the nodes in cluster_remove.
- name: Update the engine and the agent after the removal  # noqa: role-name[path]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  serial: 1
  vars:
    cluster_is_due: "{{ cluster_comparison.postponed_until | default('') == cluster_remover | default('site') }}"
  roles: [../roles/pipelining]
  tasks:
    - name: End the play if no host has waited
      tags: [always]
      ansible.builtin.meta: end_play
      when: not cluster_is_due

    - name: Update a host that has waited
      when:
        - cluster_is_due and inventory_hostname in cluster_comparison.postponed_hosts
        - inventory_hostname not in cluster_comparison.unchanged_hosts or swarm_engine_source.pending | default(false)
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
