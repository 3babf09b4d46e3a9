---
- name: Silence notifications
  ansible.builtin.include_tasks: silence.yml
  vars:
    swarm_agent_silence_reason: restart of the agent

# A slow restart or a rollback must not get the node marked down: its tasks would leave their volumes.
# From feature level 14 on, swarm_unit announces each restart to the leader instead, and this changes nothing.
# Errors are ignored, because the restart may be what repairs a swarm without a leader.
- name: Lengthen the heartbeat period below feature level 14
  swarm.cluster.swarm_migration:
    step: hold
  delegate_to: "{{ item }}"
  loop: "{{ q('swarm.cluster.swarm_hosts', 'managers') }}"
  loop_control:
    break_when: swarm_agent_hold.unlock_key is defined
  register: swarm_agent_hold
  run_once: true
  no_log: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if a manager is unreachable
  changed_when: false
  failed_when: false

- name: Restart the services
  block:
    # One host at a time, and a manager only if the others keep the quorum. The first that fails is rolled back, and
    # the remaining ones keep what they run.
    - name: Restart services with an outdated program, unit or configuration
      swarm.cluster.swarm_unit:
        units: "{{ swarm_agent_stale }}"
        state: restarted
        program: "{{ swarm_agent_directory }}"
        files: "{{ swarm_agent_own_files }}"
      throttle: 1
      any_errors_fatal: true
  always:
    - name: Restore the heartbeat period
      swarm.cluster.swarm_migration:
        step: release
      delegate_to: "{{ item }}"
      loop: "{{ q('swarm.cluster.swarm_hosts', 'managers') }}"
      loop_control:
        break_when: swarm_agent_release.msg is not defined
      register: swarm_agent_release
      run_once: true
      ignore_unreachable: true
      ignore_errors: true  # or run_once ends the play if a manager is unreachable
      changed_when: false
      failed_when: false
      when: swarm_agent_hold.results | default([]) | map(attribute='held', default=false) is any

    - name: Fail if the heartbeat period stays lengthened
      ansible.builtin.fail:
        msg: >-
          no manager has restored the heartbeat period, so lost nodes are noticed late: run swarm.cluster.site again
          ({{ swarm_agent_release.results[-1].msg }})
      run_once: true
      when:
        - swarm_agent_release is not skipped
        - swarm_agent_release.results[-1].msg is defined

    - name: End the silence of notifications
      ansible.builtin.include_tasks: silence.yml
      vars:
        swarm_agent_silence_reason: restart of the agent
        swarm_agent_silence_ends: true

- name: Start the remaining services
  ansible.builtin.import_tasks: start.yml
