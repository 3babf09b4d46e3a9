---
# One manager, swarm_manager_founder, creates the swarm. Any error ends the run, so that no other manager takes its place.
- name: Create the swarm on one manager
  any_errors_fatal: true
  block:
    - name: Fail if a swarm may already exist
      ansible.builtin.fail:
        msg: >-
          no manager responds, but {{ (swarm_manager_responses.unreached + swarm_manager_members) | join(', ') }}
          {{ 'cannot be reached' if swarm_manager_members | length == 0 else 'may be members of a swarm' }}:
          start the managers or remove them from the inventory; to create a new swarm anyway, set swarm_force_init to true
      vars:
        swarm_manager_members: >-
          {{ (swarm_manager_inspected_members + swarm_manager_responses.members
              + q('swarm.cluster.swarm_hosts', 'managers', state='lost')) | unique }}
        swarm_manager_inspected_members: >-
          {{ hostvars | swarm.cluster.swarm_possible_members(
               q('swarm.cluster.swarm_hosts', 'managers'), q('swarm.cluster.swarm_hosts', 'workers'),
               swarm_manager_leaving, ansible_play_hosts) }}
        swarm_manager_leaving: "{{ q('swarm.cluster.swarm_hosts', 'managers', 'workers', state='absent') }}"
      when:
        - not ansible_check_mode
        - not swarm_force_init | default(false) | bool
        - not swarm_begin_without_all | default(false) | bool
        - (swarm_manager_responses.unreached + swarm_manager_members) | length > 0

    - name: Choose the manager that creates the swarm
      ansible.builtin.set_fact:
        swarm_manager_founder: "{{ ansible_play_hosts | first }}"
      run_once: true

    - name: Create a swarm
      swarm.cluster.swarm_member:
        advertise_addr: "{{ swarm_advertise_addr | default(ansible_facts.cluster_host.address) }}"
        data_path_addr: "{{ swarm_data_path_addr | default(omit) }}"
        default_addr_pool: "{{ swarm_default_addr_pool | default(swarm_manager_stated.swarm_default_addr_pool) | default(omit) }}"
        subnet_size: "{{ swarm_subnet_size | default(swarm_manager_stated.swarm_subnet_size) | default(omit) }}"
        node_network: "{{ swarm_node_network | default(swarm_manager_stated.swarm_node_network) | default(omit) }}"
        data_path_port: "{{ swarm_data_path_port | default(swarm_manager_stated.swarm_data_path_port) | default(omit) }}"
        encrypt_networks: "{{ swarm_encrypt_networks | default(swarm_manager_stated.swarm_encrypt_networks) | default(omit) }}"
        signing_ca_cert: "{{ swarm_signing_ca_cert | default(swarm_manager_stated.swarm_signing_ca_cert) | default(omit) }}"
        signing_ca_key: "{{ swarm_signing_ca_key | default(swarm_manager_stated.swarm_signing_ca_key) | default(omit) }}"
      vars:
        # The manager for which the inventory defines a setting may have failed earlier, or be outside --limit.
        swarm_manager_stated: >-
          {{ q('swarm.cluster.swarm_hosts', 'managers') | map('extract', hostvars)
             | swarm.cluster.swarm_creation_settings(hostvars[inventory_hostname]) }}
      register: swarm_manager_begun
      when: inventory_hostname == swarm_manager_founder

    - name: Get the new swarm's nodes and join tokens
      swarm.cluster.swarm_info:
        join_tokens: true
      delegate_to: "{{ swarm_manager_founder or inventory_hostname }}"
      run_once: true
      no_log: true
      register: swarm_manager_first_told
      when: not ansible_check_mode

    - name: Store the manager, the nodes and the join tokens
      ansible.builtin.set_fact:
        swarm_manager_seed: "{{ swarm_manager_founder }}"
        swarm_manager_swarm: "{{ swarm_manager_first_told }}"
      run_once: true
      no_log: true
      when: not ansible_check_mode
