---
# site.yml needs no second inspection if all hosts that join are new.
- name: Inspect the host, and find the swarm
  ansible.builtin.include_tasks: inspect.yml
  when: swarm_manager_inspects | default(true)

- name: Create the swarm if there is none
  ansible.builtin.include_tasks: create.yml
  when: swarm_manager_seed == ''

# One at a time, because each new manager changes the majority.
- name: Join the swarm
  swarm.cluster.swarm_member:
    advertise_addr: "{{ swarm_advertise_addr | default(ansible_facts.cluster_host.address) }}"
    data_path_addr: "{{ swarm_data_path_addr | default(omit) }}"
    remote_addrs: "{{ swarm_manager_swarm | swarm.cluster.swarm_join_addresses(ansible_check_mode) }}"
    join_token: "{{ swarm_manager_swarm.tokens.manager | default(omit) }}"
  register: swarm_manager_joined
  throttle: 1
  when: swarm_manager_begun | default({}) is not changed or inventory_hostname != swarm_manager_founder

- name: Configure the node
  ansible.builtin.include_tasks: node.yml
  vars:
    swarm_manager_role: manager
    swarm_manager_node: "{{ swarm_manager_begun if swarm_manager_joined is skipped else swarm_manager_joined }}"
  when: >-
    swarm_node_availability is defined or swarm_node_labels is defined
    or swarm_manager_node.action == 'none' or not (swarm_manager_node.manager or ansible_check_mode)

# The one that was asked so far may be about to become a worker.
- name: Record the host as a manager
  ansible.builtin.set_fact:
    swarm_manager_seed: "{{ inventory_hostname }}"
  when: not ansible_check_mode
