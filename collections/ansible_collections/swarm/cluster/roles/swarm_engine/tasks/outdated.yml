---
# Sets swarm_engine_outdated: whether there are newer packages of the engine, or it runs an older program than is installed. Changes
# nothing but the host's package lists and Docker's repository.
- name: Set up Docker's package repository
  ansible.builtin.include_tasks: repository.yml
  when: swarm_engine_check_repository

- name: Check for engine updates
  swarm.cluster.swarm_packages:
    commands: {}
    latest: "{{ [] if swarm_engine_guest | bool else swarm_engine_packages }}"
    folder: "{{ swarm_engine_packages_dir or omit }}"
  check_mode: true
  register: swarm_engine_compared
  changed_when: false

- name: Fail if the pinned release is unavailable
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: Docker's repository has no docker-ce {{ swarm_engine_source.version }} for this
      host, or the package is on hold. Check swarm_engine_version
  when:
    - swarm_engine_source.pending | default(false)
    - "'docker-ce' not in swarm_engine_compared.packages"
    # In check mode, the new pin was not written.
    - not ansible_check_mode

- name: Record whether the engine is outdated
  ansible.builtin.set_fact:
    swarm_engine_outdated: >-
      {{ swarm_engine_compared.packages | length > 0 or swarm_engine_source.pending | default(false)
         or (swarm_engine_runs_old_program and not swarm_engine_guest | bool) }}
