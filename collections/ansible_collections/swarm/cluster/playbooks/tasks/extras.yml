---
# The parts of the roles that drift.yml does not cover. They compare the host themselves.
- name: Set up Docker's package repository
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_engine
    tasks_from: repository.yml
    apply:
      tags: [engine]
  tags: [engine]
  when: swarm_engine_check_repository

- name: Set up the agent's optional features
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: extras.yml
    apply:
      tags: [agent]
  tags: [agent]
