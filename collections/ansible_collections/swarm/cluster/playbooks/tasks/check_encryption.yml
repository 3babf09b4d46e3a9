---
# After plan_encryption.yml and all other checks, and before any change.
- name: Check that all nodes can encrypt
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: ports.yml
    apply:
      tags: [always]
  vars:
    swarm_agent_probes_tunnels: true
  when: cluster_encryption.checks_nodes or (cluster_encryption.is_required and cluster_checks_all_nodes | default(false))

# The swarm would otherwise begin to encrypt when its last agent is upgraded.
- name: Store that the swarm does not encrypt
  swarm.cluster.swarm_settings:
    encrypt_networks: false
  delegate_to: "{{ cluster_encryption.manager or inventory_hostname }}"
  run_once: true
  any_errors_fatal: true
  register: cluster_opted_out
  when: cluster_encryption.opts_out
