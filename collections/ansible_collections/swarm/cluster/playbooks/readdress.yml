---
# Tells the swarm the new addresses of hosts, one host after the other. Change the addresses first, on the hosts and in the inventory, of
# fewer than half of the managers at a time. Hosts that still have the address that the swarm knows are left unchanged, unless the inventory
# states another one of theirs (swarm_advertise_addr).
- name: Update advertise addresses
  hosts: managers:workers
  gather_facts: false
  serial: 1
  vars:
    cluster_stated: "{{ swarm_agent_advertise_addr | default('', true) or swarm_advertise_addr | default('', true) }}"
    cluster_known: "{{ ansible_facts.cluster_host.swarm.address }}"
    cluster_own: "{{ ansible_facts.cluster_host.addresses }}"
    # What is stated may be an interface, or an address that the host does not have any more.
    cluster_address: >-
      {{ [(cluster_own[cluster_stated] | default([cluster_stated])) | first, cluster_known, ansible_facts.cluster_host.address]
         | select('in', cluster_own.values() | flatten) | first }}
  tasks:
    - name: Check the options
      swarm.cluster.swarm_inventory:
        playbook: readdress
      run_once: true

    - name: Gather facts about the host
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

    - name: Fail if the host is not in a swarm
      ansible.builtin.fail:
        msg: "{{ inventory_hostname }} is not in a swarm, or its agent is stopped: run site.yml first"
      when: ansible_facts.cluster_host.swarm.node_id == ''

    # Once, because the role's variable of the next task is one of those that it comes from.
    - name: Select the advertise address
      ansible.builtin.set_fact:
        cluster_chosen: "{{ cluster_address }}"

    - name: Restart the agent with the new address
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
      vars:
        swarm_agent_advertise_addr: "{{ cluster_chosen }}"
      when: ansible_facts.cluster_host.swarm.address != cluster_chosen
