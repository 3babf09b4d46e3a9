---
# Silences notifications about the hosts of the batch (or swarm_agent_silence_nodes; [] is the whole swarm), under
# swarm_agent_silence_reason. The silence expires by itself; swarm_agent_silence_ends ends it a minute from now.
# An error does not stop the play, whose work may be what restores a leader.
- name: Set the silence of notifications
  swarm.cluster.swarm_maintenance:
    step: "{{ 'unsilence' if swarm_agent_silence_ends | default(false) else 'silence' }}"
    reason: "{{ swarm_agent_silence_reason }}"
    nodes: "{{ swarm_agent_silence_nodes | default(swarm_agent_silence_batch) }}"
    wait_timeout: "{{ cluster_timeout | default(600) }}"
  vars:
    swarm_agent_silence_batch: >-
      {{ ansible_play_batch | map('extract', hostvars)
         | map(attribute='ansible_facts.cluster_host.swarm.node_id', default='') | select }}
  delegate_to: "{{ item }}"
  loop: >-
    {{ swarm_agent_silence_managers
       | default(([swarm_manager_seed | default('')] + q('swarm.cluster.swarm_hosts', 'managers')) | select | unique) }}
  loop_control:
    break_when: swarm_agent_silenced.silences is defined
  register: swarm_agent_silenced
  run_once: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if a manager is unreachable
  failed_when: false
  when:
    - not ansible_check_mode
    - swarm_agent_silence_nodes is defined or swarm_agent_silence_batch | length > 0

- name: Warn that the silence was not changed
  ansible.builtin.debug:
    msg: >-
      {{ 'The silence of notifications lasts until it expires' if swarm_agent_silence_ends | default(false)
         else 'Notifications are not silenced' }}: {{ swarm_agent_silence_errors | last }}
  vars:
    swarm_agent_silence_errors: >-
      {{ swarm_agent_silenced.results | default([]) | selectattr('msg', 'defined') | map(attribute='msg') }}
  run_once: true
  when:
    - swarm_agent_silence_errors | length > 0
    - swarm_agent_silenced.results | selectattr('silences', 'defined') | length == 0
