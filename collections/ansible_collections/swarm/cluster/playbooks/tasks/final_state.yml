---
- name: Get the swarm's final state
  swarm.cluster.swarm_info:
    count_services: true
  delegate_to: "{{ item }}"
  # The manager that was found may be outside --limit.
  loop: "{{ (cluster_active_managers + [swarm_manager_seed]) | unique if swarm_manager_seed | default('') else [] }}"
  loop_control:
    break_when:
      - cluster_final_state.nodes | default([]) | length > 0
  vars:
    cluster_active_managers: "{{ q('swarm.cluster.swarm_hosts', 'managers') | select('in', ansible_play_hosts) }}"
  run_once: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if a manager is unreachable
  failed_when: false
  register: cluster_final_state
