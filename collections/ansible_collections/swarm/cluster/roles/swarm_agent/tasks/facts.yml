---
- name: Check that the host can run the agent
  swarm.cluster.swarm_host_info:
    checks: "{{ ['engine', 'agent'] + (['proxy'] if swarm_agent_is_proxy else []) }}"
    commands: >-
      {{ swarm_engine_required | default([]) + ['wireguard-go'] + (['sshd'] if swarm_agent_ssh_account else [])
         + (['unshare'] if swarm_agent_volumes | bool or swarm_agent_copies_images else []) }}
    agent_python: "{{ swarm_agent_python }}"
    engine_socket: "{{ swarm_engine_socket | default('', true) or omit }}"
    tcp_ports: >-
      {{ swarm_agent_used_ports | selectattr('protocol', 'eq', 'tcp') | map(attribute='number') | map('int') | select }}
    udp_ports: "{{ swarm_agent_used_ports | selectattr('protocol', 'eq', 'udp') | map(attribute='number') | map('int') }}"
    metrics_addr: "{{ swarm_agent_metrics_addr }}"
    engine_settings: "{{ swarm_engine_settings | default(omit) }}"
    # With a lock file and wheels of one's own, the package index does not matter.
    any_architecture: "{{ swarm_agent_source != '' and swarm_agent_wheels != '' }}"
    max_clock_skew: "{{ swarm_engine_max_clock_skew | default(omit) }}"
    min_free_mb: "{{ swarm_agent_min_free_mb }}"
    guest: "{{ swarm_engine_guest | default(false) | bool }}"
    pending: >-
      {{ (['package_files'] if swarm_engine_packages_dir | default('', true) else [])
         + (['engine_upgrade'] if swarm_agent_awaits_engine else []) }}
  vars:
    swarm_agent_copies_images: >-
      {{ swarm_keep_images | default(false) | bool and lookup('swarm.cluster.swarm_group', 'managers') in group_names }}
    swarm_agent_awaits_engine: "{{ swarm_engine_upgrade | default(false) | bool and not swarm_agent_engine_is_final | default(false) }}"
