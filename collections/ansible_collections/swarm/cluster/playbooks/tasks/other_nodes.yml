---
- name: Handle the other nodes on a manager
  delegate_to: "{{ swarm_manager_seed | default('', true) or inventory_hostname }}"
  run_once: true
  when: swarm_manager_seed != ''
  block:
    - name: Get the nodes
      swarm.cluster.swarm_info:
      register: cluster_found

    - name: Find the nodes that may be former or unlisted
      swarm.cluster.swarm_node_plan:
        nodes: "{{ cluster_found.nodes | default([]) }}"
      register: cluster_others

    - name: Remove the former nodes of rebuilt hosts, and check the quorum
      swarm.cluster.swarm_maintenance:
        step: replace
        hosts: "{{ cluster_others.hosts }}"
        nodes: "{{ cluster_others.leaving }}"
        wait_timeout: 90
      register: cluster_replaced
      when: cluster_others.may_have_former

    - name: Remove the workers that are down and no longer listed
      swarm.cluster.swarm_departure:
        step: prune
        lost: "{{ cluster_removable }}"
        down_for: "{{ swarm_remove_unlisted_after }}"
        wait_timeout: "{{ cluster_timeout | default(omit) }}"
      vars:
        cluster_removable: "{{ cluster_others.unlisted | reject('in', cluster_replaced.former | default([])) }}"
      register: cluster_unlisted
      when: cluster_removable | length > 0

# An unlisted node that stays for its data has its own warning, with advice that recovers it.
- name: Warn about nodes missing from the inventory
  swarm.cluster.swarm_inventory:
    nodes: "{{ cluster_remaining }}"
  vars:
    cluster_handled: >-
      {{ cluster_replaced.former | default([]) + cluster_unlisted.removed | default([]) + cluster_unlisted.kept | default([]) }}
    cluster_remaining: >-
      {{ cluster_found.nodes | default([]) | selectattr('ID', 'in', cluster_others.staying) | rejectattr('ID', 'in', cluster_handled) }}
  run_once: true
  when: swarm_manager_seed != '' and cluster_remaining | length > 0
