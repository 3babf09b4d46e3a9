---
- name: Remove the test hosts
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Remove the containers and their network
      swarm.cluster.swarm_test_hosts:
        name: "{{ test_hosts_name }}"
        directory: "{{ molecule_ephemeral_directory }}"
        state: absent
