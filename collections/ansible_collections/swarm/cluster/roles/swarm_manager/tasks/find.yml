---
# Sets, for all hosts of the play: swarm_manager_seed, a manager that responds ('' if there is none);
# swarm_manager_swarm, its nodes and join tokens; swarm_manager_unreached, managers that could not be reached.

- name: List the managers in this run
  ansible.builtin.set_fact:
    swarm_manager_candidates: >-
      {{ hostvars | swarm.cluster.swarm_known_managers(swarm_manager_present + swarm_manager_absent,
                                                       found_by=swarm_manager_present) }}
    swarm_manager_seed: ""
    swarm_manager_swarm: {}
    swarm_manager_founder: ""
    swarm_manager_unreached: []
    swarm_manager_stopped: []
  vars:
    swarm_manager_present: "{{ q('swarm.cluster.swarm_hosts', 'managers') }}"
    # The absent managers are the only members if the whole group is being replaced.
    swarm_manager_absent: "{{ q('swarm.cluster.swarm_hosts', 'managers', state='absent') }}"

# With --limit, or when some managers are down, the others have to be asked.
- name: Look for a manager outside this run
  ansible.builtin.include_tasks: find_outside.yml
  when: swarm_manager_candidates | length == 0

# If one of them has stopped since it was seen, ask the next.
- name: Get the nodes and join tokens
  swarm.cluster.swarm_info:
    join_tokens: true
  delegate_to: "{{ item }}"
  loop: "{{ swarm_manager_candidates }}"
  loop_control:
    index_var: swarm_manager_index
  run_once: true
  no_log: true
  ignore_unreachable: true
  ignore_errors: true  # or run_once ends the play if a manager is unreachable
  failed_when: false
  register: swarm_manager_told
  # In a loop, the variable holds the result of the previous iteration.
  when: swarm_manager_index == 0 or (swarm_manager_told is not skipped and swarm_manager_told.nodes | default([]) | length == 0)

- name: Store the manager, the nodes and the join tokens
  ansible.builtin.set_fact:
    swarm_manager_seed: "{{ swarm_manager_answer.item | default('') }}"
    swarm_manager_swarm: "{{ swarm_manager_answer }}"
  vars:
    swarm_manager_answer: >-
      {{ swarm_manager_told.results | default([]) | rejectattr('skipped', 'defined') | selectattr('nodes', 'defined')
         | selectattr('nodes') | first | default({}) }}
  no_log: true

- name: Fail if no manager is reachable
  ansible.builtin.fail:
    msg: >-
      no manager is reachable, so {{ inventory_hostname }} is left unchanged.
      {{ (swarm_manager_told | swarm.cluster.swarm_responses).reasons | join('; ') }}.
      Get more than half of them running (systemctl status swarm-agent), then run the playbook again
  when:
    - swarm_manager_seed == ''
    - swarm_manager_candidates | length > 0

- name: Check that the host belongs to this swarm
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} is node {{ ansible_facts.cluster_host.swarm.node_id }} of a swarm, but {{ swarm_manager_seed }} does not
      list that node: the host is a member of another swarm, or was removed from this one. Compare `docker info` on it with
      `docker node ls` on {{ swarm_manager_seed }}. If it belongs to another swarm, give it an inventory of its own. To join this one, it
      has to leave first, which ends all its tasks and, on the last manager of a swarm, destroys that swarm
      (ansible-playbook swarm.cluster.reset --limit {{ inventory_hostname | quote }})
  when:
    - swarm_manager_seed != ''
    - ansible_facts.cluster_host.swarm.state == 'active'
    - ansible_facts.cluster_host.swarm.node_id not in swarm_manager_swarm.nodes | map(attribute='ID')
