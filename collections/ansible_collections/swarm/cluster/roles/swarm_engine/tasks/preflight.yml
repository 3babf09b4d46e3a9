---
- name: Keep the host's settings
  ansible.builtin.include_role:
    name: swarm.cluster.swarm_agent
    tasks_from: keep_settings.yml
  when: swarm_keep_settings | default(false) | bool and swarm_agent_installed is not defined

- name: Gather facts about the host
  swarm.cluster.swarm_host_info:
    checks: [engine]
    engine_socket: "{{ swarm_engine_socket or omit }}"
    commands: "{{ swarm_engine_required }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew }}"
    metrics_addr: "{{ swarm_agent_metrics_addr | default('127.0.0.1:9323') }}"
    engine_settings: "{{ swarm_engine_settings }}"
    guest: "{{ swarm_engine_guest | bool }}"
    pending: "{{ ['engine_upgrade'] if swarm_engine_upgrade | bool else [] }}"
  # site.yml has gathered them in the same play. With private_role_vars, they lack this role's commands.
  when: not cluster_has_facts | default(false) or swarm_engine_required is not subset(ansible_facts.cluster_host.commands)

- name: Require a running engine in guest mode
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: swarm_engine_guest requires a running Docker Engine, but none responds
      ({{ ansible_facts.cluster_host.engine.reason }}): start it, or set swarm_engine_guest to false
  when:
    - swarm_engine_guest | bool
    - not ansible_facts.cluster_host.engine.answers

- name: Fail if commands are missing and installation is disabled
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} lacks the commands {{ swarm_engine_missing | join(', ') }}:
      install them by hand or set swarm_engine_install to true
  when:
    - swarm_engine_missing | length > 0
    - not swarm_engine_install | bool

- name: Fail if commands are missing and there is neither apt nor dnf
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} runs {{ ansible_facts.cluster_host.os.name or 'an unknown system' }},
      whose packages this role cannot install:
      install the commands {{ swarm_engine_missing | join(', ') }} by hand
  when:
    - swarm_engine_missing | length > 0
    - not swarm_engine_platform.package_manager

- name: Warn that data-root does not hold the containerd store
  ansible.builtin.debug:
    msg: >-
      WARNING: {{ inventory_hostname }} uses the containerd image store, whose images and container layers
      stay in containerd's root (/var/lib/containerd) although data-root is set. To move them, set root in
      /etc/containerd/config.toml
  when: swarm_engine_store_is_elsewhere

- name: Refuse to switch the image store under running containers
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: {{ swarm_engine_switching | join(' and ') }} switches the engine's storage, and the
      engine would lose track of its {{ ansible_facts.cluster_host.engine.running }} running containers.
      Drain the host (drain.yml), stop its other containers, and run this playbook again with --limit
  when:
    - ansible_facts.cluster_host.engine.running | default(0) > 0
    - swarm_engine_restart
    - swarm_engine_switching | length > 0
