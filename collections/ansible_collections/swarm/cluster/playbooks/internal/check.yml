---
# Ansible exits with 0 if a play matches no host. This one then still runs, on localhost, and fails.
# If the inventory is empty, --limit excludes localhost too, so the pattern itself fails.
- name: Check the run
  # The first play cannot read the groups' names from the inventory. Its task connects to no host, but is
  # reported for the first one, so likely managers come first.
  hosts: >-
    {{ q('swarm.cluster.swarm_group', 'managers', errors='ignore') | select('in', groups) | list
       + groups | select('search', 'managers$') | list + ['all', 'localhost']
       if groups['all'] or ansible_limit is not defined
       else undef('the inventory has no host: check --inventory') }}
  gather_facts: false
  strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
  tasks:
    # This also reads the user's playbooks, to find the variables beside them that Ansible withholds from imported plays.
    # It derives the implied settings too, such as swarm_agent_volumes from cluster_move_data.
    - name: Check the options
      swarm.cluster.swarm_inventory:
        playbook: "{{ cluster_checked_playbook }}"
        begins_site: "{{ cluster_begins_site | default(false) }}"
      # This is "always", but it also survives --skip-tags always.
      tags: ["{{ ansible_run_tags | difference(ansible_skip_tags) if 'always' in ansible_skip_tags else 'always' }}"]
      run_once: true
      register: cluster_variable_check
