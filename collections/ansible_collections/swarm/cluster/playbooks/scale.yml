---
# Makes the swarm match the inventory: as with site.yml, new hosts join, and hosts that changed their group are promoted or demoted. Nodes
# that have left the inventory are drained and removed only if they are named: -e cluster_remove=host4,host5
# Their removal precedes any restart of an agent. cluster_move_data equips only the hosts of the inventory.
- name: Configure the hosts of the inventory
  ansible.builtin.import_playbook: site.yml
  vars:
    cluster_playbook: scale

- name: Remove nodes that have left the inventory
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Skip removal if cluster_remove is empty
      ansible.builtin.meta: end_play
      when: not cluster_remove | default('', true)

    - name: Find reachable managers
      ansible.builtin.include_tasks: tasks/responding.yml

    - name: Resolve the nodes to remove
      swarm.cluster.swarm_inventory:
        nodes: "{{ cluster_asked.nodes }}"
        remove: "{{ cluster_remove }}"
      run_once: true
      register: cluster_found

    - name: Check that routes keep a proxy host
      swarm.cluster.swarm_maintenance:
        step: check_proxies
        nodes: "{{ cluster_found.leaving }}"
      run_once: true
      when: not cluster_remove_last_proxy | default(false) | bool

    - name: Move the data that tasks need, and remove its nodes
      swarm.cluster.swarm_departure:
        step: rescue
        absent: "{{ cluster_found.leaving }}"
        wait_timeout: "{{ cluster_timeout | default(omit) }}"
      run_once: true
      register: cluster_rescued

    - name: List the other nodes
      ansible.builtin.set_fact:
        cluster_found:
          leaving: "{{ cluster_found.leaving | reject('in', cluster_rescued.removed) }}"
      run_once: true

    - name: Report data that stays on the hosts
      swarm.cluster.swarm_maintenance:
        node: "{{ item }}"
        step: report
      loop: "{{ cluster_found.leaving }}"
      run_once: true

    - name: Check that no task needs a volume on the nodes
      swarm.cluster.swarm_maintenance:
        node: "{{ item }}"
        step: check_movable
        nodes: "{{ cluster_found.leaving }}"
      loop: "{{ cluster_found.leaving }}"
      run_once: true

    - name: Silence notifications
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: silence.yml
      vars:
        swarm_agent_silence_reason: scale.yml
        swarm_agent_silence_nodes: "{{ cluster_found.leaving }}"
      when: cluster_found.leaving | length > 0

    - name: Drain the nodes
      swarm.cluster.swarm_node:
        node: "{{ item }}"
        availability: drain
        wait_timeout: "{{ cluster_timeout | default(600) }}"
      loop: "{{ cluster_found.leaving }}"
      run_once: true

    - name: Check that managed volumes have moved
      swarm.cluster.swarm_maintenance:
        node: "{{ item }}"
        step: check_moved
        nodes: "{{ cluster_found.leaving }}"
      loop: "{{ cluster_found.leaving }}"
      run_once: true

    # One after the other. The swarm refuses if it would lose its majority.
    - name: Demote managers
      swarm.cluster.swarm_node:
        node: "{{ item }}"
        role: worker
      loop: "{{ cluster_found.leaving }}"
      run_once: true

    - name: Remove the nodes
      swarm.cluster.swarm_node:
        node: "{{ item }}"
        state: absent
        force: true
      loop: "{{ cluster_found.leaving }}"
      run_once: true
      # In check mode, those that the task before would demote are still managers, which cannot be removed.
      when: not ansible_check_mode or item not in cluster_asked.nodes | selectattr('ManagerStatus', 'defined') | map(attribute='ID')

    - name: End the silence of notifications
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: silence.yml
      vars:
        swarm_agent_silence_reason: scale.yml
        swarm_agent_silence_ends: true
        swarm_agent_silence_nodes: []
      when: cluster_found.leaving | length > 0

- name: Update the hosts that had to wait
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [always]
  roles: [pipelining]
  tasks:
    - name: End the play if no host has waited
      ansible.builtin.meta: end_play
      when: not cluster_plan.postponed or 'postponed' in cluster_plan.tasks

    - name: Run the roles
      ansible.builtin.import_tasks: tasks/postponed.yml

- name: Finish the change to encryption
  ansible.builtin.import_playbook: internal/encryption.yml
