---
# For find.yml, if no host of this run is known to be a manager.
- name: Query managers outside this run
  swarm.cluster.swarm_info:
  delegate_to: "{{ item }}"
  loop: "{{ swarm_manager_hosts | reject('in', swarm_manager_seen) }}"
  loop_control:
    extended: true
    break_when:
      - swarm_manager_asked.manager | default(false)
      - ansible_loop.nextitem | default('') in q('swarm.cluster.swarm_hosts', 'managers', state='absent')
  run_once: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if a manager is unreachable
  failed_when: false
  register: swarm_manager_asked
  vars:
    swarm_manager_hosts: >-
      {{ q('swarm.cluster.swarm_hosts', 'managers') + q('swarm.cluster.swarm_hosts', 'managers', state='absent') }}
    swarm_manager_seen: >-
      {{ swarm_manager_hosts | map('extract', hostvars) | swarm.cluster.swarm_inspected | map(attribute='inventory_hostname') }}

- name: Record reachable managers
  ansible.builtin.set_fact:
    swarm_manager_candidates: "{{ swarm_manager_responses.managers or swarm_manager_demoted }}"
    swarm_manager_unreached: "{{ swarm_manager_responses.unreached }}"
    # Members whose agent is stopped or locked.
    swarm_manager_stopped: "{{ swarm_manager_responses.members }}"
  vars:
    swarm_manager_responses: "{{ swarm_manager_asked | swarm.cluster.swarm_responses }}"
    # Hosts that are still managers, but are to be workers. They are the only ones if the whole group was replaced.
    swarm_manager_demoted: "{{ hostvars | swarm.cluster.swarm_known_managers(q('swarm.cluster.swarm_hosts', 'workers')) }}"
