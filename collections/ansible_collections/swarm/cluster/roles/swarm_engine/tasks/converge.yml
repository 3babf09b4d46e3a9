---
# Writes live-restore and swarm_engine_settings to /etc/docker/daemon.json, and the registries' certificates to
# /etc/docker/certs.d. It then reloads or starts an installed engine. The steps are at the top of vars/main.yml.
# This comes first, so that a new engine has its settings from the start, and no package's script stops containers.
- name: Configure the engine
  swarm.cluster.swarm_converge:
    steps: "{{ swarm_engine_steps }}"
  register: swarm_engine_written

- name: Install or restart the engine
  ansible.builtin.include_tasks: install.yml
  when: swarm_engine_starts_later or swarm_engine_check_repository or swarm_engine_due.missing_recommends or swarm_engine_due.guest
