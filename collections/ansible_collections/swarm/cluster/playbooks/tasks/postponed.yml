---
# A restart could have cost the quorum while the swarm still counted a dead manager.
- name: Update a member that has waited for the removal
  when: inventory_hostname in cluster_plan.postponed
  block:
    - name: Update the engines, one at a time
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_engine
        apply: {throttle: 1}
      when: "'engine' in cluster_variable_check.parts"

    - name: Update the agent
      ansible.builtin.include_role: {name: swarm.cluster.swarm_agent}
      when: "'agent' in cluster_variable_check.parts"

    - name: Gather facts about the updated host
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

    - name: Run the smoke test
      ansible.builtin.include_tasks: {file: smoke_test.yml, apply: {any_errors_fatal: true}}
      when: "'smoke_test' in cluster_variable_check.parts"
