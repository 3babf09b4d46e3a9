---
# After plan_migration.yml. Agents of a release before 0.13 cannot run beside this one, so they restart together.
- name: Migrate the swarm
  any_errors_fatal: true
  block:
    - name: Back up the swarm
      ansible.builtin.include_tasks: save_state.yml
      when: cluster_migration.backs_up and inventory_hostname == cluster_migration.coordinator

    - name: Replace all agents
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: migrate.yml
      vars:
        swarm_agent_migration: "{{ cluster_migration }}"

    - name: Name the nodes that still need the upgrade
      ansible.builtin.debug:
        msg: >-
          {{ cluster_migration.hosts | join(', ') }}: upgraded.
          {{ cluster_migration.left_out | join(', ') }}: not upgraded, and refused by the swarm until you run
          swarm.cluster.upgrade with them.
      run_once: true
      when: cluster_migration.left_out | length > 0 and not ansible_check_mode
