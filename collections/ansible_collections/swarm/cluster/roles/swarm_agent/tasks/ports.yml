---
# For playbooks, after check.yml: opens the swarm's ports if desired, and probes those of new hosts.
# readdress.yml sets swarm_agent_probe_moved_to: a host's new address, or "" if it keeps its address.
# With swarm_agent_probes_tunnels, it checks instead that all members can run WireGuard and reach each other's port.
- name: Select the hosts whose ports are opened or probed
  swarm.cluster.swarm_port_probe:
    step: plan
    job:
      hosts: "{{ swarm_agent_probe_hosts | default(omit) }}"
      relay: "{{ swarm_agent_probe_relay | default(omit) }}"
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

# Each host takes the steps for itself, and for its share of the members outside the play.
- name: Read the addresses and observe probes
  swarm.cluster.swarm_port_probe:
    step: observe
    job:
      new: "{{ inventory_hostname in swarm_agent_probe_plan.new }}"
      address: >-
        {{ swarm_agent_probe_moved_to | default('') or swarm_agent_advertise_addr
           or swarm_advertise_addr | default(ansible_facts.cluster_host.address) }}
      data_address: "{{ swarm_data_path_addr | default('') }}"
  delegate_to: "{{ item }}"
  loop: &share "{{ swarm_agent_probe_plan.delegates[inventory_hostname] | default([]) }}"
  ignore_unreachable: true
  failed_when: false
  register: swarm_agent_probe_observed

- name: Send the probes through the firewalls
  block:
    - name: Open the firewalls
      ansible.builtin.include_tasks: open_ports.yml
      when: swarm_agent_probe_plan.opening | length > 0

    - name: Send the probes
      swarm.cluster.swarm_port_probe: {step: send}
      delegate_to: "{{ item }}"
      loop: *share
      ignore_unreachable: true
      failed_when: false
      register: swarm_agent_probe_sent
  always:
    - name: Collect the probes
      swarm.cluster.swarm_port_probe: {step: collect}
      delegate_to: "{{ item }}"
      loop: *share
      ignore_unreachable: true
      failed_when: false
      register: swarm_agent_probe_collected

# A blocked port fails a new host. Unless all nodes can encrypt, the whole run stops.
- name: Evaluate the probes
  swarm.cluster.swarm_port_probe: {step: judge}
  any_errors_fatal: "{{ swarm_agent_probes_tunnels | default(false) }}"
  when: inventory_hostname in swarm_agent_probe_plan.delegates
