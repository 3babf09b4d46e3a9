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
  gather_facts: "{{ lookup('swarm.cluster.swarm_needs_facts') }}"
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  # A release needs only one manager.
  ignore_unreachable: "{{ cluster_variable_check.roles | default([]) == ['swarm_workloads'] }}"
  roles: [pipelining]
  tasks:
    - name: Check groups and variables
      swarm.cluster.swarm_inventory:
      vars:
        cluster_sets_labels: true
      run_once: true
      # A playbook that has run roles before this one has checked them, and the roles have set variables of their own since.
      when: not cluster_checked | default(false)

# The user's own plays may read the facts of any host, whereas a release stops at the first manager that works.
- name: Find a manager if the tags select no work on hosts
  hosts: "{{ lookup('swarm.cluster.swarm_site', 'searched_hosts') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  serial: "{{ 1 if 'workloads' in ansible_run_tags else 0 }}"
  roles: [pipelining]
  tasks:
    # Without a tag of its own, this runs if the user has selected a tag of the import of site.yml.
    - name: Skip the search if the whole playbook runs
      ansible.builtin.meta: end_play

    - name: Search for a working manager
      # A release needs this even with --skip-tags always, which skips a task that has both tags.
      tags: &release_tags ["{{ 'workloads' if 'always' in ansible_skip_tags else 'always' }}"]
      ansible.builtin.import_tasks: tasks/search.yml
      vars:
        cluster_searches: "{{ lookup('swarm.cluster.swarm_site', 'selects_no_hosts') }}"

# Ansible prints each play that it has loaded, even if the tags select none of its tasks.
- name: Converge the hosts
  ansible.builtin.import_playbook: >-
    {{ '_hosts.yml' if lookup('swarm.cluster.swarm_site', 'may_select_hosts') else '_install.yml' }}

# Last, so that new workers and proxy hosts take part. restore.yml and scale.yml must not wait for services.
- name: Converge the workloads
  tags: [workloads]
  hosts: "{{ lookup('swarm.cluster.swarm_site', 'workload_hosts') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Converge the workloads
      ansible.builtin.import_role:
        name: swarm.cluster.swarm_workloads
        rolespec_validate: false  # it would evaluate variables of the user's own
      vars:
        cluster_is_release: "{{ lookup('swarm.cluster.swarm_site', 'skips_hosts') }}"
        # Other runs have set this as a fact, which takes precedence.
        swarm_manager_seed: "{{ lookup('swarm.cluster.swarm_site', 'found_manager') if cluster_is_release else none }}"
        # Each report of progress costs a module run, and most rollouts end before the first.
        cluster_progress_interval: "{{ 30 if cluster_is_release else omit }}"

- name: Summarize the run
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  roles: [pipelining]
  tasks:
    - name: Get the swarm's final state
      tags: [membership]
      swarm.cluster.swarm_info:
        count_services: true
      delegate_to: "{{ item }}"
      loop: "{{ lookup('swarm.cluster.swarm_site', 'final_managers') }}"
      loop_control:
        break_when:
          - cluster_final_state.nodes | default([]) | length > 0
      run_once: true
      ignore_unreachable: true
      ignore_errors: true  # or run_once ends the play if a manager is unreachable
      failed_when: false
      register: cluster_final_state

    - name: Select a manager for later plays
      # No tags may skip this, because Ansible would skip those plays and exit with 0.
      tags: ["{{ ansible_run_tags | difference(ansible_skip_tags) if 'always' in ansible_skip_tags else 'always' }}"]
      ansible.builtin.import_tasks: tasks/working_manager.yml

    - name: Show the result
      tags: *release_tags
      ansible.builtin.debug:
        msg: "{{ lookup('swarm.cluster.swarm_site', 'summary') }}"
      run_once: true
      failed_when: lookup('swarm.cluster.swarm_site', 'has_release_failed')
      when: lookup('swarm.cluster.swarm_site', 'summary') | length > 0
