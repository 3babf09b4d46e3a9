---
# Builds the plan cluster_leaving in steps: the hosts, the managers to ask, the hosts' nodes, and the order of the work.
# "ansible-doc swarm.cluster.swarm_departure_plan" lists its keys.
# A lost host is in the play only so that --limit can select it. No task connects to it.
- name: List the absent and lost hosts
  swarm.cluster.swarm_departure_plan:
  run_once: true
  register: cluster_leaving

# The next play reports the errors of present hosts. An absent one may be off since its removal.
- name: Gather facts about the host
  swarm.cluster.swarm_host_info:
    engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"
  register: cluster_inspected
  ignore_unreachable: true
  failed_when: false
  when: cluster_leaving.states[inventory_hostname] | default('present') != 'lost'

- name: List the hosts that may be managers with a leader
  swarm.cluster.swarm_departure_plan:
  run_once: true
  register: cluster_leaving

- name: Select a manager
  ansible.builtin.import_tasks: select_manager.yml
  vars:
    cluster_candidates: "{{ cluster_leaving.candidates }}"

- name: Find the nodes of the hosts that leave
  swarm.cluster.swarm_departure_plan:
    nodes: "{{ cluster_nodes }}"
  run_once: true
  register: cluster_leaving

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
    joining: "{{ cluster_leaving.joining }}"
  delegate_to: "{{ cluster_manager or inventory_hostname }}"
  run_once: true
  register: cluster_departure
  when: cluster_leaving.hosts | length > 0

- name: Plan the order of the removal, the restarts and the workloads
  swarm.cluster.swarm_departure_plan:
    earlier: "{{ cluster_leaving }}"
    obstacles: "{{ cluster_departure.obstacles | default([]) }}"
  run_once: true
  register: cluster_leaving

# The leader may have finished the removal after an interrupted run.
- name: Show what the removed nodes have lost
  swarm.cluster.swarm_departure:
    step: report
  delegate_to: "{{ cluster_manager or inventory_hostname }}"
  run_once: true
  when:
    - cluster_manager != '' and cluster_leaving.lost | length == 0
    - q('swarm.cluster.swarm_hosts', 'managers', 'workers', state='lost') | length > 0
