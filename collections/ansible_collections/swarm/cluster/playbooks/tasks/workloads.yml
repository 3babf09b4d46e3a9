---
- name: Choose the manager that applies the lists
  swarm.cluster.swarm_deployer:
  run_once: true
  register: cluster_deployer

# The first host that stays supplies the variables, and the chosen manager gets the requests.
- name: Converge the workloads
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_workloads
    rolespec_validate: false  # it would evaluate variables of the user's own
  vars:
    swarm_manager_seed: "{{ cluster_deployer.manager }}"
    # Each report of progress costs a module run, and most rollouts end before the first.
    cluster_progress_interval: "{{ 30 if cluster_variable_check.scope == 'workloads' else omit }}"
  when: inventory_hostname in cluster_deployer.hosts
