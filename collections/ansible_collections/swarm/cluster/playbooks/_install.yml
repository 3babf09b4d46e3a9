---
# A part of site.yml.
# Each task costs a process for each host, even if it is skipped. So hosts that need no change leave a play early.
- name: Install the engine and the agent on all hosts
  hosts: >-
    {{ '!all' if lookup('swarm.cluster.swarm_site', 'skips_hosts')
       else [lookup('swarm.cluster.swarm_group', 'managers', 'workers')]
            + lookup('swarm.cluster.swarm_site', 'departure.hosts_without_tools') }}
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  vars:
    cluster_installed: "{{ lookup('swarm.cluster.swarm_site', 'is_installed') }}"
    # The roles reuse the facts of the preflight checks, unless a migration has followed those.
    cluster_has_facts: "{{ not cluster_unfinished | default(true) }}"
  pre_tasks:
    - name: Run preflight checks
      tags: [always]
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_agent
        tasks_from: inspect.yml

    - name: Get the nodes
      tags: [always]
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_manager
        tasks_from: nodes.yml
        public: true

    - name: Look for drift
      tags: [always]
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_agent
        tasks_from: drift.yml

    - name: End the play if no host has work
      tags: [always]
      ansible.builtin.meta: end_play
      when: lookup('swarm.cluster.swarm_site', 'are_all_installed')

    - name: Check that a new swarm gets all its settings
      tags: [always]
      swarm.cluster.swarm_inventory:
        stage: inspected
      run_once: true

    - name: Check the agent's variables and source
      tags: [always]
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_agent
        tasks_from: inputs.yml

    - name: Check the ports between the hosts
      tags: [membership]
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_agent
        tasks_from: ports.yml

    - name: Look for an unfinished upgrade
      tags: [always]
      ansible.builtin.set_fact:
        cluster_unfinished: "{{ lookup('swarm.cluster.swarm_site', 'has_unfinished_upgrade') }}"
      run_once: true

    - name: Migrate an earlier state format
      tags: [agent]
      ansible.builtin.include_tasks:
        file: tasks/check_format.yml
        apply:
          tags: [agent]
      when: cluster_unfinished

    - name: Check the optional features of hosts without drift
      tags: [always]
      ansible.builtin.include_tasks: tasks/extras.yml
      when:
        - cluster_installed
        - swarm_engine_check_repository or swarm_agent_extras.values() is any

    - name: Skip the roles on hosts without drift
      tags: [always]
      ansible.builtin.meta: end_host
      when:
        - cluster_installed
        - not swarm_engine_source.pending | default(false)

    - name: Postpone the roles until a node is removed
      tags: [always]
      ansible.builtin.meta: end_host
      when: lookup('swarm.cluster.swarm_site', 'departure.is_postponed')
  roles:
    - role: pipelining
    - role: swarm.cluster.swarm_engine
      tags: [engine]
    - role: swarm.cluster.swarm_agent
      tags: [agent]
