---
# For playbooks/tasks/migrate_agents.yml, which sets swarm_agent_migration. A failure on one host rolls back all.
- name: Migrate the hosts
  any_errors_fatal: true
  when: inventory_hostname in swarm_agent_migration.hosts
  module_defaults:
    swarm.cluster.swarm_migration:
      program: "{{ swarm_agent_directory }}"
      files: "{{ swarm_agent_own_files }}"
  vars:
    # The coordinator may be outside this run, so one host delegates to it.
    swarm_agent_delegates: "{{ swarm_agent_migration.coordinator != '' and inventory_hostname == swarm_agent_migration.hosts[0] }}"
    swarm_agent_is_manager: "{{ ansible_facts.cluster_host.stored.role == 'manager' }}"
    swarm_agent_unlock_key: >-
      {{ hostvars[swarm_agent_migration.hosts[0]].swarm_agent_held.unlock_key | default('')
         if swarm_agent_is_manager else '' }}
  block:
    - name: Run preflight checks
      ansible.builtin.import_tasks: preflight.yml

    - name: Check that the new version can read the state
      swarm.cluster.swarm_program:
        source: "{{ swarm_agent_found }}"
        python: "{{ swarm_agent_python }}"
        wheels: "{{ swarm_agent_wheels or omit }}"
        index: "{{ swarm_agent_used_index }}"
        directory: "{{ swarm_agent_directory }}"
        activate: false

    - name: Record the previous version
      swarm.cluster.swarm_migration:
        step: prepare

    - name: Lengthen the heartbeat period
      swarm.cluster.swarm_migration:
        step: hold
        nodes: "{{ swarm_agent_migration.running }}"
      delegate_to: "{{ swarm_agent_migration.coordinator or inventory_hostname }}"
      register: swarm_agent_held
      no_log: true
      when: swarm_agent_delegates

    - name: Switch to the new version
      block:
        - name: Install the agent
          ansible.builtin.import_tasks: install.yml

        - name: Start wireguard-go
          swarm.cluster.swarm_unit:
            units: [swarm-agent-wireguard.service]
            state: started
            enabled: true
          when: swarm_agent_has_tunnel

        - name: Stop all agents and copy their state
          swarm.cluster.swarm_migration:
            step: stop

        - name: Start all agents
          swarm.cluster.swarm_migration:
            step: start
            unlock_key: "{{ swarm_agent_unlock_key }}"
          register: swarm_agent_started

        - name: Wait for all nodes
          swarm.cluster.swarm_migration:
            step: verify
            nodes: "{{ swarm_agent_migration.nodes }}"
            version: "{{ swarm_agent_program.wanted }}"
            unlock_key: "{{ swarm_agent_unlock_key }}"

        - name: Wait until the leader has all nodes
          swarm.cluster.swarm_migration:
            step: verify
            nodes: "{{ swarm_agent_migration.nodes }}"
            version: "{{ swarm_agent_program.wanted }}"
          delegate_to: "{{ swarm_agent_migration.coordinator or inventory_hostname }}"
          when: swarm_agent_delegates and swarm_agent_migration.coordinator not in swarm_agent_migration.hosts
      rescue:
        - name: Check which hosts can return to their state
          swarm.cluster.swarm_migration:
            step: assess
          register: swarm_agent_assessed

        # A host that became unreachable after the start may hold a newer log than the copies.
        - name: Decide whether to roll back
          ansible.builtin.set_fact:
            swarm_agent_rolled_back: >-
              {{ swarm_agent_migration.is_reversible and swarm_agent_revertible is all }}
          vars:
            swarm_agent_revertible: >-
              {{ swarm_agent_migration.hosts | map('extract', hostvars)
                 | map(attribute='swarm_agent_assessed.can_revert', default=swarm_agent_started is not defined) }}

        - name: Restore the previous version and its state
          swarm.cluster.swarm_migration:
            step: revert
          when: swarm_agent_rolled_back

        - name: Start the agents again
          swarm.cluster.swarm_migration:
            step: start
            unlock_key: "{{ swarm_agent_unlock_key }}"

        - name: Wait for the swarm
          swarm.cluster.swarm_migration:
            step: verify
            nodes: "{{ swarm_agent_migration.running }}"
            unlock_key: "{{ swarm_agent_unlock_key }}"
      always:
        - name: Restore the heartbeat period
          swarm.cluster.swarm_migration:
            step: release
          delegate_to: "{{ swarm_agent_migration.coordinator or inventory_hostname }}"
          register: swarm_agent_released
          when: swarm_agent_delegates

    - name: Remove the copies
      swarm.cluster.swarm_migration:
        step: finish
      when: swarm_agent_rolled_back | default(true)

    - name: Fail if the migration has failed
      ansible.builtin.fail:
        msg: >-
          The upgrade failed{{ ' and was rolled back on all hosts' if swarm_agent_rolled_back else '' }}.
          Correct the error above and run the playbook again.
          {{ swarm_agent_heartbeat_note if swarm_agent_is_held else '' }}
      vars:
        swarm_agent_is_held: "{{ hostvars[swarm_agent_migration.hosts[0]].swarm_agent_released.held | default(false) }}"
        swarm_agent_heartbeat_note: >-
          Until then the heartbeat period stays at 5 minutes, which delays the detection of failed hosts.
      when: swarm_agent_rolled_back is defined

    - name: Move the engine's socket
      ansible.builtin.import_tasks: move_socket.yml

    - name: Gather facts about the migrated host
      ansible.builtin.import_tasks: requirements.yml
