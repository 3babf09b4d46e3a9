---
- name: Create the test hosts
  hosts: localhost
  gather_facts: false
  check_mode: false # Molecule records this step as done, also with --check
  tasks:
    - name: Start a manager and a worker
      swarm.cluster.swarm_test_hosts:
        name: "{{ test_hosts_name }}"
        directory: "{{ molecule_ephemeral_directory }}"
        hosts:
          - name: manager
            groups: [managers]
          - name: worker
            groups: [workers]
        base_image: "{{ test_hosts_base_image }}"
        subnet: "{{ test_hosts_subnet | default(omit) }}"
        network: "{{ test_hosts_network | default(omit) }}"
        build_options: "{{ test_hosts_build_options | default(omit) }}"
        run_options: "{{ test_hosts_run_options | default(omit) }}"

    - name: Read the hosts' addresses, which a restart can change
      ansible.builtin.meta: refresh_inventory
