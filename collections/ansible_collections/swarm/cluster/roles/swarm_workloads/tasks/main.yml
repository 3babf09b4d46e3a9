---
# The action plugin reads the variables, so that lookups find the user's files and no value is printed.
- name: Converge the workloads
  swarm.cluster.swarm_workloads:
    from_variables: true
    owner: "{{ swarm_workloads_owner | default('inventory') }}"
    prune: "{{ swarm_prune_workloads | default(false) | bool }}"
    new_swarm: "{{ ansible_check_mode and swarm_manager_seed | default(none) == '' }}"
    step: "{{ cluster_progress_interval | default(omit) }}"
  delegate_to: "{{ swarm_manager_seed if swarm_manager_seed | default('') in swarm_workloads_delegates else inventory_hostname }}"
  vars:
    # In check mode, the managers that replace the absent ones have not joined.
    swarm_workloads_delegates: "{{ ansible_play_hosts + (cluster_leaving.hosts | default([]) if ansible_check_mode else []) }}"
  run_once: true
  register: swarm_workloads_result
