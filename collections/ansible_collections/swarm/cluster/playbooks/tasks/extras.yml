---
# These parts of the roles have no steps to compare. They check the host themselves.
- name: Set up Docker's package repository
  ansible.builtin.include_role: {name: swarm.cluster.swarm_engine, tasks_from: "{{ item }}"}
  loop: [repository.yml, notes.yml]
  when:
    - inventory_hostname in cluster_plan.extras
    - "'engine' in cluster_variable_check.parts and cluster_host_plan.extras.engine"

- name: Set up the agent's optional features
  ansible.builtin.include_role: {name: swarm.cluster.swarm_agent, tasks_from: prepare.yml}
  when:
    - inventory_hostname in cluster_plan.extras
    - "'agent' in cluster_variable_check.parts and cluster_host_plan.extras.agent"
