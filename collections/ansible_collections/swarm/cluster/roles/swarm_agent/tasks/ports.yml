---
# For playbooks, after check.yml: opens the swarm's ports if desired, and probes those of new hosts.
# readdress.yml sets swarm_agent_probe_moved_to: a host's new address, or "" if it keeps its address.
# With swarm_agent_probes_tunnels, it checks instead that all members can run WireGuard and reach each other's port.
- name: Select the hosts whose ports are opened or probed
  swarm.cluster.swarm_port_probe:
    step: plan
    job:
      ports: "{{ swarm_agent_ports }}"
      moved: "{{ swarm_agent_probe_moved_to is defined }}"
      encrypts: "{{ swarm_agent_needs_wireguard }}"
      tunnels: "{{ swarm_agent_probes_tunnels | default(false) }}"
      switches:
        swarm_agent_probe_ports: "{{ swarm_agent_probe_ports | bool }}"
        swarm_agent_open_ports: "{{ swarm_agent_open_ports | bool }}"
        swarm_agent_volumes: "{{ swarm_agent_volumes | bool }}"
  run_once: true
  register: swarm_agent_probe_plan

- name: Open and probe the ports
  ansible.builtin.include_tasks: probe.yml
  when: inventory_hostname in swarm_agent_probe_plan.delegates
