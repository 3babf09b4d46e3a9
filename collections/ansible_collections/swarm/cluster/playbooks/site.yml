---
# The conditions that the lookup swarm_site names are in plugins/plugin_utils/site_run.py.
- name: Check the run
  tags: [always]
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: "{{ cluster_playbook | default('site') }}"

- name: Check the inventory
  tags: [always]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  tasks:
    - name: Check groups and variables
      swarm.cluster.swarm_inventory:
      vars:
        cluster_sets_labels: true
      run_once: true
      # A playbook that has run roles before this one has checked them, and the roles have set variables of their own since.
      when: not cluster_checked | default(false)

- name: Find a manager for a release
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  serial: 1
  roles: [pipelining]
  tasks:
    - name: Inspect the managers in turn
      ansible.builtin.import_tasks: tasks/release.yml

- name: Inspect the hosts that leave
  ansible.builtin.import_playbook: internal/inspect_leaving.yml

# Each task costs a process for each host, even if it is skipped. So hosts that need no change leave a play early.
- name: Install the engine and the agent on all hosts
  hosts: >-
    {{ [lookup('swarm.cluster.swarm_group', 'managers', 'workers')]
       + lookup('swarm.cluster.swarm_site', 'departure.hosts_without_tools') }}
  gather_facts: false
  vars:
    cluster_installed: "{{ lookup('swarm.cluster.swarm_site', 'is_installed') }}"
    # The roles reuse the facts of the preflight checks, unless a migration has followed those.
    cluster_has_facts: "{{ not cluster_unfinished | default(true) }}"
  pre_tasks:
    - name: Skip the play in a release
      ansible.builtin.import_tasks: tasks/skip_release.yml

    - name: Run preflight checks
      tags: [always]
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_agent
        tasks_from: check.yml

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

# All managers or none, because the role's tasks depend on which host is the first.
- name: Configure managers
  tags: [membership]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  vars:
    cluster_configured: "{{ lookup('swarm.cluster.swarm_site', 'are_managers_configured') }}"
  pre_tasks:
    - name: Skip the play in a release
      ansible.builtin.import_tasks: tasks/skip_release.yml

    - name: Declare the settings of a swarm without drift
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_manager
        tasks_from: settings.yml
      when:
        - cluster_configured
        - swarm_manager_has_settings

    - name: Skip the role if no manager has drift
      ansible.builtin.meta: end_play
      when: cluster_configured
  roles:
    - role: pipelining
    - role: swarm.cluster.swarm_manager

- name: Configure workers
  tags: [membership]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'workers') }}"
  gather_facts: false
  pre_tasks:
    - name: Skip the play in a release
      ansible.builtin.import_tasks: tasks/skip_release.yml

    - name: Skip the role on workers without drift
      ansible.builtin.meta: end_host
      when: lookup('swarm.cluster.swarm_site', 'is_worker_configured')
  roles:
    - role: pipelining
    - role: swarm.cluster.swarm_worker

# The hosts of a batch share a network. A failure ends the run.
- name: Test new and changed hosts
  tags: [smoke_test]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  any_errors_fatal: true
  serial: "{{ lookup('swarm.cluster.swarm_site', 'smoke_test_batch') }}"
  roles: [pipelining]
  tasks:
    - name: Skip hosts that have passed
      ansible.builtin.meta: end_host
      when: >-
        ansible_facts.cluster_host.smoke_test.passed or not lookup('swarm.cluster.swarm_site', 'has_joined')
        or not swarm_agent_smoke_test | default(true) | bool

    - name: Find a manager if the tag membership is not selected
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_manager
        tasks_from: find.yml
      when: swarm_manager_seed | default(none) == '' and not ansible_check_mode

    - name: Run the smoke test
      ansible.builtin.import_tasks: tasks/smoke_test.yml

- name: Set up proxy hosts, and compare the swarm with the inventory
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  roles: [pipelining]
  tasks:
    - name: Install or remove the reverse proxy
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: proxy.yml
        apply:
          tags: [proxy]
      tags: [proxy]
      vars:
        swarm_agent_removes_last_proxy: "{{ cluster_remove_last_proxy | default(false) | bool }}"
      when:
        - lookup('swarm.cluster.swarm_site', 'has_joined')
        - >-
          lookup('swarm.cluster.swarm_group', 'proxies') in group_names
          or (ansible_facts.cluster_host.proxy.installed and not swarm_keep_settings | default(false) | bool)

    - name: Get the nodes from a manager
      tags: [membership]
      swarm.cluster.swarm_info:
      # This must be a host even if the task is skipped.
      delegate_to: "{{ swarm_manager_seed | default('', true) or inventory_hostname }}"
      run_once: true
      register: cluster_found
      when: swarm_manager_seed | default('') != ''

    - name: Remove the former nodes of rebuilt hosts, and check the quorum
      tags: [membership]
      swarm.cluster.swarm_maintenance:
        step: replace
        hosts: "{{ lookup('swarm.cluster.swarm_site', 'host_identities') }}"
        nodes: "{{ lookup('swarm.cluster.swarm_site', 'leaving') }}"
        wait_timeout: 90
      delegate_to: "{{ swarm_manager_seed | default('', true) or inventory_hostname }}"
      run_once: true
      register: cluster_replaced
      when:
        - lookup('swarm.cluster.swarm_site', 'may_have_former_nodes')
        # restore.yml first copies their labels.
        - cluster_playbook | default('') != 'restore'

    - name: Warn about nodes missing from the inventory
      tags: [membership]
      swarm.cluster.swarm_inventory:
        nodes: "{{ cluster_others }}"
      vars:
        cluster_others: "{{ lookup('swarm.cluster.swarm_site', 'staying_nodes') }}"
      run_once: true
      # restore.yml removes the former records of its hosts afterwards.
      when:
        - cluster_others | length > 0
        - cluster_playbook | default('') != 'restore'

- name: Remove the hosts that leave
  ansible.builtin.import_playbook: internal/remove_leaving.yml

- name: Update the hosts that had to wait
  ansible.builtin.import_playbook: internal/postponed.yml

# Last, so that new workers and proxy hosts take part. restore.yml and scale.yml must not wait for services.
- name: Converge the workloads
  tags: [workloads]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  roles: [pipelining]
  tasks:
    - name: Skip the role without lists of workloads
      ansible.builtin.meta: end_play
      when: not lookup('swarm.cluster.swarm_site', 'has_workloads')

    - name: Continue a release on its manager
      ansible.builtin.include_tasks: tasks/release_manager.yml
      when: lookup('swarm.cluster.swarm_site', 'is_release')

    - name: Converge the workloads
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_workloads
        rolespec_validate: false  # it would evaluate variables of the user's own

# It reads only what earlier tasks have found, so it contacts no host.
- name: Summarize the run
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  tasks:
    - name: Show the swarm and the next step
      ansible.builtin.debug:
        msg: "{{ lookup('swarm.cluster.swarm_site', 'summary') }}"
      run_once: true
      when: cluster_playbook | default('site') == 'site'
