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
  serial: 1
  vars:
    cluster_leaves: true
    cluster_node: >-
      {{ swarm_manager_swarm.nodes | selectattr('ID', 'equalto', ansible_facts.cluster_host.swarm.node_id) | first | default({}) }}
  roles: [pipelining]
  tasks:
    - name: Look up the node
      ansible.builtin.include_tasks: tasks/find.yml

    - name: Drain the node
      ansible.builtin.include_tasks: tasks/empty.yml

    - name: Reboot the host
      ansible.builtin.reboot:
        reboot_command: systemctl reboot
        # Containers that are hosts (LXC) have the kernel's boot id, and a first process of their own.
        boot_time_command: cat /proc/sys/kernel/random/boot_id && cut --delimiter=' ' --fields=22 /proc/1/stat
        reboot_timeout: "{{ cluster_timeout | default(600) }}"

    - name: Start the agent
      swarm.cluster.swarm_unit:
        units: [swarm-agent-net.service, swarm-agent.service]
        state: started

    - name: Wait for the node
      ansible.builtin.include_tasks: tasks/wait.yml

    - name: Return the node to service
      ansible.builtin.include_tasks: tasks/refill.yml
