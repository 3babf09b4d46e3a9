---
# Ends the maintenance that empty.yml began, after wait.yml.
- name: Select a manager
  ansible.builtin.import_tasks: select_manager.yml
  vars:
    cluster_candidates: "{{ ([swarm_manager_seed] + groups.managers) | select | unique }}"

- name: Restore the node's availability and rebalance tasks
  swarm.cluster.swarm_maintenance:
    node: "{{ cluster_node.ID }}"
    step: finish
    replicas: "{{ cluster_maintenance.replicas | default({}) }}"
    wait_timeout: "{{ cluster_timeout | default(600) }}"
  delegate_to: "{{ cluster_manager or inventory_hostname }}"
