---
# Gives cluster_equipped_host the part of swarm_agent_volumes that a move needs. The role cannot run on a host outside
# --limit, so this edits its two files to what it would write. The next site.yml applies the inventory again.
# The agent reports the tools only after the last task, so an interrupted run repeats them all.
- name: Enable moves on the host
  delegate_to: "{{ cluster_equipped_host | default(inventory_hostname) }}"
  vars:
    cluster_own: "{{ hostvars[cluster_equipped_host] }}"
    cluster_volume_port: "{{ cluster_own.swarm_agent_volume_port | default(7948) | int }}"
  block:
    - name: Install the tools for moves
      swarm.cluster.swarm_packages:
        commands: {rsync: [rsync], unshare: [util-linux]}
        folder: "{{ cluster_own.swarm_engine_packages_dir | default('', true) or omit }}"

    - name: Open the port for moves to the members
      swarm.cluster.swarm_firewall:
        sources: "{{ cluster_move_plan.addresses }}"
        ports: ["{{ cluster_volume_port }}/tcp"]
        add_only: true
      when: cluster_own.swarm_agent_open_ports | default(false) | bool

    - name: Let the agent copy any kind of file
      ansible.builtin.replace:
        path: /etc/systemd/system/swarm-agent.service
        regexp: ^RestrictSUIDSGID=yes\nRestrictNamespaces=net\n
        replace: |
          # Copies of volumes keep setuid bits, devices and file capabilities. The programs that make them are confined.
          CapabilityBoundingSet=CAP_FSETID CAP_MKNOD CAP_SETFCAP CAP_SETGID CAP_SETUID CAP_SYS_CHROOT
          RestrictNamespaces=net mnt pid

    - name: Let the agent listen for moves
      ansible.builtin.lineinfile:
        path: /etc/swarm-agent/agent.toml
        regexp: "^volume_port = "
        line: volume_port = {{ cluster_volume_port }}
        insertbefore: ^(ssh_account = |skip_entries = |$)
        firstmatch: true

    - name: Restart the agent, while its tasks keep running
      swarm.cluster.swarm_unit:
        units: [swarm-agent.service]
        state: restarted
        program: /opt/swarm-agent
        files:
          - /etc/swarm-agent/agent.toml
          - /etc/systemd/system/swarm-agent.service
          - /etc/systemd/system/swarm-agent-net.service
