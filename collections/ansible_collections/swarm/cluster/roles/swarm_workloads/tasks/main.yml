---
# The action plugin reads the variables, so that lookups find the user's files and no value is printed.
- name: Converge the workloads
  swarm.cluster.swarm_workloads:
    from_variables: true
    owner: "{{ swarm_workloads_owner | default('inventory') }}"
    prune: "{{ swarm_prune_workloads | default(false) | bool }}"
    new_swarm: "{{ ansible_check_mode and swarm_manager_seed | default(none) == '' }}"
    step: "{{ cluster_progress_interval | default(omit) }}"
  delegate_to: "{{ swarm_manager_seed if swarm_manager_seed | default('') in ansible_play_hosts else inventory_hostname }}"
  run_once: true
