---
# Moves the data off the nodes cluster_drained, after the plan cluster_drain_plan. They stay active meanwhile, so
# that a service continues on its old node if its move fails. The targets are outside --limit.
- name: Find the hosts that can get the tools for moves
  when: cluster_drain_plan.unequipped | length > 0
  run_once: true
  block:
    - name: Identify the hosts that do not forbid moves
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ hostvars[item].swarm_engine_socket | default('', true) or omit }}"
      delegate_to: "{{ item }}"
      delegate_facts: true
      loop: "{{ q('swarm.cluster.swarm_hosts', 'managers', 'workers') }}"
      when: hostvars[item].swarm_agent_volumes | default(true) | bool
      ignore_unreachable: true
      ignore_errors: true  # or run_once ends the play if a host is unreachable
      failed_when: false
      register: cluster_identified

    - name: Check that the data can move with only these hosts
      swarm.cluster.swarm_drain:
        step: plan
        nodes: "{{ cluster_drained }}"
        move_data: true
        accept_outage: "{{ cluster_accepts }}"
        equip: >-
          {{ cluster_identified.results | map(attribute='ansible_facts.cluster_host.swarm.node_id', default='') | select }}
        wait_timeout: "{{ cluster_timeout | default(omit) }}"
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      register: cluster_equipping

- name: Carry out the plan
  vars:
    cluster_move_plan: "{{ cluster_equipping if cluster_drain_plan.unequipped else cluster_drain_plan }}"
  block:
    - name: Show the moves
      ansible.builtin.debug:
        msg: "{{ cluster_move_plan.changes }}"
      run_once: true
      when: cluster_move_plan.changes | length > 0

    - name: Silence notifications
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: silence.yml
      vars:
        swarm_agent_silence_reason: drain.yml
        swarm_agent_silence_nodes: "{{ cluster_drained | union(cluster_move_plan.unequipped) }}"

    - name: Enable moves, one host at a time
      ansible.builtin.include_tasks: enable_moves.yml
      loop: >-
        {{ cluster_identified.results | default([]) | selectattr('ansible_facts.cluster_host.swarm.node_id', 'defined')
           | selectattr('ansible_facts.cluster_host.swarm.node_id', 'in', cluster_move_plan.unequipped)
           | map(attribute='item') }}
      loop_control:
        loop_var: cluster_equipped_host
      run_once: true

    - name: Move the data, and wait until its services run
      swarm.cluster.swarm_drain:
        step: complete
        nodes: "{{ cluster_drained }}"
        move_data: true
        accept_outage: "{{ cluster_accepts }}"
        equip: "{{ cluster_move_plan.unequipped }}"
        wait_timeout: "{{ cluster_timeout | default(omit) }}"
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      run_once: true
      register: cluster_moved

    - name: Show what the moves have left
      ansible.builtin.debug:
        msg: >-
          The data has moved, and its services run. The former nodes keep copies until you delete them
          (docs/volumes.md). To list them, run swarmctl volume ls.
      run_once: true
      when: cluster_moved.changes | length > 0 and not ansible_check_mode
