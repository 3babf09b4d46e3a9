---
# Ansible exits with 0 if a play matches no host. This one then still runs, on localhost, and fails.
- name: Check the run
  # Unlike a list of groups, the expression draws no warning for an inventory without workers.
  hosts: ~^(managers|workers)$,localhost
  gather_facts: false
  tasks:
    - name: Check the options
      swarm.cluster.swarm_inventory:
        playbook: "{{ cluster_checked_playbook }}"
      run_once: true
