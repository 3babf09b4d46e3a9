---
# The action plugin reads the variables, so that lookups find the user's files and no value is printed.
- name: Converge the workloads
  swarm.cluster.swarm_workloads:
    from_variables: true
    owner: "{{ swarm_workloads_owner | default('inventory') }}"
    # A list that lacks some of the user's variables may lack entries.
    prune: "{{ swarm_prune_workloads | default(false) | bool and not cluster_variable_check.lacks_workloads | default(false) }}"
    new_swarm: "{{ ansible_check_mode and swarm_manager_seed | default(none) == '' }}"
    step: "{{ cluster_progress_interval | default(omit) }}"
  # In check mode, the managers that replace the absent ones have not joined.
  delegate_to: >-
    {{ swarm_manager_seed if swarm_manager_seed | default('') in ansible_play_hosts
       or (ansible_check_mode and swarm_manager_seed | default('') in cluster_leaving.hosts | default([]))
       else inventory_hostname }}
  run_once: true
  register: swarm_workloads_result
