---
# The members that skipped the roles until a node was removed.
- name: Update the engine and the agent after the removal
  hosts: "{{ lookup('swarm.cluster.swarm_site', 'departure.postponed_hosts') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  serial: 1
  roles:
    - role: ../roles/pipelining  # noqa: role-name[path]
    - role: swarm.cluster.swarm_engine
      tags: [engine]
    - role: swarm.cluster.swarm_agent
      tags: [agent]
  post_tasks:
    - name: Test the updated host
      tags: [smoke_test]
      block:
        - name: Gather facts about the updated host
          swarm.cluster.swarm_host_info:
            engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
            max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

        - name: Run the smoke test
          ansible.builtin.import_tasks: ../tasks/smoke_test.yml
