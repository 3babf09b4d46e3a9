---
- name: Write the engine's files
  swarm.cluster.swarm_files:
    files: "{{ swarm_engine_files }}"
  register: swarm_engine_written_files

# Adding the table first lets its deletion succeed if it is absent.
- name: Apply the policy for forwarded packets
  ansible.builtin.command:
    argv: >-
      {{ ['nft', '-f', swarm_engine_forward_rules] if swarm_engine_plan.dropping
         else ['nft', 'add table inet swarm_forwarding; delete table inet swarm_forwarding'] }}
  timeout: 60
  changed_when: true
  when:
    - swarm_engine_written_files is changed
    - swarm_engine_forward_rules in swarm_engine_written_files.paths
    - "'nft' not in ansible_facts.cluster_host.missing"
