---
# The conditions of this and the other plays for leaving hosts are in plugins/plugin_utils/departure_run.py.
# A lost host is in the play only so that --limit can select it. No task connects to it.
- name: Inspect the hosts that leave  # noqa: role-name[path]
  tags: [membership]
  hosts: "{{ lookup('swarm.cluster.swarm_site', 'departure.inspected_hosts') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [../roles/pipelining]
  tasks:
    # The next play reports the errors of present hosts. An absent one may be off since its removal.
    - name: Gather facts about the host
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"
      register: cluster_inspected
      ignore_unreachable: true
      failed_when: false
      when: lookup('swarm.cluster.swarm_site', 'departure.is_contacted')

    - name: Select a manager
      ansible.builtin.import_tasks: ../tasks/select_manager.yml
      vars:
        cluster_candidates: "{{ lookup('swarm.cluster.swarm_site', 'departure.candidates') }}"

    - name: Find the nodes of the hosts that leave
      ansible.builtin.set_fact:
        cluster_leaving: "{{ lookup('swarm.cluster.swarm_site', 'departure.findings') }}"
      run_once: true

    - name: Fail if the hosts cannot leave
      ansible.builtin.fail:
        msg: "no node was removed: {{ cluster_leaving.problems | join('; ') }}"
      run_once: true
      when: cluster_leaving.problems | length > 0

    - name: Look for obstacles
      swarm.cluster.swarm_departure:
        step: inspect
        absent: "{{ cluster_leaving.absent }}"
        lost: "{{ cluster_leaving.lost }}"
        joining: "{{ lookup('swarm.cluster.swarm_site', 'departure.joining') }}"
      delegate_to: "{{ cluster_manager or inventory_hostname }}"
      run_once: true
      register: cluster_departure
      when: cluster_leaving.hosts | length > 0

    # The leader may have finished the removal after an interrupted run.
    - name: Show what the removed nodes have lost
      swarm.cluster.swarm_departure:
        step: report
      delegate_to: "{{ cluster_manager or inventory_hostname }}"
      run_once: true
      when:
        - cluster_manager != '' and cluster_leaving.lost | length == 0
        - q('swarm.cluster.swarm_hosts', 'managers', 'workers', state='lost') | length > 0
