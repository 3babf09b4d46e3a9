---
# Makes the swarm match the inventory in five steps: inspect, plan, converge, join and finish.
# The plan selects the hosts of each later play, and the optional task files. Run with -v to see its reasons.
#
# A new worker is inspected, has its ports probed (tasks/ports.yml), gets the engine and the agent (converge.yml of
# these two roles), joins (the role swarm_worker), and starts a test container (tasks/smoke_test.yml).
#
# Ansible ends a playbook if all hosts of a play fail. The plays of steps 3 and 4 therefore also get one host that
# has no work in them.

# --- 1. Inspect

- name: Check the run
  ansible.builtin.import_playbook: internal/check.yml
  vars:
    cluster_checked_playbook: "{{ cluster_playbook | default('site') }}"
    cluster_begins_site: true

- name: Gather what the inspection depends on
  # All hosts if one of the task files below is due, and usually none.
  hosts: "{{ q('swarm.cluster.swarm_planned', 'early') }}"
  gather_facts: false
  strategy: &strategy "{{ lookup('swarm.cluster.swarm_strategy') }}"
  # This is "always", but it also survives --skip-tags always. The plan has already applied the other tags.
  tags: &every_run ["{{ ansible_run_tags | difference(ansible_skip_tags) if 'always' in ansible_skip_tags else 'always' }}"]
  vars:
    cluster_sets_labels: true
    cluster_optional:
      - check_inventory  # a setting needs Ansible's facts
      - plan_removal  # a host is absent or lost
      - modes  # swarm_keep_settings or swarm_engine_guest is set
      - inspect  # the tags select only the user's own plays
  roles: [pipelining]
  tasks:
    - &run_planned
      name: Run the planned task files
      ansible.builtin.include_tasks: tasks/{{ cluster_file }}.yml
      loop: "{{ cluster_optional | select('in', q('swarm.cluster.swarm_planned', 'tasks')) }}"
      loop_control:
        loop_var: cluster_file

- name: Find a manager if only the workloads are selected
  # The managers with --tags workloads, and otherwise none.
  hosts: "{{ q('swarm.cluster.swarm_planned', 'search') }}"
  gather_facts: false
  strategy: *strategy
  tags: [workloads]
  serial: 1
  roles: [pipelining]
  tasks:
    - name: Inspect the managers until one works
      ansible.builtin.import_tasks: tasks/search.yml

- name: Inspect the hosts, and plan
  # All hosts, unless the tags select only workloads or the user's own plays.
  hosts: "{{ q('swarm.cluster.swarm_planned', 'inspect') }}"
  gather_facts: false
  strategy: *strategy
  tags: *every_run
  roles: [pipelining]
  tasks:
    - name: Import the engine role's variables, which the comparison reads
      ansible.builtin.import_role: {name: swarm.cluster.swarm_engine, tasks_from: variables.yml, public: true}

    - name: Check each host, and run the roles' steps in check mode
      ansible.builtin.import_role: {name: swarm.cluster.swarm_agent, tasks_from: compare.yml}
      when: inventory_hostname not in cluster_variable_check.leaving

    - name: Ask a manager for the nodes
      ansible.builtin.import_role: {name: swarm.cluster.swarm_manager, tasks_from: ask.yml, public: true}

    # --- 2. Plan

    - name: Plan the run
      swarm.cluster.swarm_plan:
      run_once: true
      register: cluster_plan

    - name: Store the manager and the state of encryption
      ansible.builtin.set_fact:
        swarm_manager_seed: "{{ swarm_manager_responses.swarm.item | default('') }}"
        swarm_manager_swarm: "{{ swarm_manager_responses.swarm }}"
        cluster_encryption: "{{ cluster_plan.encryption }}"
      run_once: true
      no_log: true

# --- 3. Converge

- name: Prepare the changes
  # The new hosts if only their ports are probed, all hosts for any other task file, and otherwise none.
  hosts: "{{ q('swarm.cluster.swarm_planned', 'prepare') }}"
  gather_facts: false
  strategy: *strategy
  tags: *every_run
  vars:
    cluster_optional:
      - checks  # a role objects to a host, or may object
      - check_encryption  # the encryption is turned on or off
      - ports  # a host is new, or its firewall is managed
      - metadata_list  # tasks are about to lose the cloud's metadata service
      - release_heartbeat  # an upgrade was interrupted
      - extras  # a host that needs no other change has optional features
  roles: [pipelining]
  tasks: [*run_planned]

- name: Converge the new and changed hosts
  # The hosts that are new, have a stopped agent or engine, or would be changed by the roles.
  hosts: "{{ q('swarm.cluster.swarm_planned', 'converge') }}"
  gather_facts: false
  strategy: *strategy
  roles: [pipelining]
  tasks:
    - name: Converge the engine
      ansible.builtin.import_role: {name: swarm.cluster.swarm_engine, tasks_from: converge.yml, public: true}
      tags: [engine]
      when: inventory_hostname in cluster_plan.converging

    - name: Converge the agent
      ansible.builtin.import_role: {name: swarm.cluster.swarm_agent, tasks_from: converge.yml}
      tags: [agent]
      vars:
        swarm_agent_checks_again: "{{ swarm_engine_outdates_facts }}"
      when: inventory_hostname in cluster_plan.converging

# --- 4. Join

- name: Create the swarm, and join the managers
  # The managers that were converged, or whose node differs from the inventory.
  hosts: "{{ q('swarm.cluster.swarm_planned', 'managers') }}"
  gather_facts: false
  strategy: *strategy
  tags: [membership]
  vars: &joining
    # Whether a host that is a member already takes part. It may have restarted since the inspection.
    cluster_includes_members: "{{ cluster_plan.joining is not subset(cluster_plan.new) }}"
  roles: [pipelining]
  tasks:
    - name: Join the swarm as a manager
      ansible.builtin.import_role: {name: swarm.cluster.swarm_manager, tasks_from: join.yml}
      vars:
        swarm_manager_inspects: "{{ cluster_includes_members }}"
      when: inventory_hostname in cluster_plan.managers

- name: Join the workers
  # The same, of the workers.
  hosts: "{{ q('swarm.cluster.swarm_planned', 'workers') }}"
  gather_facts: false
  strategy: *strategy
  tags: [membership]
  vars: *joining
  roles: [pipelining]
  tasks:
    - name: Join the swarm as a worker
      ansible.builtin.import_role: {name: swarm.cluster.swarm_worker, rolespec_validate: false}
      vars:
        swarm_worker_inspects: "{{ cluster_includes_members or not swarm_manager_seed }}"
      when: inventory_hostname in cluster_plan.workers

- name: Test the new and changed hosts
  # The members that were converged, or have not passed since their processes started.
  hosts: "{{ q('swarm.cluster.swarm_planned', 'test') }}"
  gather_facts: false
  strategy: *strategy
  tags: [smoke_test]
  any_errors_fatal: true
  roles: [pipelining]
  tasks:
    - name: Start a container on an overlay network
      ansible.builtin.import_tasks: tasks/smoke_test.yml

# --- 5. Finish

- name: Apply the settings, the removals and the workloads
  # The managers for settings and workloads, all hosts for any other task file, and otherwise none.
  hosts: "{{ q('swarm.cluster.swarm_planned', 'finish') }}"
  gather_facts: false
  strategy: *strategy
  tags: *every_run
  vars:
    cluster_optional:
      - settings  # the inventory has settings for the whole swarm
      - proxy  # a host gets, changes or loses the reverse proxy
      - other_nodes  # a node is down, or belongs to no host
      - removal  # a host is absent or lost
      - close_ports  # firewalls may still admit removed nodes
      - postponed  # changed members have waited for the removal
      - verify_encryption  # the swarm should encrypt, but does not yet
      - workloads  # last, so that new workers and proxy hosts take part
  roles: [pipelining]
  tasks:
    - <<: *run_planned
      run_once: "{{ cluster_variable_check.scope == 'hosts' and cluster_plan.finishes_on_one }}"

- name: Summarize the run
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: *strategy
  tags: *every_run
  roles: [pipelining]
  tasks:
    - name: Get the swarm's final state
      swarm.cluster.swarm_info:
        count_services: true
      delegate_to: "{{ item }}"
      # The manager that was found may be outside --limit.
      loop: >-
        {{ (cluster_active_managers + [swarm_manager_seed]) | unique
           if swarm_manager_seed | default('') and cluster_asks_again else [] }}
      loop_control:
        break_when: cluster_final_state.nodes | default([]) | length > 0
      vars:
        cluster_active_managers: "{{ q('swarm.cluster.swarm_hosts', 'managers') | select('in', ansible_play_hosts) }}"
        cluster_asks_again: "{{ cluster_variable_check.scope == 'hosts' and cluster_plan.may_change_nodes }}"
      run_once: true
      ignore_unreachable: true
      ignore_errors: true  # or run_once ends the play if a manager is unreachable
      failed_when: false
      register: cluster_final_state

    - name: Show the result, and fill the group swarm_working_manager
      ansible.builtin.import_tasks: tasks/working_manager.yml
