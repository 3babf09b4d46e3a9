---
# For site.yml, after inspect.yml and swarm_manager's nodes.yml: compares the host with the desired state at the top
# of the roles' vars/main.yml, in one call. A host without a difference skips the roles.
- name: Compare the host with the inventory
  swarm.cluster.swarm_drift_info:
    known: "{{ swarm_engine_due | combine(swarm_agent_due) | dict2items | selectattr('value') | map(attribute='key') }}"
    commands: "{{ swarm_engine_required }}"
    units: "{{ swarm_engine_units + swarm_agent_units }}"
    files: "{{ swarm_engine_files + swarm_agent_files + swarm_agent_socket_files }}"
    engine_settings: "{{ swarm_engine_wanted }}"
    engine_certificates: "{{ swarm_engine_certificates }}"
    environment_line: "{{ swarm_agent_environment_line }}"
    environment_line_present: "{{ swarm_agent_sets_environment }}"
    source: "{{ swarm_agent_found }}"
    python: "{{ swarm_agent_python }}"
    directory: "{{ swarm_agent_directory }}"
    own_files: "{{ swarm_agent_own_files }}"
    has_extras: "{{ swarm_engine_check_repository or swarm_agent_extras.values() is any }}"
    opens_ports: "{{ swarm_agent_open_ports | bool }}"
    # Without files, the proxy counts as different.
    proxy_files: "{{ swarm_agent_proxy_files if swarm_agent_is_proxy and swarm_agent_proxy_due.values() is not any else [] }}"
    node:
      record: "{{ (swarm_manager_nodes | from_json)[ansible_facts.cluster_host.swarm.node_id] | default({}) }}"
      role: "{{ 'manager' if lookup('swarm.cluster.swarm_group', 'managers') in group_names else 'worker' }}"
      availability: "{{ swarm_node_availability | default(omit) }}"
      labels: "{{ swarm_node_labels | default(omit) }}"
      keep_labels: "{{ swarm_manager_kept_labels }}"
  register: swarm_agent_drift
  when:
    - ansible_facts.cluster_host.swarm.state == 'active'
    - ansible_facts.cluster_host.engine.answers
    # Ansible's private_role_vars hides the other role's variables.
    - swarm_engine_required is defined
