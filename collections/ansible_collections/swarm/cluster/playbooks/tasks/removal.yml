---
# Follows the plan cluster_leaving, from plan_removal.yml. No task connects to a lost host.
- name: Install the volume tools on absent hosts that lack them
  when: inventory_hostname in cluster_leaving.without_tools and cluster_leaving.states[inventory_hostname] == 'absent'
  block:
    - name: Check the host, and open its ports
      ansible.builtin.include_role: {name: swarm.cluster.swarm_agent, tasks_from: "{{ cluster_part }}"}
      loop: [check.yml, ports.yml]
      loop_control:
        loop_var: cluster_part
      vars:
        swarm_agent_probe_hosts: >-
          {{ q('swarm.cluster.swarm_hosts', 'managers', 'workers', state='absent')
             | select('in', cluster_leaving.without_tools) | select('in', ansible_play_hosts) }}

    - name: Update the engine
      ansible.builtin.include_role: {name: swarm.cluster.swarm_engine}
      when: "'engine' in cluster_variable_check.parts"

    - name: Update the agent
      ansible.builtin.include_role: {name: swarm.cluster.swarm_agent}
      when: "'agent' in cluster_variable_check.parts"

# The lists may remove an obstacle, such as the standbys that fewer hosts cannot hold.
- name: Converge the workloads before the removal
  ansible.builtin.include_tasks: workloads.yml
  when: cluster_leaving.deploys_first and 'workloads' in cluster_plan.tasks

- name: Remove the nodes that leave
  when: cluster_leaving.hosts | length > 0
  block:
    - name: Update the plan with the hosts that have joined or failed
      swarm.cluster.swarm_departure_plan:
        earlier: "{{ cluster_leaving }}"
        obstacles: "{{ cluster_departure.obstacles | default([]) }}"
      run_once: true
      register: cluster_leaving

    - name: Fail if the run did not finish on a host that stays
      ansible.builtin.fail:
        msg: >-
          no node was removed, because the run did not finish on {{ cluster_leaving.failed_hosts | join(', ') }}. Correct the
          errors above or, for a host that is off for good, set swarm_node_state to lost
      run_once: true
      when: cluster_leaving.failed_hosts | length > 0

    - name: Select a manager that stays
      ansible.builtin.import_tasks: select_manager.yml
      vars:
        cluster_candidates: "{{ cluster_leaving.staying_managers }}"

    - name: Fail if no manager would remain
      ansible.builtin.fail:
        msg: >-
          no node was removed, because no manager that stays responds with a quorum. Run swarm.cluster.site without
          --limit, so that they join first
      run_once: true
      when: cluster_manager == ''

    - name: Check that routes keep a proxy host
      swarm.cluster.swarm_maintenance:
        step: check_proxies
        nodes: "{{ cluster_leaving.absent + cluster_leaving.lost }}"
      delegate_to: "{{ cluster_manager or inventory_hostname }}"
      run_once: true
      when:
        - not cluster_remove_last_proxy | default(false) | bool
        - not cluster_leaving.expects_proxy

    - name: Move the data and remove the nodes
      swarm.cluster.swarm_departure:
        step: remove
        absent: "{{ cluster_leaving.absent }}"
        lost: "{{ cluster_leaving.lost }}"
        joining: "{{ cluster_leaving.joining }}"
        resolved: "{{ cluster_leaving.resolved_obstacles }}"
        wait_timeout: "{{ cluster_timeout | default(omit) }}"
      delegate_to: "{{ cluster_manager or inventory_hostname }}"
      run_once: true
      register: cluster_removal

- name: List the hosts that respond, and have not joined another swarm since
  swarm.cluster.swarm_departure_plan:
    earlier: "{{ cluster_leaving }}"
  run_once: true
  register: cluster_stopping

# Volumes, images and the installation stay.
- name: Stop the absent hosts' agents
  when: inventory_hostname in cluster_stopping.stopping_hosts
  block:
    - name: Leave the swarm
      swarm.cluster.swarm_member:
        state: absent
        force: true
      when: ansible_facts.cluster_host.swarm.state not in ['absent', 'inactive']

    - name: Stop the agent, its network plugin and the reverse proxy
      swarm.cluster.swarm_unit:
        units:
          - swarm-agent-shutdown.service
          - swarm-agent.service
          - swarm-agent-net.service
          - swarm-agent-wireguard.service
          - swarm-agent-proxy.service
        state: stopped
        enabled: false

    - name: Remove leftover task containers
      swarm.cluster.swarm_containers:
        engine_socket: "{{ ansible_facts.cluster_host.engine.socket }}"
        label: swarm-agent.cluster.id
      when: ansible_facts.cluster_host.engine.answers and not ansible_check_mode
