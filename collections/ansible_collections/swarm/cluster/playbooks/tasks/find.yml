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

# An interrupted run may have restarted it.
- name: Unlock the manager
  ansible.builtin.import_tasks: unlock.yml
  vars:
    cluster_state: "{{ ansible_facts.cluster_host.swarm.state }}"

- name: Gather facts about the unlocked manager  # noqa: no-handler
  swarm.cluster.swarm_host_info:
    engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"
  when: cluster_unlocked is changed

- name: Fail if the host is not in the swarm
  ansible.builtin.fail:
    msg: "{{ inventory_hostname }} {{ cluster_causes[cluster_member.state] | default(cluster_causes.inactive) }}"
  vars:
    cluster_member: "{{ ansible_facts.cluster_host.swarm }}"
    cluster_causes:
      inactive: "is not a node of the inventory's swarm: run swarm.cluster.site first"
      absent: >-
        has no agent that responds ({{ cluster_member.reason }}).
        See systemctl status swarm-agent on it, or run swarm.cluster.site first
      pending: has an agent that has not reached its swarm yet. Start the managers, and run the playbook again
      active: is in a swarm, but no manager of the inventory responds. Start the managers, and run the playbook again
      locked: is locked. On it, run docker -H unix:///run/swarm-agent/docker.sock swarm unlock. Then run the playbook again
      error: has an agent that cannot take part in its swarm ({{ cluster_member.reason }})
  when: cluster_node.ID is not defined

- name: Check that quorum holds without this manager
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} is required for quorum: without it, only {{ cluster_reachable | join(', ') or 'none' }} of
      {{ cluster_managers | length }} managers can be reached. Start or unlock the other managers first
      (docker node ls, swarmctl doctor)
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
