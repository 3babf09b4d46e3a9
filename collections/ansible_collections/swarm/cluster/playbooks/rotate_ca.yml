---
# Rotates the root CA, to a given or a generated one. Node certificates and join tokens change; tasks keep
# running.
- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: rotate_ca

- name: Rotate the root CA
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Find reachable managers
      ansible.builtin.include_tasks: tasks/responding.yml

    - name: Rotate the CA and wait for new node certificates
      swarm.cluster.swarm_settings:
        rotate_ca: "{{ cluster_ca_cert is not defined }}"
        signing_ca_cert: "{{ lookup('ansible.builtin.file', cluster_ca_cert) if cluster_ca_cert is defined else omit }}"
        signing_ca_key: "{{ lookup('ansible.builtin.file', cluster_ca_key) if cluster_ca_key is defined else omit }}"
        external_cas: "{{ cluster_external_cas | default(omit) }}"
        wait_timeout: "{{ cluster_timeout | default(600) }}"
      run_once: true
      # The other managers cannot forward a command once the root CA has expired.
      delegate_to: "{{ cluster_leader_hosts | first | default(inventory_hostname) }}"
      vars:
        cluster_leader_ids: >-
          {{ cluster_asked.nodes | selectattr('ManagerStatus.Leader', 'defined') | selectattr('ManagerStatus.Leader')
             | map(attribute='ID') | list }}
        cluster_leader_hosts: >-
          {{ ansible_play_hosts | map('extract', hostvars) | selectattr('cluster_asked.node_id', 'defined')
             | selectattr('cluster_asked.node_id', 'in', cluster_leader_ids) | map(attribute='inventory_hostname') | list }}
