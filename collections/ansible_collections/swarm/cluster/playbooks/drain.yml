---
# Drains the hosts in --limit, unless a replica would stay down. -e cluster_move_data=true then takes its data
# along, and -e cluster_accept_outage=true lets it wait. -e cluster_availability=active returns the hosts to service.
- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: drain

# All hosts take each step together, so that no task or volume moves to a host that is drained next.
- name: Set node availability
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  any_errors_fatal: true
  vars:
    cluster_node: >-
      {{ swarm_manager_swarm.nodes | selectattr('ID', 'equalto', ansible_facts.cluster_host.swarm.node_id) | first | default({}) }}
    cluster_wanted: "{{ cluster_availability | default('drain') }}"
    cluster_moves: "{{ cluster_move_data | default(false) | bool }}"
    cluster_accepts: "{{ cluster_accept_outage | default(false) | bool }}"
    cluster_drained: >-
      {{ ansible_play_hosts | map('extract', hostvars) | map(attribute='ansible_facts.cluster_host.swarm.node_id') }}
  roles: [pipelining]
  tasks:
    - name: Check the options of a drain
      ansible.builtin.fail:
        msg: >-
          {{ 'name the hosts with --limit: draining all nodes would stop every service' if cluster_wanted == 'drain'
             else 'cluster_move_data=true applies only to a drain: omit it, or cluster_availability' }}
      run_once: true
      when: (ansible_limit is not defined) if cluster_wanted == 'drain' else cluster_moves

    - name: Look up the node
      ansible.builtin.include_tasks: tasks/find.yml

    - name: Check that no replica would stay down
      swarm.cluster.swarm_drain:
        step: plan
        nodes: "{{ cluster_drained }}"
        move_data: "{{ cluster_moves }}"
        accept_outage: "{{ cluster_accepts }}"
        wait_timeout: "{{ cluster_timeout | default(omit) }}"
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      run_once: true
      register: cluster_drain_plan
      when: cluster_wanted == 'drain'

    - name: Take the data along
      ansible.builtin.include_tasks: tasks/move_data.yml
      when: cluster_moves

    - name: Silence notifications
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: silence.yml
      vars:
        swarm_agent_silence_reason: drain.yml

    - name: Drain or pause the node
      swarm.cluster.swarm_node:
        node: "{{ cluster_node.ID }}"
        availability: "{{ cluster_wanted }}"
        accept_outage: true  # the plan has judged that
        wait: false
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      when: cluster_wanted != 'active'

    - name: Complete the drain
      when: cluster_wanted == 'drain' and not ansible_check_mode
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      block:
        - name: Wait until the tasks have left
          swarm.cluster.swarm_node:
            node: "{{ cluster_node.ID }}"
            availability: drain
            wait_timeout: "{{ cluster_timeout | default(600) }}"

        # A replica with new data may have started on a host since the plan.
        - name: Check that the services run
          swarm.cluster.swarm_drain:
            step: complete
            nodes: "{{ cluster_drained }}"
            move_data: "{{ cluster_moves }}"
            accept_outage: "{{ cluster_accepts }}"
            equip: "{{ [] if cluster_moves else omit }}"
            expected: "{{ cluster_drain_plan.expected }}"
            wait_timeout: "{{ cluster_timeout | default(omit) }}"
          run_once: true
          when: cluster_moves or not cluster_accepts

    - name: Activate the node and rebalance tasks
      swarm.cluster.swarm_maintenance:
        node: "{{ cluster_node.ID }}"
        step: finish
        availability: active
        wait_timeout: "{{ cluster_timeout | default(600) }}"
      delegate_to: "{{ swarm_manager_seed | default(inventory_hostname, true) }}"
      throttle: 1
      when: cluster_wanted == 'active'

    - name: End the silence of notifications
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: silence.yml
      vars:
        swarm_agent_silence_reason: drain.yml
        swarm_agent_silence_ends: true
        swarm_agent_silence_nodes: []
