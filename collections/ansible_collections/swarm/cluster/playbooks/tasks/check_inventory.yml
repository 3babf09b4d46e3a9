---
- name: Gather Ansible's facts if a setting needs them
  ansible.builtin.gather_facts:
  # A run that applies only the workloads needs only one manager.
  ignore_unreachable: "{{ cluster_variable_check.roles | default([]) == ['swarm_workloads'] }}"
  when:
    - cluster_variable_check.needs_facts | default(false)
    - inventory_hostname not in cluster_variable_check.leaving | default([])

# A playbook that has run roles before this one has checked them, and the roles have set variables of their own since.
- name: Check groups and variables
  swarm.cluster.swarm_inventory:
  run_once: true
  when: not cluster_checked | default(false)
