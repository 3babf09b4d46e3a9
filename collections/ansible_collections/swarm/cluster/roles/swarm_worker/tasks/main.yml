---
- name: Preflight
  ansible.builtin.import_tasks: preflight.yml

- name: Find the swarm
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_manager
    tasks_from: find.yml

- name: Check that there is a swarm to join
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} has no swarm to join: none of the managers responds
      ({{ q('swarm.cluster.swarm_hosts', 'managers') | join(', ') }});
      start them, or run the playbook for them first
  when:
    - swarm_manager_seed == ''
    - not ansible_check_mode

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
