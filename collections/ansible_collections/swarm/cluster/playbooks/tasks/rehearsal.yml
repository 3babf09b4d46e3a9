---
# Keeps a rehearsal and a real swarm apart before restore.yml changes any host. Needs cluster_before of all hosts.
- name: Check the hosts of a rehearsal
  vars:
    cluster_first: "{{ hostvars[q('swarm.cluster.swarm_hosts', 'managers')[0]].cluster_before | default({}) }}"
    cluster_present_mode: "{{ cluster_first.rehearsal | default('') }}"
    cluster_mode: >-
      {{ '' if not cluster_rehearsal | default(false) | bool
         else 'connected' if cluster_allow_calls | default(false) | bool else 'isolated' }}
    # A rehearsal also lists production's nodes, but without their addresses.
    cluster_own_nodes: >-
      {{ cluster_first.nodes | default([]) | selectattr('Status.Addr', 'defined') | selectattr('Status.Addr') | map(attribute='ID') }}
  block:
    - name: Fail if calls are allowed without a rehearsal
      ansible.builtin.fail:
        msg: cluster_allow_calls needs cluster_rehearsal=true
      when: cluster_allow_calls | default(false) | bool and cluster_mode == ''

    - name: Fail if a rehearsal would use a host of another swarm
      ansible.builtin.fail:
        msg: >-
          Nothing was changed: {{ inventory_hostname }} is in a swarm that is not known to be a rehearsal.
          A rehearsal needs an inventory of its own, with blank hosts
      when:
        - cluster_mode != ''
        - cluster_before.member
        - cluster_present_mode == '' or cluster_before.node_id not in cluster_own_nodes

    - name: Fail if the options differ from those of the running rehearsal
      ansible.builtin.fail:
        msg: >-
          Nothing was changed: this swarm is a rehearsal {{ 'with' if cluster_present_mode == 'connected' else 'without' }}
          cluster_allow_calls, and stays one. Repeat its options, or restore on blank hosts
      when: cluster_present_mode not in ['', cluster_mode]
