---
# Moves a running Docker Swarm here, or back, one cluster_step at a time. See docs/migrating.md.
- name: Check the run
  # As internal/check.yml, but the inventory may have no groups yet.
  hosts: all,localhost
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tasks:
    - name: Check the options
      swarm.cluster.swarm_inventory:
        playbook: migrate
      run_once: true

# Before the first step that needs the tunnels, and before the one that cannot be undone.
- name: Check that the swarm can encrypt
  hosts: >-
    {{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') if cluster_step | default('') in ['import', 'finish'] else '!all' }}
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  vars:
    cluster_playbook: migrate
  roles: [pipelining]
  tasks:
    - name: Check groups and variables
      ansible.builtin.import_tasks: tasks/check_inventory.yml
      vars:
        cluster_sets_labels: true

    - name: Keep the host's settings
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: keep_settings.yml
      when: swarm_keep_settings | default(false) | bool and swarm_agent_installed is not defined

    - name: Gather facts about the host
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

    - name: Check that the run has the variables of earlier runs
      swarm.cluster.swarm_inventory:
        stage: inspected
      run_once: true

    - name: Compare the swarm's encryption with the inventory
      ansible.builtin.import_tasks: tasks/plan_encryption.yml

    - name: Check all nodes, or store the opt-out
      ansible.builtin.import_tasks: tasks/check_encryption.yml
      vars:
        cluster_checks_all_nodes: "{{ cluster_step == 'import' }}"

# The step install has checked the ports that Docker Swarm had then.
- name: Check the ports that are about to move
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') if cluster_step | default('') == 'switch' else '!all' }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  ignore_unreachable: true
  vars:
    cluster_playbook: migrate
  roles: [pipelining]
  tasks:
    - name: Gather facts about the host
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

    - name: Check that no reachable port closes
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: firewall.yml

- name: Migrate from Docker Swarm
  # The first check has no inventory yet: --inventory root@MANAGER,
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers') if q('swarm.cluster.swarm_hosts', 'managers') else 'all' }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  any_errors_fatal: true
  vars:
    cluster_current_step: "{{ cluster_step | default('check') }}"
  roles: [pipelining]
  tasks:
    - name: Select a manager
      ansible.builtin.include_tasks: tasks/select_manager.yml
      vars:
        cluster_candidates: "{{ ansible_play_hosts }}"
      when: cluster_current_step != 'install'

    - name: Run the step {{ cluster_current_step }}
      swarm.cluster.swarm_takeover:
        step: "{{ cluster_current_step }}"
        groups: "{{ cluster_groups | default(omit) }}"
        accept: "{{ cluster_accept | default(omit) }}"
        overlap: "{{ cluster_overlap | default(omit) }}"
        stop_first: "{{ cluster_stop_first | default(omit) }}"
        drain: "{{ cluster_drain | default(omit) }}"
        timeout: "{{ cluster_timeout | default(omit) }}"
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        source: "{{ swarm_agent_source | default(omit) }}"
      delegate_to: "{{ cluster_manager | default('') or inventory_hostname }}"
      run_once: true
      register: cluster_migrated
      when: cluster_current_step != 'install'

    - name: Show the groups
      ansible.builtin.debug:
        msg: "{{ cluster_migrated.summary | join('\n') }}"
      run_once: true
      when: cluster_migrated.summary | default([]) | length > 0

    - name: Write files on the controller
      ansible.builtin.copy:
        content: "{{ item.content }}"
        dest: "{{ item.path | expanduser | realpath }}"
        force: "{{ item.replace }}"
        mode: "0644"
      loop:
        - path: "{{ cluster_inventory | default('hosts.yml') }}"
          content: "{{ cluster_migrated.report.Inventory | default({}) | to_nice_yaml(indent=2) }}"
          replace: false
          wanted: >-
            {{ cluster_current_step == 'check' and (cluster_inventory is defined or not q('swarm.cluster.swarm_hosts', 'managers')) }}
        - path: "{{ cluster_report | default('') }}"
          content: "{{ cluster_migrated.report | default({}) | to_nice_json }}"
          replace: true
          wanted: "{{ cluster_report is defined }}"
      loop_control:
        label: "{{ item.path }}"
      vars:
        ansible_become: false
        ansible_python_interpreter: "{{ ansible_playbook_python }}"
      delegate_to: localhost
      run_once: true
      when: item.wanted

- name: Choose the mode of the hosts
  hosts: "{{ lookup('swarm.cluster.swarm_group', 'managers', 'workers') if cluster_step | default('') == 'install' else '!all' }}"
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tasks:
    - name: Share the engines with Docker Swarm
      ansible.builtin.set_fact:
        swarm_engine_guest: true
        swarm_agent_socket: own

# In check mode, finish leaves the hosts in Docker Swarm, so site.yml would reject them.
- name: Install beside Docker Swarm, or end guest mode
  ansible.builtin.import_playbook: >-
    {{ 'site.yml' if cluster_step | default('') in (['install'] if ansible_check_mode else ['install', 'finish'])
       else 'internal/skip.yml' }}
  vars:
    cluster_checked: "{{ cluster_step | default('') == 'finish' }}"
    cluster_playbook: migrate
