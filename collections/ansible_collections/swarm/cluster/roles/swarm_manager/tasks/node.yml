---
# Sets the node's role, availability and labels; for managers and workers. swarm_manager_node: the result of joining;
# swarm_manager_role: the node's role.
- name: Cancel the node's removal
  swarm.cluster.swarm_departure:
    step: cancel
    absent: ["{{ swarm_manager_node.node_id }}"]
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  when: >-
    swarm_manager_node.node_id | default('')
    in swarm_manager_swarm.nodes | default([]) | selectattr('Status.Departure', 'defined') | map(attribute='ID')

- name: Set the node's role, availability and labels
  swarm.cluster.swarm_node:
    node: "{{ swarm_manager_node.node_id or ansible_facts.cluster_host.hostname }}"
    role: "{{ swarm_manager_role }}"
    availability: "{{ swarm_node_availability | default(omit) }}"
    labels: "{{ swarm_node_labels | default(omit) }}"
    labels_mode: replace
    keep_labels: "{{ swarm_manager_kept_labels }}"
  delegate_to: "{{ swarm_manager_seed or inventory_hostname }}"
  # Roles of managers change one at a time, because each change affects the majority.
  throttle: "{{ (swarm_manager_role == 'manager') | ternary(1, 0) }}"
  register: swarm_manager_updated
  vars:
    swarm_manager_has_joined_in_role: >-
      {{ swarm_manager_node.action | default('') in ['init', 'join']
         and swarm_manager_node.manager == (swarm_manager_role == 'manager') }}
  when:
    - swarm_manager_seed != ''
    - not ansible_check_mode or swarm_manager_node is not changed
    - not swarm_manager_has_joined_in_role or swarm_node_availability is defined or swarm_node_labels is defined

# A node that does not exist yet has no labels and takes tasks.
- name: Set the node's role, availability and labels
  ansible.builtin.debug:
    msg: >-
      would set availability {{ swarm_node_availability | default('active')
      }}{{ ' and labels ' ~ swarm_node_labels if swarm_node_labels is defined else '' }}
  changed_when: swarm_node_availability | default('active') != 'active' or swarm_node_labels | default({}) | length > 0
  when:
    - ansible_check_mode
    - swarm_manager_node is changed
