---
# Sets the node's role, availability and labels; for managers and workers. swarm_manager_node: the result of joining;
# swarm_manager_role: the node's role.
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
  when:
    - swarm_manager_seed != ''
    - not ansible_check_mode or swarm_manager_node is not changed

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
