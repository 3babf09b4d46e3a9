---
# Upgrades the agent to the version of this collection, and the engine to the newest packages, on one host after the other, each without
# its tasks. Hosts that have both already are left unchanged; -e cluster_engine=false leaves all engines unchanged. If a new version of the
# agent does not work, the host goes back to the one before, and the run ends there.
# A host that then cannot run a container on an overlay network stays drained, and ends the run, too.
- name: Check the inventory
  hosts: managers:workers
  gather_facts: false
  tasks:
    - name: Check the options
      swarm.cluster.swarm_inventory:
        playbook: upgrade
      run_once: true

    - name: Check groups and variables
      swarm.cluster.swarm_inventory:
      run_once: true

# All at once, because mirrors may be slow, or not answer.
- name: Look for new versions
  hosts: workers:managers
  gather_facts: false
  tasks:
    - name: Gather facts about the host
      swarm.cluster.swarm_host_info:
        engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
        max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"

    - name: Look for a new version of the agent
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: outdated.yml

    - name: Look for a new version of the engine
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_engine
        tasks_from: outdated.yml
      when: cluster_engine | default(true) | bool

- name: Upgrade one host after the other
  hosts: workers:managers
  gather_facts: false
  serial: 1
  vars:
    cluster_leaves: true
    cluster_node: >-
      {{ swarm_manager_swarm.nodes | selectattr('ID', 'equalto', ansible_facts.cluster_host.swarm.node_id) | first | default({}) }}
    cluster_outdated: >-
      {{ swarm_agent_outdated or swarm_engine_outdated | default(false)
         or 'swarm-agent.before-maintenance' in cluster_node.Spec.Labels | default({}, true) }}
  tasks:
    - name: Find the host in its swarm
      ansible.builtin.include_tasks: tasks/find.yml

    - name: Refuse an unfit host before it is changed
      ansible.builtin.include_role:
        name: swarm.cluster.swarm_agent
        tasks_from: check.yml
      when: cluster_outdated

    - name: Empty the host
      ansible.builtin.include_tasks: tasks/empty.yml
      when: cluster_outdated

    - name: Upgrade the host
      when: cluster_outdated
      block:
        - name: Upgrade the engine
          ansible.builtin.include_role:
            name: swarm.cluster.swarm_engine
          vars:
            swarm_engine_upgrade: true
          when: swarm_engine_outdated | default(false)

        - name: Upgrade the agent
          ansible.builtin.include_role:
            name: swarm.cluster.swarm_agent
      rescue:
        - name: Store the failure, to fill the host again first if it still works
          ansible.builtin.set_fact:
            cluster_upgrade_failed: true

    # Also after a failed upgrade: the former agent may now run on a newer engine.
    - name: Put the host back into service if it works
      block:
        - name: Wait for the host
          ansible.builtin.include_tasks: tasks/wait.yml
          when: cluster_outdated

        - name: Gather facts about the upgraded host
          swarm.cluster.swarm_host_info:
            engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
            max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"
          when: cluster_outdated

        - name: Run the smoke test
          ansible.builtin.import_tasks: tasks/smoke_test.yml

        - name: Fill the host again
          ansible.builtin.include_tasks: tasks/refill.yml
          when: cluster_outdated
      always:
        - name: End here if the upgrade has failed
          ansible.builtin.fail:
            msg: "{{ inventory_hostname }} was not upgraded. The reason is above"
          when: cluster_upgrade_failed is defined
