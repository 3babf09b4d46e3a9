---
- name: Silence notifications
  ansible.builtin.include_tasks: silence.yml
  vars:
    swarm_agent_silence_reason: restart of the agent

- name: Restart the services
  block:
    # One host at a time, and a manager only if the others keep the quorum. The first that fails is rolled back, and
    # the remaining ones keep what they run. Each restart is announced to the leader, so that a slow one moves no task.
    - name: Restart services with an outdated program, unit or configuration
      swarm.cluster.swarm_unit:
        units: "{{ swarm_agent_stale }}"
        state: restarted
        program: "{{ swarm_agent_directory }}"
        files: "{{ swarm_agent_own_files }}"
      throttle: 1
      any_errors_fatal: true
  always:
    - name: End the silence of notifications
      ansible.builtin.include_tasks: silence.yml
      vars:
        swarm_agent_silence_reason: restart of the agent
        swarm_agent_silence_ends: true

- name: Start the remaining services
  ansible.builtin.import_tasks: start.yml
