---
- name: Check that the run has the variables of earlier runs
  swarm.cluster.swarm_inventory:
    stage: inspected
  run_once: true

- name: Choose the manager that applies the lists
  swarm.cluster.swarm_deployer:
  run_once: true
  register: cluster_deployer

# The first host that stays supplies the variables, and the chosen manager gets the requests.
- name: End the play for the other managers
  ansible.builtin.meta: end_host
  when: inventory_hostname not in cluster_deployer.hosts

- name: Converge the workloads
  ansible.builtin.import_role:
    name: swarm.cluster.swarm_workloads
    rolespec_validate: false  # it would evaluate variables of the user's own
  vars:
    # A run that has inspected all hosts has set this as a fact, which takes precedence.
    swarm_manager_seed: "{{ cluster_deployer.manager }}"
    # Each report of progress costs a module run, and most rollouts end before the first.
    cluster_progress_interval: "{{ 30 if cluster_run.scope == 'workloads' else omit }}"
