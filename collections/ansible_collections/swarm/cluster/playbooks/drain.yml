---
# Drains the hosts in --limit, one at a time. -e cluster_availability=active returns them to service.
- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: drain

- name: Set node availability
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  serial: 1
  vars:
    cluster_node: >-
      {{ swarm_manager_swarm.nodes | selectattr('ID', 'equalto', ansible_facts.cluster_host.swarm.node_id) | first | default({}) }}
  roles: [pipelining]
  tasks:
    - name: Require --limit for a drain
      ansible.builtin.fail:
        msg: "name the hosts with --limit: draining all nodes would stop every service"
      when:
        - cluster_availability | default('drain') == 'drain'
        - ansible_limit is not defined

    - name: Look up the node
      ansible.builtin.include_tasks: tasks/find.yml

    - name: Report data that stays on the host
      swarm.cluster.swarm_maintenance:
        node: "{{ cluster_node.ID }}"
        step: report
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      when: cluster_availability | default('drain') == 'drain'

    - name: Silence notifications
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: silence.yml
      vars:
        swarm_agent_silence_reason: drain.yml

    - name: Drain or pause the node
      swarm.cluster.swarm_node:
        node: "{{ cluster_node.ID }}"
        availability: "{{ cluster_availability | default('drain') }}"
        wait_timeout: "{{ cluster_timeout | default(600) }}"
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      when: cluster_availability | default('drain') != 'active'

    - name: Activate the node and rebalance tasks
      swarm.cluster.swarm_maintenance:
        node: "{{ cluster_node.ID }}"
        step: finish
        availability: active
        wait_timeout: "{{ cluster_timeout | default(600) }}"
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      when: cluster_availability | default('drain') == 'active'

    - name: End the silence of notifications
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: silence.yml
      vars:
        swarm_agent_silence_reason: drain.yml
        swarm_agent_silence_ends: true
