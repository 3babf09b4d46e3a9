---
# Removes hosts from the swarm and uninstalls swarm-agent. Images and volumes are kept. If a manager remains
# (--limit), their data is moved and they are drained first.
# Otherwise the swarm is backed up and, after confirmation, destroyed.
- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: reset

- name: Inspect the hosts
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Gather facts about the host
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

    - name: List the remaining managers
      ansible.builtin.set_fact:
        cluster_remaining: "{{ q('swarm.cluster.swarm_hosts', 'managers') | reject('in', ansible_play_hosts_all) }}"

    - name: Select a manager
      ansible.builtin.import_tasks: tasks/select_manager.yml
      vars:
        cluster_candidates: "{{ cluster_remaining or q('swarm.cluster.swarm_hosts', 'managers') | select('in', ansible_play_hosts) }}"

    # A host that lost its state or left by force has no ID, but the swarm still lists it.
    - name: Find the host's nodes
      ansible.builtin.set_fact:
        cluster_own_nodes: >-
          {{ (cluster_nodes | selectattr('ID', 'in', [cluster_facts.swarm.node_id, cluster_facts.stored.node_id])
              + cluster_nodes | selectattr('Description.Hostname', 'equalto', cluster_facts.hostname)
                | selectattr('Status.Addr', 'defined')
                | selectattr('Status.Addr', 'in', cluster_facts.addresses.values() | flatten))
             | map(attribute='ID') | unique }}
      vars:
        cluster_facts: "{{ ansible_facts.cluster_host }}"

    # The backup, the drain and the demotion cover only the swarm of the selected manager.
    - name: Fail if the host manages another swarm
      ansible.builtin.fail:
        msg: >-
          {{ inventory_hostname }} is a manager of another swarm than {{ cluster_manager }}, so nothing was
          removed. Reset it with that swarm's inventory. To destroy its state without a backup, run this
          playbook with --limit {{ inventory_hostname | quote }} -e cluster_force=true
      any_errors_fatal: true
      when:
        - not cluster_force | default(false) | bool
        - cluster_manager != ''
        - ansible_facts.cluster_host.swarm.manager
        - ansible_facts.cluster_host.swarm.cluster_id != ''
        - >-
          ansible_facts.cluster_host.swarm.cluster_id
          not in cluster_probed.results | map(attribute='cluster_id', default='')

    - name: Report data that stays on the host
      swarm.cluster.swarm_maintenance:
        node: "{{ item }}"
        step: report
      loop: "{{ cluster_own_nodes }}"
      delegate_to: "{{ cluster_manager or inventory_hostname }}"
      # Otherwise the next play reports what it has not moved.
      when: not cluster_remaining or cluster_force | default(false) | bool

    - name: Back up the swarm and ask for confirmation
      ansible.builtin.include_tasks: tasks/confirm_reset.yml
      when:
        - not cluster_remaining
        - not ansible_check_mode

- name: Prepare the removal
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  any_errors_fatal: true
  roles: [pipelining]
  tasks:
    - name: Check that the hosts can leave
      when:
        - cluster_remaining | length > 0
        - not cluster_force | default(false) | bool
      block:
        - name: Fail if no remaining manager can remove the node
          ansible.builtin.fail:
            msg: >-
              {{ inventory_hostname }} is a member of the swarm, but none of the remaining managers
              ({{ cluster_remaining | join(', ') }}) responds with a quorum, so the node would stay listed.
              Start the managers, or reset them in the same run. To uninstall anyway, set cluster_force=true, which
              saves no backup: a manager loses its copy of the swarm's state, which may be the last one
          when:
            - not cluster_manager
            - >-
              ansible_facts.cluster_host.swarm.state == 'active'
              or ansible_facts.cluster_host.stored.role == 'manager'

        - name: Check that routes keep a proxy host
          swarm.cluster.swarm_maintenance:
            step: check_proxies
            nodes: "{{ ansible_play_hosts | map('extract', hostvars, 'cluster_own_nodes') | flatten }}"
          delegate_to: "{{ cluster_manager or inventory_hostname }}"
          run_once: true
          when:
            - cluster_manager != ''
            - not cluster_remove_last_proxy | default(false) | bool

        - name: Move the data that tasks need, and remove its nodes
          swarm.cluster.swarm_departure:
            step: rescue
            absent: "{{ ansible_play_hosts | map('extract', hostvars, 'cluster_own_nodes') | flatten }}"
            wait_timeout: "{{ cluster_timeout | default(omit) }}"
          delegate_to: "{{ cluster_manager or inventory_hostname }}"
          run_once: true
          register: cluster_rescued
          when: cluster_manager != ''

        - name: List the host's other nodes
          ansible.builtin.set_fact:
            cluster_own_nodes: "{{ cluster_own_nodes | reject('in', cluster_rescued.removed | default([])) }}"

        - name: Report data that stays on the host
          swarm.cluster.swarm_maintenance:
            node: "{{ item }}"
            step: report
          loop: "{{ cluster_own_nodes }}"
          delegate_to: "{{ cluster_manager or inventory_hostname }}"

        - name: Check that no task needs a volume on the host
          swarm.cluster.swarm_maintenance:
            node: "{{ item }}"
            step: check_movable
            nodes: "{{ ansible_play_hosts | map('extract', hostvars, 'cluster_own_nodes') | flatten }}"
            reachable: "{{ item == ansible_facts.cluster_host.stored.node_id }}"
          loop: "{{ cluster_own_nodes }}"
          delegate_to: "{{ cluster_manager or inventory_hostname }}"

    - name: Silence notifications
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: silence.yml
      vars:
        swarm_agent_silence_reason: reset.yml
        swarm_agent_silence_nodes: >-
          {{ ansible_play_hosts | map('extract', hostvars, 'cluster_own_nodes') | flatten }}
        swarm_agent_silence_managers: "{{ [cluster_manager] }}"
      when: cluster_manager != '' and cluster_own_nodes | length > 0

    - name: Drain the hosts
      when:
        - cluster_remaining | length > 0
        - not cluster_force | default(false) | bool
      block:
        - name: Drain the node
          swarm.cluster.swarm_node:
            node: "{{ item }}"
            availability: drain
            wait_timeout: "{{ cluster_timeout | default(600) }}"
          loop: "{{ cluster_own_nodes }}"
          delegate_to: "{{ cluster_manager or inventory_hostname }}"

        - name: Check that managed volumes have moved
          swarm.cluster.swarm_maintenance:
            node: "{{ item }}"
            step: check_moved
            nodes: "{{ ansible_play_hosts | map('extract', hostvars, 'cluster_own_nodes') | flatten }}"
          loop: "{{ cluster_own_nodes }}"
          delegate_to: "{{ cluster_manager or inventory_hostname }}"

    # Unreachable managers first: until they are demoted, the quorum may need the others.
    - name: Demote managers
      swarm.cluster.swarm_node:
        node: "{{ item }}"
        role: worker
      loop: >-
        {{ cluster_nodes | selectattr('ManagerStatus', 'defined')
           | sort(attribute='ManagerStatus.Reachability', reverse=true) | map(attribute='ID')
           | select('in', ansible_play_hosts | map('extract', hostvars, 'cluster_own_nodes') | flatten) }}
      delegate_to: "{{ cluster_manager or inventory_hostname }}"
      run_once: true
      when: cluster_remaining | length > 0

- name: Remove the workers
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Leave the swarm and remove the agent
      ansible.builtin.include_tasks: tasks/leave.yml

- name: Remove the managers
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Leave the swarm and remove the agent
      ansible.builtin.include_tasks: tasks/leave.yml

- name: Resume notifications
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: End the silence of notifications
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: silence.yml
      vars:
        swarm_agent_silence_reason: reset.yml
        swarm_agent_silence_ends: true
        swarm_agent_silence_nodes: []
        swarm_agent_silence_managers: "{{ [cluster_manager] }}"
      when: cluster_manager in cluster_remaining
