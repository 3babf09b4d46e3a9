---
# After all changes of hosts. The manager that plan_encryption.yml has found may have been removed since.
- name: Select a manager
  ansible.builtin.import_tasks: select_manager.yml
  vars:
    cluster_candidates: "{{ q('swarm.cluster.swarm_hosts', 'managers') }}"

- name: Encrypt the traffic between the nodes
  delegate_to: "{{ cluster_manager or inventory_hostname }}"
  run_once: true
  any_errors_fatal: true
  block:
    - name: Turn encryption on
      swarm.cluster.swarm_settings:
        encrypt_networks: true
      register: cluster_opted_in
      when: cluster_encryption.opts_in

    - name: Wait until the encrypted tunnels work
      swarm.cluster.swarm_encryption_info:
        wait_timeout: 120
        partial: >-
          {{ cluster_is_partial | default(false)
             or q('swarm.cluster.swarm_hosts', 'managers', 'workers') | reject('in', ansible_play_hosts_all) | length > 0 }}
      register: cluster_tunnels
      when: not ansible_check_mode

    - name: Show whether the traffic is encrypted
      ansible.builtin.debug:
        msg: "{{ cluster_tunnels.summary | default('The traffic between the nodes would be encrypted.') }}"
