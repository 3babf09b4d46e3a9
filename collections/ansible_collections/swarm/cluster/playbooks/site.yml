---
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

# Each task costs a process for each host, even if it is skipped. So hosts that need no change leave a play early.
- name: Install the engine and the agent on all hosts
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  vars:
    cluster_installed: "{{ swarm_agent_drift.differences | default(none) == [] }}"
  pre_tasks:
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
        cluster_unfinished: >-
          {{ ansible_play_hosts | map('extract', hostvars)
             | map(attribute='ansible_facts.cluster_host.unfinished_upgrade') is any }}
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
  roles:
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
    cluster_drifts: "{{ ansible_play_hosts | map('extract', hostvars) | map(attribute='swarm_agent_drift', default={}) }}"
    cluster_configured: >-
      {{ cluster_drifts | map(attribute='node_as_desired', default=false) is all
         and cluster_drifts | selectattr('differences') | length == 0
         and swarm_manager_seed in ansible_play_hosts }}
  pre_tasks:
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
    - role: swarm.cluster.swarm_manager

- name: Configure workers
  tags: [membership]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'workers') }}"
  gather_facts: false
  pre_tasks:
    - name: Skip the role on workers without drift
      ansible.builtin.meta: end_host
      when:
        - swarm_agent_drift.node_as_desired | default(false)
        - swarm_agent_drift.differences == []
        # Otherwise that manager may have failed since, and the role finds another.
        - hostvars[swarm_manager_seed].swarm_agent_drift.differences | default(none) == []
  roles:
    - role: swarm.cluster.swarm_worker

# Three at a time share a network, because even the smallest subnet has room for them. A failure ends the run.
- name: Test new and changed hosts
  tags: [smoke_test]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  any_errors_fatal: true
  # Each batch prints the play's name, so there is only one if all hosts have passed.
  serial: >-
    {{ 3 if hostvars is defined
            and q('swarm.cluster.swarm_hosts', 'managers', 'workers') | map('extract', hostvars)
            | swarm.cluster.swarm_inspected | map(attribute='ansible_facts.cluster_host.smoke_test.passed') | reject | list
       else 0 }}
  vars:
    # False for a new host if the tag membership is not selected.
    cluster_has_joined: &has_joined >-
      {{ ansible_facts.cluster_host.swarm.state not in ['absent', 'inactive']
         or swarm_manager_joined is defined or swarm_worker_joined is defined }}
  tasks:
    - name: Skip hosts that have passed
      ansible.builtin.meta: end_host
      when: >-
        ansible_facts.cluster_host.smoke_test.passed or not cluster_has_joined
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
  vars:
    cluster_has_joined: *has_joined
    # scale.yml is about to remove them.
    cluster_leaving: "{{ [cluster_remove | default([], true)] | flatten | map('split', ',') | flatten | map('trim') }}"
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
        - cluster_has_joined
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
        # The facts may date from before a host joined.
        hosts: >-
          {%- set found = [] -%}
          {%- for own in ansible_play_hosts | map('extract', hostvars) -%}
          {%- set facts = own.ansible_facts.cluster_host -%}
          {%- set joined = own.swarm_manager_joined.node_id | default('') or own.swarm_worker_joined.node_id | default('') -%}
          {%- set _ = found.append({'node_id': joined or facts.swarm.node_id or facts.stored.node_id,
                                    'hostname': facts.hostname, 'addresses': facts.addresses.values() | flatten}) -%}
          {%- endfor -%}
          {{ found }}
        nodes: "{{ cluster_leaving }}"
        wait_timeout: 90
      delegate_to: "{{ swarm_manager_seed | default('', true) or inventory_hostname }}"
      run_once: true
      register: cluster_replaced
      when:
        - cluster_found.nodes | default([]) | length > 0
        # restore.yml first copies their labels.
        - cluster_playbook | default('') != 'restore'
        # Otherwise the call is saved. In check mode, a rebuilt host has not joined, and has only one record.
        - >-
          ansible_check_mode or cluster_found.nodes | rejectattr('Status.State', 'equalto', 'ready') | length > 0
          or cluster_found.nodes | map(attribute='Description.Hostname') | unique | length < cluster_found.nodes | length

    - name: Warn about nodes missing from the inventory
      tags: [membership]
      swarm.cluster.swarm_inventory:
        nodes: "{{ cluster_others }}"
      vars:
        cluster_others: >-
          {{ cluster_found.nodes | default([]) | rejectattr('Description.Hostname', 'in', cluster_leaving)
             | rejectattr('ID', 'in', cluster_leaving + cluster_replaced.former | default([])) }}
      run_once: true
      # restore.yml removes the former records of its hosts afterwards.
      when:
        - cluster_others | length > 0
        - cluster_playbook | default('') != 'restore'

# Last, so that new workers and proxy hosts take part. restore.yml and scale.yml must not wait for services.
- name: Converge the workloads
  tags: [workloads]
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  tasks:
    - name: Skip the role without lists of workloads
      ansible.builtin.meta: end_play
      when: >-
        cluster_playbook | default('site') != 'site'
        or not q('ansible.builtin.varnames', '^swarm_(registry_logins|networks|secrets|configs|stacks|services)$')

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
        msg: "{{ [cluster_size | trim, cluster_next | trim] | select | list }}"
      vars:
        cluster_size: >-
          {% set nodes = cluster_found.nodes | default([]) | rejectattr('ID', 'in', cluster_replaced.former | default([])) | list %}
          {% set managers = nodes | selectattr('Spec.Role', 'equalto', 'manager') | list | length %}
          {% set workers = nodes | length - managers %}
          {% set down = nodes | rejectattr('Status.State', 'equalto', 'ready') | map(attribute='Description.Hostname') | list %}
          {% if nodes %}
          The swarm has {{ managers }} manager{{ '' if managers == 1 else 's' }} and {{ workers }} worker{{ '' if workers == 1 else 's' }}.
          {{ 'Not ready: ' ~ down | join(', ') ~ '.' if down else 'All nodes are ready.' }}
          {% endif %}
        cluster_next: >-
          {% set failed = ansible_play_hosts_all | reject('in', ansible_play_hosts) | list %}
          {% set manager = hostvars[swarm_manager_seed | default('', true) or q('swarm.cluster.swarm_hosts', 'managers') | first] %}
          {% set address = manager.ansible_host | default(manager.inventory_hostname)
            ~ (':' ~ manager.ansible_port if manager.ansible_port is defined else '') %}
          {% set login = (manager.ansible_user ~ '@' if manager.ansible_user is defined else '') ~ address %}
          {% set project = (inventory_dir | default('.', true)) ~ '/swarmctl.toml' %}
          {% set names = ['@' ~ address ~ '"', '"' ~ (inventory_file | default(address, true) | basename) ~ '"'] %}
          {% if failed %}
          The run did not finish on {{ failed | join(', ') }}. Next: correct the errors above, and run this playbook again.
          {% elif ansible_check_mode %}
          Nothing was changed. Next: run this playbook without --check.
          {% elif project is not exists %}
          Next, in a Compose project: swarmctl use {{ login }} && swarmctl stack deploy
          {% elif names | select('in', lookup('ansible.builtin.file', project, errors='ignore') or '') | list %}
          Next: swarmctl stack deploy, or swarmctl doctor to check the swarm.
          {% else %}
          Next: swarmctl -H ssh://{{ login }} stack deploy (swarmctl.toml may name another swarm)
          {% endif %}
      run_once: true
      when: cluster_playbook | default('site') == 'site'
