---
- name: Remove the test hosts
  hosts: localhost
  gather_facts: false
  check_mode: false # Molecule records this step as done, also with --check
  tasks:
    - name: Remove the containers and their network
      swarm.cluster.swarm_test_hosts:
        name: "{{ test_hosts_name }}"
        directory: "{{ molecule_ephemeral_directory }}"
        state: absent
