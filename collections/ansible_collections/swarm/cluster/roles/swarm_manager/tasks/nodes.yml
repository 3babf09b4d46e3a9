---
# For site.yml, on all hosts: sets swarm_manager_nodes, the nodes by id as JSON, and swarm_manager_seed, the manager
# that returned them. Without a working manager in this run both are empty, and the roles search as usual.
- name: Get the nodes from a manager
  swarm.cluster.swarm_info:
  delegate_to: "{{ swarm_manager_working | first | default(inventory_hostname) }}"
  run_once: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if the manager is unreachable
  failed_when: false
  register: swarm_manager_listed
  when: swarm_manager_working | length > 0

# Each template lookup of each host copies all variables, so the nodes are kept once, as one string.
- name: Store the manager and the nodes
  ansible.builtin.set_fact:
    swarm_manager_seed: "{{ swarm_manager_working | first if swarm_manager_records else '' }}"
    swarm_manager_nodes: "{{ dict(swarm_manager_records | map(attribute='ID') | zip(swarm_manager_records)) | to_json }}"
    swarm_manager_listed: {}
  vars:
    swarm_manager_records: "{{ swarm_manager_listed.nodes | default([]) }}"
  run_once: true
