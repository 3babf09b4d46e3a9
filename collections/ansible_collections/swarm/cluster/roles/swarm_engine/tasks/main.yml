---
- name: Preflight
  ansible.builtin.import_tasks: preflight.yml

- name: Set up Docker's package repository
  ansible.builtin.include_tasks: repository.yml
  when: swarm_engine_check_repository

- name: Free the engine's metrics port
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: metrics_port.yml
  when: ansible_facts.cluster_host.metrics.blocks_engine

# This comes before the engine is installed, so that they apply from its first start.
- name: Configure daemon.json and registry certificates
  swarm.cluster.swarm_engine_settings:
    settings: "{{ swarm_engine_wanted }}"
    certificates: "{{ swarm_engine_certificates }}"
    purge: "{{ not swarm_engine_guest | bool }}"
  register: swarm_engine_written

# Not for the iptables backend, which drops forwarded packets by default only if it has turned forwarding on itself.
- name: Turn on IP forwarding before the engine starts
  swarm.cluster.swarm_files:
    # The rules come first: a drop-in without them marks a host that forwards for others.
    files: ["{{ swarm_engine_dropping_file }}", "{{ swarm_engine_forwarding_file }}"]
  register: swarm_engine_forwarded
  when: swarm_engine_has_backend

# Adding the table first lets its deletion succeed if it is absent.
- name: Apply the policy for forwarded packets
  ansible.builtin.command:
    argv: >-
      {{ ['nft', '-f', swarm_engine_dropping_file.path] if swarm_engine_dropping
         else ['nft', 'add table inet swarm_forwarding; delete table inet swarm_forwarding'] }}
  timeout: 60
  changed_when: true
  when:
    - swarm_engine_dropping_file.path in swarm_engine_forwarded.paths | default([])
    - "'nft' not in ansible_facts.cluster_host.missing"

# Before the packages, whose scripts may restart the engine.
# This depends on the settings that the running engine has applied, not on what has changed in this run. So an interrupted run is continued.
- name: Reload the engine
  swarm.cluster.swarm_unit:
    units: [docker.service]
    state: reloaded
    engine_record: "{{ swarm_engine_record }}"
    engine_before: "{{ swarm_engine_taken_up }}"
    # If the record lacks them, a run that is interrupted here still restarts the engine the next time.
    engine_reloadable: "{{ [] if swarm_engine_repair else swarm_engine_reloadable }}"
    engine_socket: >-
      {{ ansible_facts.cluster_host.engine.socket if ansible_facts.cluster_host.engine.answers else omit }}
  when: swarm_engine_reload

- name: Install required packages
  swarm.cluster.swarm_packages:
    commands: >-
      {{ swarm_engine_commands | combine(swarm_engine_lacking if swarm_engine_from_mirror else {}) }}
    kernel_modules: "{{ swarm_engine_platform.kernel_modules if 'dockerd' in ansible_facts.cluster_host.missing else {} }}"
    latest: >-
      {{ swarm_engine_packages if swarm_engine_upgrade | bool and not swarm_engine_guest | bool else [] }}
    folder: "{{ swarm_engine_packages_dir or omit }}"
  register: swarm_engine_installed
  when: swarm_engine_missing | length > 0 or swarm_engine_upgrade | bool

- name: Show that the pinned release is not installed yet
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} keeps its engine until upgrade.yml installs docker-ce {{ swarm_engine_source.version }}"
  when:
    - swarm_engine_source.pending | default(false)
    - not swarm_engine_upgrade | bool

- name: Show which recommended packages are missing
  ansible.builtin.debug:
    msg: >-
      Install {{ swarm_engine_lacking.values() | flatten | join(' and ') }} on {{ inventory_hostname }} and
      restart the engine. It needs ca-certificates for public registries, and apparmor to confine containers
  when:
    - swarm_engine_lacking | length > 0
    - not swarm_engine_from_mirror

- name: Silence notifications
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: silence.yml
  vars:
    swarm_agent_silence_reason: restart of the engine
  when: swarm_engine_restart or swarm_engine_replaced

# live-restore is in force since the reload, so containers keep running.
- name: Restart the engine
  swarm.cluster.swarm_unit:
    units: [docker.service]
    state: restarted
    engine_record: "{{ swarm_engine_record }}"
  when: swarm_engine_restart or swarm_engine_replaced

- name: End the silence of notifications
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: silence.yml
  vars:
    swarm_agent_silence_reason: restart of the engine
    swarm_agent_silence_ends: true
  when: swarm_engine_restart or swarm_engine_replaced

- name: Start the engine
  swarm.cluster.swarm_unit:
    units: [docker.service]
    state: started
    enabled: true
  when:
    - not swarm_engine_guest | bool
    - >-
      ansible_facts.cluster_host.engine.unit.state != 'active' or not ansible_facts.cluster_host.engine.unit.enabled
      or swarm_engine_installed is changed
    # In check mode, the unit does not exist yet.
    - not ansible_check_mode or 'dockerd' not in ansible_facts.cluster_host.missing

- name: Show settings deferred in guest mode
  ansible.builtin.debug:
    msg: >-
      swarm_engine_guest: the engine stays as it is. Once it has left the Docker Swarm and swarm_engine_guest is false, this role sets
      in /etc/docker/daemon.json: {{ swarm_engine_later | to_json }}
  when:
    - swarm_engine_guest | bool
    - swarm_engine_later | length > 0
