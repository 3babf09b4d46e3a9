---
# Drains a host for maintenance, after find.yml. Standby groups switch to their standbys first.
# Other tasks with a volume on the host stop and wait for refill.yml.
- name: Silence notifications
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: silence.yml
  vars:
    swarm_agent_silence_reason: maintenance by a playbook

- name: Switch data to its standbys
  ansible.builtin.import_tasks: switch.yml

- name: Put the node into maintenance
  swarm.cluster.swarm_maintenance:
    node: "{{ cluster_node.ID }}"
    step: start
  delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
  register: cluster_maintenance

- name: Drain the node
  swarm.cluster.swarm_node:
    node: "{{ cluster_node.ID }}"
    availability: drain
    accept_outage: true  # refill.yml ends it
    wait_timeout: "{{ cluster_timeout | default(600) }}"
  delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
  register: cluster_emptied

- name: Renew the silence of notifications
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: silence.yml
  vars:
    swarm_agent_silence_reason: maintenance by a playbook
