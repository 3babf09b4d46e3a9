---
# Sets cluster_manager to the first of cluster_candidates that responds as a manager with a leader ('' if none
# does), and cluster_nodes to its nodes.
- name: Find a reachable manager
  swarm.cluster.swarm_info:
  delegate_to: "{{ item }}"
  loop: "{{ cluster_candidates }}"
  loop_control:
    index_var: cluster_index
  run_once: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if a manager is unreachable
  failed_when: false
  register: cluster_probed
  # In a loop, the variable holds the result of the previous iteration.
  when: cluster_index == 0 or (cluster_probed is not skipped and not cluster_probed.nodes | default([]))

- name: Select the manager
  ansible.builtin.set_fact:
    cluster_manager: "{{ cluster_response.item | default('') }}"
    cluster_nodes: "{{ cluster_response.nodes | default([]) }}"
  vars:
    cluster_response: >-
      {{ cluster_probed.results | default([]) | selectattr('nodes', 'defined') | selectattr('nodes')
         | first | default({}) }}
