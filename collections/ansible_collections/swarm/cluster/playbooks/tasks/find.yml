---
# Finds a manager that responds (swarm_manager_seed), and what the swarm says of this host (cluster_node).
- name: Gather facts about the host
  swarm.cluster.swarm_host_info:
    engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

- name: Find the swarm
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_manager
    tasks_from: find.yml

- name: Fail if the host is not in the swarm
  ansible.builtin.fail:
    msg: "{{ inventory_hostname }} is not a node of the inventory's swarm: run site.yml first"
  when: cluster_node.ID is not defined

- name: Check that quorum holds without this manager
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} is required for quorum: without it, only {{ cluster_reachable | join(', ') or 'none' }} of
      {{ cluster_managers | length }} managers can be reached. Start the other managers first (docker node ls, swarmctl doctor)
  vars:
    cluster_managers: "{{ swarm_manager_swarm.nodes | selectattr('ManagerStatus', 'defined') }}"
    cluster_reachable: >-
      {{ cluster_managers | selectattr('ManagerStatus.Reachability', 'equalto', 'reachable')
         | rejectattr('ID', 'equalto', cluster_node.ID | default('')) | map(attribute='Description.Hostname') }}
  when:
    - cluster_leaves | default(false)
    # With one or two, the swarm cannot be changed while one of them is away, however that is done.
    - cluster_managers | length > 2
    - cluster_node.ManagerStatus is defined
    - cluster_node.ManagerStatus.Reachability == 'reachable'
    - cluster_reachable | length * 2 <= cluster_managers | length
