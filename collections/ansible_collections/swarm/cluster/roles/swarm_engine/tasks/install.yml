---
- name: Set up Docker's package repository
  ansible.builtin.include_tasks: repository.yml
  when: swarm_engine_check_repository

- name: Free the engine's metrics port
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: metrics_port.yml
  when: swarm_engine_due.metrics_port

- name: Install required packages
  swarm.cluster.swarm_packages:
    commands: >-
      {{ swarm_engine_commands | combine(swarm_engine_lacking if swarm_engine_from_mirror else {}) }}
    kernel_modules: "{{ swarm_engine_platform.kernel_modules if swarm_engine_is_absent else {} }}"
    latest: >-
      {{ swarm_engine_packages if swarm_engine_upgrade | bool and not swarm_engine_guest | bool else [] }}
    folder: "{{ swarm_engine_packages_dir or omit }}"
  register: swarm_engine_installed
  when: swarm_engine_due.missing_commands or swarm_engine_due.upgrade

- name: Restart the engine for its new settings or program
  ansible.builtin.include_tasks: restart.yml
  when:
    - swarm_engine_due.restart or swarm_engine_due.upgrade
    - swarm_engine_due.restart or swarm_engine_replaced

- name: Start the engine
  swarm.cluster.swarm_unit:
    units: "{{ swarm_engine_units }}"
    state: started
    enabled: true
  when:
    - swarm_engine_starts_later
    # In check mode, the unit does not exist yet.
    - not (ansible_check_mode and swarm_engine_is_absent)

- name: Show what is left to do
  ansible.builtin.include_tasks: notes.yml
  when: swarm_engine_due.missing_recommends or swarm_engine_due.guest or swarm_engine_source.pending | default(false)
