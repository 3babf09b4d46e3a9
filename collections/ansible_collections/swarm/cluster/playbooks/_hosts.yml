---
# A part of site.yml. It is in the same directory, because relative paths in the user's lookups begin there.
- name: Inspect the hosts that leave
  ansible.builtin.import_playbook: internal/inspect_leaving.yml

- name: Install the hosts
  ansible.builtin.import_playbook: _install.yml

# All managers or none, because the role's tasks depend on which host is the first.
- name: Configure managers
  tags: [membership]
  hosts: >-
    {{ '!all' if lookup('swarm.cluster.swarm_site', 'skips_hosts')
       else lookup('swarm.cluster.swarm_group', 'managers') }}
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  vars:
    cluster_configured: "{{ lookup('swarm.cluster.swarm_site', 'are_managers_configured') }}"
  pre_tasks:
    - name: Declare the settings of a swarm without drift
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_manager
        tasks_from: settings.yml
      when: cluster_configured

    - name: Skip the role if no manager has drift
      ansible.builtin.meta: end_play
      when: cluster_configured
  roles:
    - role: pipelining
    - role: swarm.cluster.swarm_manager

- name: Configure workers
  tags: [membership]
  hosts: >-
    {{ '!all' if lookup('swarm.cluster.swarm_site', 'skips_workers')
       else lookup('swarm.cluster.swarm_group', 'workers') }}
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  pre_tasks:
    - name: Skip the role on workers without drift
      ansible.builtin.meta: end_host
      when: lookup('swarm.cluster.swarm_site', 'is_worker_configured')
  roles:
    - role: pipelining
    - role: swarm.cluster.swarm_worker

# The hosts of a batch share a network. A failure ends the run.
- name: Test new and changed hosts
  tags: [smoke_test]
  hosts: >-
    {{ '!all' if lookup('swarm.cluster.swarm_site', 'have_all_passed')
       else lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  any_errors_fatal: true
  serial: 3  # even the smallest subnet has room for the containers of so many hosts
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
  hosts: >-
    {{ '!all' if lookup('swarm.cluster.swarm_site', 'matches_inventory')
       else lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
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

    - name: Remove the workers that are down and no longer listed
      tags: [membership]
      swarm.cluster.swarm_departure:
        step: prune
        lost: "{{ lookup('swarm.cluster.swarm_site', 'departure.unlisted_nodes') }}"
        down_for: "{{ swarm_remove_unlisted_after }}"
        wait_timeout: "{{ cluster_timeout | default(omit) }}"
      delegate_to: "{{ swarm_manager_seed | default('', true) or inventory_hostname }}"
      run_once: true
      register: cluster_unlisted
      when: lookup('swarm.cluster.swarm_site', 'departure.unlisted_nodes') | length > 0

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
