---
# The lists may remove an obstacle, such as the standbys that fewer hosts cannot hold.
- name: Converge the workloads before the removal  # noqa: role-name[path]
  tags: [workloads]
  hosts: "{{ lookup('swarm.cluster.swarm_site', 'departure.deploying_hosts') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [../roles/pipelining]
  tasks:
    - name: Skip the role without lists of workloads
      ansible.builtin.meta: end_play
      when: not lookup('swarm.cluster.swarm_site', 'has_workloads')

    - name: Converge the workloads
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_workloads
        rolespec_validate: false

- name: Remove the nodes that leave  # noqa: role-name[path]
  tags: [membership]
  hosts: "{{ lookup('swarm.cluster.swarm_site', 'departure.removing_hosts') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [../roles/pipelining]
  tasks:
    - name: Fail if the run did not finish on a host that stays
      ansible.builtin.fail:
        msg: >-
          no node was removed, because the run did not finish on {{ cluster_failed | join(', ') }}. Correct the
          errors above or, for a host that is off for good, set swarm_node_state to lost
      vars:
        cluster_failed: "{{ lookup('swarm.cluster.swarm_site', 'departure.failed_hosts') }}"
      run_once: true
      when: cluster_failed | length > 0

    - name: Select a manager that stays
      ansible.builtin.import_tasks: ../tasks/select_manager.yml
      vars:
        cluster_candidates: "{{ lookup('swarm.cluster.swarm_site', 'departure.staying_managers') }}"

    - name: Fail if no manager would remain
      ansible.builtin.fail:
        msg: >-
          no node was removed, because no manager that stays responds with a quorum. Run site.yml without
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
        - not lookup('swarm.cluster.swarm_site', 'departure.expects_proxy')

    - name: Move the data and remove the nodes
      swarm.cluster.swarm_departure:
        step: remove
        absent: "{{ cluster_leaving.absent }}"
        lost: "{{ cluster_leaving.lost }}"
        joining: "{{ lookup('swarm.cluster.swarm_site', 'departure.joining') }}"
        resolved: "{{ lookup('swarm.cluster.swarm_site', 'departure.resolved_obstacles') }}"
        wait_timeout: "{{ cluster_timeout | default(omit) }}"
      delegate_to: "{{ cluster_manager or inventory_hostname }}"
      run_once: true
      register: cluster_removal

# Otherwise the next run would change the firewalls.
- name: Close the ports to the removed nodes  # noqa: role-name[path]
  tags: [membership]
  hosts: "{{ lookup('swarm.cluster.swarm_site', 'departure.staying_hosts') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [../roles/pipelining]
  tasks:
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
  tags: [membership]
  hosts: "{{ lookup('swarm.cluster.swarm_site', 'departure.stopping_hosts') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [../roles/pipelining]
  tasks:
    - name: Leave the swarm
      swarm.cluster.swarm_member:
        state: absent
        force: true
      when: ansible_facts.cluster_host.swarm.state not in ['absent', 'inactive']

    - name: Stop the agent, its network plugin and the reverse proxy
      swarm.cluster.swarm_unit:
        units: [swarm-agent.service, swarm-agent-net.service, swarm-agent-wireguard.service, swarm-agent-proxy.service]
        state: stopped
        enabled: false

    - name: Remove leftover task containers
      swarm.cluster.swarm_containers:
        engine_socket: "{{ ansible_facts.cluster_host.engine.socket }}"
        label: swarm-agent.cluster.id
      when: ansible_facts.cluster_host.engine.answers and not ansible_check_mode
