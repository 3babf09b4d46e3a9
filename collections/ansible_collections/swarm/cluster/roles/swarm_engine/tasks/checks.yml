---
- name: Require a running engine in guest mode
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: swarm_engine_guest requires a running Docker Engine, but none responds
      ({{ ansible_facts.cluster_host.engine.reason }}): start it, or set swarm_engine_guest to false
  when: swarm_engine_objections.guest_without_engine

- name: Fail if commands are missing and installation is disabled
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} lacks the commands {{ swarm_engine_missing | join(', ') }}:
      install them by hand or set swarm_engine_install to true
  when: swarm_engine_objections.no_installation

- name: Fail if commands are missing and there is neither apt nor dnf
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} runs {{ ansible_facts.cluster_host.os.name or 'an unknown system' }},
      whose packages this role cannot install:
      install the commands {{ swarm_engine_missing | join(', ') }} by hand
  when: swarm_engine_objections.no_package_manager

- name: Warn that data-root does not hold the containerd store
  ansible.builtin.debug:
    msg: >-
      WARNING: {{ inventory_hostname }} uses the containerd image store, whose images and container layers
      stay in containerd's root (/var/lib/containerd) although data-root is set. To move them, set root in
      /etc/containerd/config.toml
  when: swarm_engine_objections.containerd_store

- name: Refuse to switch the image store under running containers
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }}: {{ swarm_engine_plan.switching | join(' and ') }} switches the engine's storage, and the
      engine would lose track of its {{ ansible_facts.cluster_host.engine.running }} running containers.
      Drain the host (swarm.cluster.drain), stop its other containers, and run this playbook again with --limit
  when: swarm_engine_objections.storage_switch
