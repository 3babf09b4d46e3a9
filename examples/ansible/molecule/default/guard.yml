---
# Stops the run before any connection if a real inventory was added, as in `molecule converge -- -i ...`.
- name: Check the scenario's inventory
  hosts: all:localhost
  gather_facts: false
  any_errors_fatal: true
  tags: [always]
  vars:
    are_test_hosts: "{{ groups.all | map('extract', hostvars) | map(attribute='is_test_host', default=false) }}"
  tasks:
    - name: Accept only test hosts
      ansible.builtin.assert:
        that: are_test_hosts | length > 0 and are_test_hosts is all
        fail_msg: The scenario runs only on the hosts of `molecule create`, but the inventory has {{ groups.all }}.
        quiet: true
