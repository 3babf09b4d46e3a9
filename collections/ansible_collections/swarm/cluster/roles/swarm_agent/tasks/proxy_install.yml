---
- name: Install HAProxy without starting its own unit
  when: swarm_agent_proxy_due.package
  block:
    # Debian's package would start and enable it.
    - name: Mask the unit of the HAProxy package
      swarm.cluster.swarm_files:
        files:
          - {path: /etc/systemd/system/haproxy.service, state: link, target: /dev/null}
      when: not ansible_facts.cluster_host.proxy.custom_unit

    - name: Install HAProxy
      swarm.cluster.swarm_packages:
        commands: "{{ ansible_facts.cluster_host.platform.proxy }}"
        folder: "{{ swarm_engine_packages_dir | default('', true) or omit }}"
  always:
    - name: Leave the unit of the HAProxy package disabled
      swarm.cluster.swarm_files:
        files:
          - {path: /etc/systemd/system/multi-user.target.wants/haproxy.service, state: absent}
          - {path: /etc/systemd/system/haproxy.service, state: absent}
      when: not ansible_facts.cluster_host.proxy.custom_unit

# Again, because the host may not have known the package's version before.
- name: Check that the host can run the reverse proxy
  swarm.cluster.swarm_host_info:
    checks: [proxy]
    engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

- name: Write the reverse proxy's unit
  swarm.cluster.swarm_files:
    files: "{{ swarm_agent_proxy_files }}"
  register: swarm_agent_proxy_written

- name: Load the reverse proxy's SELinux module
  ansible.builtin.include_tasks: selinux.yml
  vars:
    swarm_agent_module: swarm_agent_proxy
  when: swarm_agent_proxy_due.selinux

# In this order, because the agent starts the unit as soon as it finds the last directory.
- name: Create the reverse proxy's user and directories
  ansible.builtin.command: "{{ item }}"
  args:
    creates: "{{ omit if swarm_agent_proxy_written is changed else '/run/swarm-agent-proxy/certificates' }}"
  timeout: 300
  loop:
    - systemctl daemon-reload
    - systemd-sysusers /etc/sysusers.d/swarm-agent-proxy.conf
    - systemd-tmpfiles --create /etc/tmpfiles.d/swarm-agent-proxy.conf

- name: Open ports 80 and 443
  swarm.cluster.swarm_firewall:
    public_ports: [80/tcp, 443/tcp]
  when: swarm_agent_open_ports | bool
