---
# Drains and reboots hosts one at a time. Standby groups switch to their standbys first, and other tasks with a
# local volume wait for their host. The run stops at the first host that does not return.
- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: reboot

- name: Reboot hosts one at a time
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'workers', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  serial: 1
  vars:
    cluster_leaves: true
    cluster_installs_updates: "{{ cluster_install_updates | default(false) | bool }}"
    cluster_reboots_always: "{{ not cluster_only_if_needed | default(false) | bool }}"
    cluster_node: >-
      {{ swarm_manager_swarm.nodes | selectattr('ID', 'equalto', ansible_facts.cluster_host.swarm.node_id) | first | default({}) }}
  roles: [pipelining]
  tasks:
    - name: Look up the node
      ansible.builtin.include_tasks: tasks/find.yml

    # Before the drain, so that a failing mirror costs no task.
    - name: Look for updates and for reasons to reboot
      swarm.cluster.swarm_updates:
        install: "{{ cluster_installs_updates }}"
      check_mode: true
      changed_when: false
      register: cluster_pending_updates
      when: cluster_installs_updates or not cluster_reboots_always

    - name: Skip a host that needs nothing
      ansible.builtin.meta: end_host
      when:
        - not cluster_reboots_always
        - not cluster_pending_updates.packages and not cluster_pending_updates.reboot_reasons
        # The label is left by an interrupted run.
        - "'swarm-agent.before-maintenance' not in cluster_node.Spec.Labels | default({}, true)"

    - name: Drain the node
      ansible.builtin.include_tasks: tasks/empty.yml

    - name: Install the system's updates
      swarm.cluster.swarm_updates:
        install: true
      register: cluster_installed_updates
      when: cluster_installs_updates

    - name: Reboot the host
      ansible.builtin.reboot:
        reboot_command: systemctl reboot
        # Containers that are hosts (LXC) have the kernel's boot id, and a first process of their own.
        boot_time_command: cat /proc/sys/kernel/random/boot_id && cut --delimiter=' ' --fields=22 /proc/1/stat
        reboot_timeout: "{{ cluster_timeout | default(600) }}"
      when: >-
        cluster_reboots_always
        or (cluster_installed_updates if cluster_installs_updates else cluster_pending_updates).reboot_reasons | length > 0

    - name: Start the agent
      swarm.cluster.swarm_unit:
        units: [swarm-agent-net.service, swarm-agent.service]
        state: started

    - name: Wait for the node
      ansible.builtin.include_tasks: tasks/wait.yml

    # The updates may include the engine and the kernel.
    - name: Test the updated host
      when: cluster_installs_updates
      block:
        - name: Gather facts about the updated host
          swarm.cluster.swarm_host_info:
            engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
            max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

        - name: Run the smoke test
          ansible.builtin.import_tasks: tasks/smoke_test.yml

    - name: Return the node to service
      ansible.builtin.include_tasks: tasks/refill.yml
