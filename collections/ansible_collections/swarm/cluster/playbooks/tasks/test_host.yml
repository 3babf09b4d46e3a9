---
# A pass lasts until the engine or the agent changes. Both membership roles register swarm_manager_updated after the join.
- name: Skip hosts that have passed, or have not joined
  ansible.builtin.meta: end_host
  when: >-
    ansible_facts.cluster_host.smoke_test.passed or not swarm_agent_smoke_test | default(true) | bool
    or ansible_facts.cluster_host.swarm.state in ['absent', 'inactive'] and swarm_manager_updated is not defined

- name: Find a manager if the tag membership is not selected
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_manager
    tasks_from: find.yml
  when: swarm_manager_seed | default(none) == '' and not ansible_check_mode

- name: Run the smoke test
  ansible.builtin.import_tasks: smoke_test.yml
