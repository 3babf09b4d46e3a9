---
# The HAProxy package stays, because something else may have come to use it.
- name: Close ports 80 and 443
  swarm.cluster.swarm_firewall:
    public_ports: []

- name: Stop the reverse proxy
  swarm.cluster.swarm_unit:
    units: [swarm-agent-proxy.service]
    state: stopped

- name: Remove the reverse proxy's keys and configuration
  swarm.cluster.swarm_files:
    files:
      - {path: /run/swarm-agent-proxy, state: absent}
      - {path: /etc/tmpfiles.d/swarm-agent-proxy.conf, state: absent}
      - {path: /etc/sysusers.d/swarm-agent-proxy.conf, state: absent}
      - {path: /etc/sysusers.d, state: not_empty}

- name: Remove the reverse proxy's user
  ansible.builtin.user:
    name: swarm-agent-proxy
    state: absent

- name: Unload the reverse proxy's SELinux module
  ansible.builtin.command: semodule --remove=swarm_agent_proxy
  args:
    removes: "{{ swarm_agent_directory }}/swarm_agent_proxy.cil"
  timeout: 900
  register: swarm_agent_unloaded
  failed_when: swarm_agent_unloaded.rc != 0 and 'No such file' not in swarm_agent_unloaded.stderr
  when: ansible_facts.cluster_host.selinux

# Last: the unit file is how the next run knows that an interrupted removal has to continue.
- name: Remove the reverse proxy's unit
  swarm.cluster.swarm_files:
    files:
      - {path: "{{ swarm_agent_directory }}/swarm_agent_proxy.cil", state: absent}
      - {path: /etc/systemd/system/swarm-agent-proxy.service, state: absent}

- name: Reload systemd without the reverse proxy
  ansible.builtin.systemd_service:
    daemon_reload: true
