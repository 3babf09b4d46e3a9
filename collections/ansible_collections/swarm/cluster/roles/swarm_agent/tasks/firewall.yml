---
# After the host's facts, and before any change: stops the play if reachable ports would begin to obey a firewall that
# closes them. Playbooks run it for all hosts at once, and the role for a host that none has checked.
- name: Stop if a firewall is in a state that closes published ports
  ansible.builtin.fail:
    msg: On {{ inventory_hostname }}, {{ swarm_agent_remedies[swarm_agent_obstacles[0]] }}
  vars:
    swarm_agent_remedies:
      is_firewalld_strict: >-
        firewalld has StrictForwardPorts=yes, and so rejects all connections to published ports.
        Set it to no in /etc/firewalld/firewalld.conf, and run `firewall-cmd --reload`.
        The swarm's ports obey firewalld's zones without it, but those of `docker run -p` do not.
      kernel_advice: >-
        published ports would be closed behind the firewall, because {{ swarm_agent_firewall.kernel_advice | default('') }}.
        Also check that no file in /etc/modprobe.d disables these modules.
        To let the ports bypass the firewall instead, as in Docker, set swarm_agent_obey_firewall to false.
      is_firewalld_unloaded: >-
        firewalld runs, but its rules are not loaded, so published ports would be closed.
        Run `systemctl restart firewalld`, because a reload can fail and block all new connections.
        If the host should not use firewalld, stop and disable it.
      is_ufw_unloaded: >-
        ufw is enabled, but its rules are not loaded. Published ports obey its saved rules all the same.
        Check these with `ufw show added`. Then run `ufw reload` to load them, or `ufw disable` if the host should not use ufw.
  any_errors_fatal: true
  when: swarm_agent_objections.firewall

- name: Check the published ports that bypass the firewall
  ansible.builtin.include_tasks: firewall_ports.yml
  when:
    - swarm_agent_objections.bypass
    - swarm_agent_keeps_bypass is not defined
