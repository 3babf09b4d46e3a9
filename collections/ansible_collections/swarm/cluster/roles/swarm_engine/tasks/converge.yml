---
# Settings come first, so that a new engine has them from its start. They also turn live-restore on before the
# scripts of a package can restart the engine.
- name: Configure the engine
  swarm.cluster.swarm_converge:
    steps: "{{ swarm_engine_steps }}"

- name: Install or restart the engine
  ansible.builtin.include_tasks: install.yml
  when: swarm_engine_starts_later or swarm_engine_check_repository or swarm_engine_due.missing_recommends or swarm_engine_due.guest
