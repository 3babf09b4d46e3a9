---
# The top of vars/main.yml declares what these tasks apply, and when they are due.
- name: Preflight
  ansible.builtin.import_tasks: preflight.yml

- name: Set up Docker's package repository
  ansible.builtin.include_tasks: repository.yml
  when: swarm_engine_check_repository

- name: Free the engine's metrics port
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: metrics_port.yml
  when: swarm_engine_due.metrics_port

# Settings and files come before the engine is installed, so that they apply from its first start.
- name: Configure daemon.json and registry certificates
  swarm.cluster.swarm_engine_settings:
    settings: "{{ swarm_engine_wanted }}"
    certificates: "{{ swarm_engine_certificates }}"
    purge: "{{ not swarm_engine_guest | bool }}"
  register: swarm_engine_written

# The state not_empty leaves a file as it is.
- name: Apply the engine's files, if it needs any or has had them
  ansible.builtin.include_tasks: files.yml
  when: swarm_engine_files | map(attribute='state', default='file') | reject('eq', 'not_empty') | length > 0

# This turns live-restore on, so it comes before the packages, whose scripts may restart the engine.
- name: Reload the engine
  swarm.cluster.swarm_unit:
    units: [docker.service]
    state: reloaded
    engine_record: "{{ swarm_engine_record }}"
    engine_before: "{{ ansible_facts.cluster_host.engine.taken_up }}"
    engine_reloadable: "{{ swarm_engine_plan.reloadable }}"
    engine_socket: >-
      {{ ansible_facts.cluster_host.engine.socket if ansible_facts.cluster_host.engine.answers else omit }}
  when: swarm_engine_due.reload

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
    - not swarm_engine_keeps_running
    # In check mode, the unit does not exist yet.
    - not (ansible_check_mode and swarm_engine_is_absent)

- name: Show what is left to do
  ansible.builtin.include_tasks: notes.yml
  when: swarm_engine_due.missing_recommends or swarm_engine_due.guest or swarm_engine_source.pending | default(false)
