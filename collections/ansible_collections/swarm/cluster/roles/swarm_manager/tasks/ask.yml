---
# Registers swarm_manager_asked, from which swarm_manager_responses is derived. Managers outside --limit count too.
- name: Get the nodes and join tokens
  swarm.cluster.swarm_info:
    join_tokens: true
    count_services: true
  delegate_to: "{{ item }}"
  loop: "{{ swarm_manager_candidates.all }}"
  loop_control:
    break_when: swarm_manager_asked.nodes | default([]) | length > 0
  run_once: true
  no_log: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if a manager is unreachable
  failed_when: false
  register: swarm_manager_asked
