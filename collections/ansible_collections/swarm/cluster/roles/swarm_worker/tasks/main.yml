---
# site.yml needs no second inspection if all hosts that join are new.
- name: Inspect the host, and find the swarm
  ansible.builtin.include_tasks: inspect.yml
  when: swarm_worker_inspects | default(true)

- name: Join the swarm
  swarm.cluster.swarm_member:
    advertise_addr: "{{ swarm_advertise_addr | default(ansible_facts.cluster_host.address) }}"
    data_path_addr: "{{ swarm_data_path_addr | default(omit) }}"
    remote_addrs: "{{ swarm_manager_swarm | swarm.cluster.swarm_join_addresses(ansible_check_mode) }}"
    join_token: "{{ swarm_manager_swarm.tokens.worker | default(omit) }}"
  register: swarm_worker_joined

- name: Configure the node
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_manager
    tasks_from: node.yml
  vars:
    swarm_manager_role: worker
    swarm_manager_node: "{{ swarm_worker_joined }}"
  when: >-
    swarm_node_availability is defined or swarm_node_labels is defined
    or swarm_worker_joined.action == 'none' or swarm_worker_joined.manager
