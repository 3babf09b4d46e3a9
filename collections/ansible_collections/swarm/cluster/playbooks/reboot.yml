---
# Reboots hosts one after the other, each without its tasks. A host that does not come back ends the run.
- name: Reboot one host after the other
  hosts: workers:managers
  gather_facts: false
  serial: 1
  vars:
    cluster_leaves: true
    cluster_node: >-
      {{ swarm_manager_swarm.nodes | selectattr('ID', 'equalto', ansible_facts.cluster_host.swarm.node_id) | first | default({}) }}
  tasks:
    - name: Check the options
      swarm.cluster.swarm_inventory:
        playbook: reboot
      run_once: true

    - name: Find the host in its swarm
      ansible.builtin.include_tasks: tasks/find.yml

    - name: Empty it
      ansible.builtin.include_tasks: tasks/empty.yml

    - name: Reboot it
      ansible.builtin.reboot:
        reboot_command: systemctl reboot
        # Containers that are hosts (LXC) have the kernel's boot id, and a first process of their own.
        boot_time_command: cat /proc/sys/kernel/random/boot_id && cut --delimiter=' ' --fields=22 /proc/1/stat
        reboot_timeout: "{{ cluster_timeout | default(600) }}"

    - name: Wait until the agent has started
      swarm.cluster.swarm_unit:
        units: [swarm-agent-net.service, swarm-agent.service]
        state: started

    - name: Wait for it
      ansible.builtin.include_tasks: tasks/wait.yml

    - name: Fill it again
      ansible.builtin.include_tasks: tasks/refill.yml
