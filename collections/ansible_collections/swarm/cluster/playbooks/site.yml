---
# Makes the swarm match the inventory. Run it with -v to see each decision.
# The lookup swarm_group returns this swarm's inventory groups, without the hosts that are absent or lost. Literal
# groups would mix two swarms in a playbook that imports this one twice, because Ansible cannot empty a group.
- name: Check the run
  tags: [always]
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: "{{ cluster_playbook | default('site') }}"

- name: Check the inventory
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Check the groups and variables
      tags: [always]
      ansible.builtin.import_tasks: tasks/check_inventory.yml
      vars:
        cluster_sets_labels: true

    - name: Decide whether the tags select the hosts, only the workloads, or neither
      # This is "always", but it also survives --skip-tags always. Otherwise swarm_working_manager would stay empty,
      # and Ansible would skip the user's plays and exit with 0.
      tags: &every_run ["{{ ansible_run_tags | difference(ansible_skip_tags) if 'always' in ansible_skip_tags else 'always' }}"]
      swarm.cluster.swarm_scope:
      run_once: true
      register: cluster_run

    - name: Inspect the hosts if only the user's own plays follow
      tags: [always]
      ansible.builtin.import_tasks: tasks/inspect_for_own_plays.yml

- name: Plan the removal of absent and lost hosts
  ansible.builtin.import_playbook: internal/inspect_leaving.yml

- name: Install the engine and the agent
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  vars:
    cluster_has_facts: "{{ 'always' not in ansible_skip_tags }}"  # the roles reuse those of the checks
  pre_tasks:
    - name: Check and compare each host, and end the play for those without drift
      ansible.builtin.import_tasks: tasks/prepare.yml
  roles:
    - role: pipelining
    - role: swarm.cluster.swarm_engine
      tags: [engine]
    - role: swarm.cluster.swarm_agent
      tags: [agent]

- name: Create the swarm, join the managers, and declare the swarm's settings
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [membership]
  roles: [pipelining]
  tasks:
    - name: Run the managers' role, or only its settings if no manager has drift
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_manager
        tasks_from: "{{ 'settings' if inventory_hostname in cluster_comparison.unchanged_nodes | default([]) else 'main' }}"

- name: Join the workers
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [membership]
  roles: [pipelining]
  tasks:
    - name: Skip workers without drift
      ansible.builtin.meta: end_host
      when: inventory_hostname in cluster_comparison.unchanged_nodes | default([])

    - name: Run the workers' role
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_worker

- name: Test new and changed hosts
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [smoke_test]
  serial: 3  # even the smallest subnet has room for the containers of so many hosts
  any_errors_fatal: true
  roles: [pipelining]
  tasks:
    - name: Start a container on an overlay network
      ansible.builtin.import_tasks: tasks/test_host.yml

- name: Install or remove the reverse proxy
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [proxy]
  roles: [pipelining]
  tasks:
    - name: Follow the group of proxy hosts
      ansible.builtin.import_tasks: tasks/proxy.yml

- name: Handle the nodes that belong to no host of the inventory
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [membership]
  roles: [pipelining]
  tasks:
    - name: Remove the former nodes of rebuilt hosts, and report unlisted ones
      ansible.builtin.import_tasks: tasks/other_nodes.yml

- name: Remove the absent and lost hosts
  ansible.builtin.import_playbook: internal/remove_leaving.yml

- name: Update the hosts that have waited for that removal
  ansible.builtin.import_playbook: internal/postponed.yml

- name: Finish the change to encryption
  ansible.builtin.import_playbook: internal/encryption.yml
  vars:
    # These go on after this playbook, and remove nodes for which the leader would wait.
    cluster_encrypts_later: "{{ cluster_playbook | default('site') in ['scale', 'restore'] }}"

- name: Find a manager for a run that selects only the workloads
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [workloads]
  serial: 1
  roles: [pipelining]
  tasks:
    - name: End the play if the hosts have been inspected
      ansible.builtin.meta: end_play
      when: cluster_run.scope != 'workloads'

    - name: Inspect the managers until one works
      ansible.builtin.import_tasks: tasks/search.yml

# Last, so that new workers and proxy hosts take part.
- name: Converge the workloads
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tags: [workloads]
  roles: [pipelining]
  tasks:
    - name: Apply the inventory's lists on one manager
      ansible.builtin.import_tasks: tasks/workloads.yml

- name: Summarize the run
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Get the swarm's final state
      tags: [membership]
      ansible.builtin.import_tasks: tasks/final_state.yml

    - name: Show the changes, and fill the group swarm_working_manager
      tags: *every_run
      ansible.builtin.import_tasks: tasks/finish.yml
