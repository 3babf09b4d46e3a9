---
# Ends the maintenance that empty.yml began, after wait.yml.
- name: Select a manager
  ansible.builtin.import_tasks: select_manager.yml
  vars:
    cluster_candidates: "{{ ([swarm_manager_seed] + q('swarm.cluster.swarm_hosts', 'managers')) | select | unique }}"

- name: Renew the silence of notifications
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: silence.yml
  vars:
    swarm_agent_silence_reason: maintenance by a playbook

- name: Restore the node's availability and rebalance tasks
  swarm.cluster.swarm_maintenance:
    node: "{{ cluster_node.ID }}"
    step: finish
    replicas: "{{ cluster_maintenance.replicas | default({}) }}"
    wait_timeout: "{{ cluster_timeout | default(600) }}"
  delegate_to: "{{ cluster_manager or inventory_hostname }}"

- name: End the silence of notifications
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: silence.yml
  vars:
    swarm_agent_silence_reason: maintenance by a playbook
    swarm_agent_silence_ends: true
