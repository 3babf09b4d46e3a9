---
# For a play with all hosts, after their facts. Sets cluster_encryption, and changes nothing.
- name: Ask the managers outside this run whether the swarm encrypts
  swarm.cluster.swarm_encryption_info:
  delegate_to: "{{ item }}"
  loop: "{{ cluster_outside or [inventory_hostname] }}"
  loop_control:
    break_when:
      - cluster_encryption_asked.encryption is defined
  vars:
    cluster_outside: "{{ q('swarm.cluster.swarm_hosts', 'managers') | reject('in', ansible_play_hosts_all) }}"
    cluster_reported: >-
      {{ ansible_play_hosts | map('extract', hostvars) | selectattr('ansible_facts.cluster_host.swarm.encryption', 'defined')
         | map(attribute='inventory_hostname') }}
  run_once: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if a manager is unreachable
  failed_when: false
  register: cluster_encryption_asked
  when: cluster_outside | length > 0 and cluster_reported | length == 0

- name: Decide what this run does about encryption
  swarm.cluster.swarm_encryption_plan:
  run_once: true
  any_errors_fatal: true
  register: cluster_encryption
