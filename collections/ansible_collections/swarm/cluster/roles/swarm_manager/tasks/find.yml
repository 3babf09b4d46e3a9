---
# Sets swarm_manager_seed, a manager that responds ('' if there is none), and swarm_manager_swarm, its nodes and tokens.
- name: Ask the managers in turn
  ansible.builtin.import_tasks: ask.yml

- name: Fail if no manager is reachable
  ansible.builtin.fail:
    msg: >-
      no manager is reachable, so {{ inventory_hostname }} is left unchanged.
      {{ swarm_manager_responses.reasons | join('; ') }}.
      Get more than half of them running (systemctl status swarm-agent), then run the playbook again
  when:
    - not swarm_manager_responses.swarm
    - swarm_manager_candidates.known | length > 0

- name: Store the manager, the nodes and the join tokens
  ansible.builtin.set_fact:
    swarm_manager_seed: "{{ swarm_manager_responses.swarm.item | default('') }}"
    swarm_manager_swarm: "{{ swarm_manager_responses.swarm }}"
  no_log: true

- name: Check that the host belongs to this swarm
  ansible.builtin.import_tasks: belongs.yml
