---
# The plays follow the plan cluster_leaving, from inspect_leaving.yml.
- name: Install the volume tools on absent hosts that lack them  # noqa: role-name[path]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers', state='absent') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [../roles/pipelining]
  tasks:
    - name: Skip the hosts whose data can move
      tags: [membership]
      ansible.builtin.meta: end_host
      when: inventory_hostname not in cluster_leaving.without_tools

    - name: Run the roles on a host without the tools
      when: inventory_hostname in cluster_leaving.without_tools | default([])
      block:
        - name: Check the host, and open its ports
          tags: [membership]
          ansible.builtin.include_role:
            name: swarm.cluster.swarm_agent
            tasks_from: "{{ cluster_part }}"
            apply:
              tags: [membership]
          loop: [check.yml, ports.yml]
          loop_control:
            loop_var: cluster_part

        - name: Update the engine
          tags: [engine]
          ansible.builtin.include_role:
            name: swarm.cluster.swarm_engine
            apply:
              tags: [engine]

        - name: Update the agent
          tags: [agent]
          ansible.builtin.include_role:
            name: swarm.cluster.swarm_agent
            apply:
              tags: [agent]

# The lists may remove an obstacle, such as the standbys that fewer hosts cannot hold.
- name: Converge the workloads before the removal  # noqa: role-name[path]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [workloads]
  roles: [../roles/pipelining]
  tasks:
    - name: End the play if the removal has no such obstacle
      ansible.builtin.meta: end_play
      when: not cluster_leaving.deploys_first | default(false)

    - name: Apply the inventory's lists on one manager
      ansible.builtin.import_tasks: ../tasks/workloads.yml

- name: Remove the nodes that leave  # noqa: role-name[path]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers', state='any') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [membership]
  roles: [../roles/pipelining]
  tasks:
    - name: End the play if no host leaves
      ansible.builtin.meta: end_play
      when: cluster_leaving.hosts | length == 0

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
      ansible.builtin.import_tasks: ../tasks/select_manager.yml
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

# Otherwise the next run would change the firewalls.
- name: Close the ports to the removed nodes  # noqa: role-name[path]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [membership]
  roles: [../roles/pipelining]
  tasks:
    - name: End the play if no node was removed
      ansible.builtin.meta: end_play
      when: cluster_leaving.hosts | length == 0 and cluster_unlisted.removed | default([]) | length == 0

    - name: Skip hosts whose ports are not managed
      ansible.builtin.meta: end_host
      when: ansible_check_mode or not swarm_agent_open_ports | default(false) | bool

    - name: Gather facts about the member
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

    - name: Update the firewall
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: ports.yml

# Volumes, images and the installation stay.
- name: Stop the absent hosts' agents  # noqa: role-name[path]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers', state='absent') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [membership]
  roles: [../roles/pipelining]
  tasks:
    - name: List the hosts that respond, and have not joined another swarm since
      swarm.cluster.swarm_departure_plan:
        earlier: "{{ cluster_leaving }}"
      run_once: true
      register: cluster_stopping

    - name: Skip the other hosts
      ansible.builtin.meta: end_host
      when: inventory_hostname not in cluster_stopping.stopping_hosts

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
