---
# What the role does to a host once the program is installed. site.yml runs the same steps in check mode for its plan.
swarm_agent_steps:
  - swarm_files:
      files: "{{ swarm_agent_files }}"
  # Agents restart one at a time, and one that loses its engine for long loses its tasks. So both paths must work.
  - swarm_files:
      files:
        - {path: "{{ swarm_agent_engine }}", state: link, target: "{{ ansible_facts.cluster_host.engine.socket }}"}
    when: "{{ swarm_agent_due.socket_move and (ansible_facts.cluster_host.engine.answers or ansible_check_mode) }}"
  - swarm_unit:
      units: "{{ swarm_agent_units }}"
      state: started
      enabled: true
      program: "{{ swarm_agent_directory }}"
      files: "{{ swarm_agent_own_files }}"
    when: "{{ swarm_agent_starts | default(false) }}"
swarm_agent_files:
  - path: /etc/swarm-agent/agent.toml
    content: "{{ swarm_agent_toml }}"
    mode: "0600"
  # Stops a later run that cannot find the files beside the user's playbook.
  - path: /etc/swarm-agent/playbook-settings
    state: "{{ 'file' if swarm_agent_playbook_settings else 'absent' }}"
    content: |
      {{ swarm_agent_playbook_settings | join(' ') }}
  # Without the operator's CA, only identities can connect.
  - path: /etc/swarm-agent/api
    state: >-
      {{ 'absent' if swarm_agent_api_addr and not swarm_agent_api_certificates
                     and not swarm_agent_installed.keep_api_certificates | default(false) else 'not_empty' }}
  - path: /etc/systemd/system/swarm-agent.service
    content: >-
      {%- set text = swarm_agent_unmarked['swarm-agent.service'] -%}
      {{ text | replace('SWARM_AGENT_UNIT=', 'SWARM_AGENT_UNIT=' ~ text | ansible.builtin.hash('sha256')) }}
  - path: /etc/systemd/system/swarm-agent-net.service
    content: >-
      {%- set text = swarm_agent_unmarked['swarm-agent-net.service'] -%}
      {{ text | replace('SWARM_AGENT_UNIT=', 'SWARM_AGENT_UNIT=' ~ text | ansible.builtin.hash('sha256')) }}
  - path: /etc/systemd/system/swarm-agent-wireguard.service
    state: "{{ 'file' if swarm_agent_wireguard_go else 'absent' }}"
    content: "{{ lookup('swarm.cluster.swarm_template', 'swarm-agent-wireguard.service.j2') if swarm_agent_wireguard_go else '' }}"
  - path: /etc/systemd/system/swarm-agent-shutdown.service
    content: "{{ lookup('swarm.cluster.swarm_template', 'swarm-agent-shutdown.service.j2') }}"
  # With the systemd cgroup driver, each container is a unit. Units stop in the reverse of this order.
  - path: /etc/systemd/system/docker-.scope.d/swarm-agent.conf
    content: |
      # Written by the role swarm.cluster.swarm_agent. At a shutdown, the agent stops its tasks first.
      [Unit]
      Before=swarm-agent.service
  # needrestart exempts the engine, too. Otherwise a library upgrade may restart all managers at once.
  - path: /etc/needrestart/conf.d/swarm-agent.conf
    content: |
      # Written by the role swarm.cluster.swarm_agent.
      $nrconf{override_rc}{qr(^swarm-agent)} = 0;
  - path: /usr/local/bin/swarmctl
    state: link
    target: "{{ swarm_agent_directory }}/current/bin/swarmctl"
    marker: "{{ swarm_agent_directory }}/"
  # A docker context is a file whose name is a digest of the context's name. The second one is for use while the agent is down.
  - path: "/root/.docker/contexts/meta/{{ 'swarm' | ansible.builtin.hash('sha256') }}/meta.json"
    state: "{{ 'absent' if swarm_agent_socket == 'own' else 'file' }}"
    content: "{{ swarm_agent_context | format(**swarm_agent_contexts.swarm) }}"
    marker: "{{ swarm_agent_contexts.swarm.text }}"
  - path: "/root/.docker/contexts/meta/{{ 'engine' | ansible.builtin.hash('sha256') }}/meta.json"
    state: "{{ 'absent' if swarm_agent_socket == 'own' else 'file' }}"
    content: "{{ swarm_agent_context | format(**swarm_agent_contexts.engine) }}"
    marker: "{{ swarm_agent_contexts.engine.text }}"
  # Where docker.socket listens, and the link at its usual path after a reboot.
  - path: /etc/systemd/system/docker.socket.d/swarm-agent.conf
    state: "{{ 'file' if swarm_agent_socket == 'replace' else 'absent' }}"
    content: "{{ lookup('swarm.cluster.swarm_template', 'docker.socket.conf.j2') if swarm_agent_socket == 'replace' else '' }}"
  - path: /etc/tmpfiles.d/swarm-agent.conf
    state: "{{ 'file' if swarm_agent_socket == 'replace' else 'absent' }}"
    content: "{{ lookup('swarm.cluster.swarm_template', 'tmpfiles.conf.j2') if swarm_agent_socket == 'replace' else '' }}"
  - path: /etc/environment
    state: "{{ 'line' if swarm_agent_socket == 'context' else 'no_line' }}"
    content: "{{ swarm_agent_environment_line }}"
# Applied after the agent's restart. With replace, a link to the agent's socket at the engine's usual path. Otherwise,
# nothing is left at the path that replace moves the engine's socket to.
swarm_agent_socket_files: >-
  {{ [swarm_agent_socket_link] if swarm_agent_socket == 'replace'
     else [{'path': '/run/docker-engine.sock', 'state': 'absent'}] if ansible_facts.cluster_host.engine.aside else [] }}
swarm_agent_socket_link: {path: /run/docker.sock, state: link, target: "{{ swarm_agent_api }}"}
swarm_agent_units: "{{ (['swarm-agent-wireguard.service'] if swarm_agent_has_tunnel else []) + swarm_agent_own_units }}"
swarm_agent_own_units: [swarm-agent-net.service, swarm-agent.service]
swarm_agent_environment_line: DOCKER_HOST=unix://{{ swarm_agent_api }}
# The other work, which the host's facts show. It does not depend on this run's changes, so an interrupted run is continued.
swarm_agent_due:
  python_package: "{{ ansible_facts.cluster_host.agent_python.package != '' }}"
  socket_move: "{{ swarm_agent_engine != ansible_facts.cluster_host.engine.socket }}"
  unfinished_upgrade: "{{ ansible_facts.cluster_host.unfinished_upgrade }}"
# The task files of optional features, and whether this host needs them. They also run on unchanged hosts.
swarm_agent_extras:
  api_certificates: "{{ swarm_agent_api_addr != '' and swarm_agent_api_certificates != '' }}"
  ssh_account: "{{ swarm_agent_ssh_account != '' or ansible_facts.cluster_host.ssh_accounts | length > 0 }}"
  wireguard: "{{ swarm_agent_wireguard_go and 'wireguard-go' in ansible_facts.cluster_host.missing }}"
  volumes: "{{ swarm_agent_volumes | bool }}"
  selinux: "{{ swarm_agent_selinux }}"
# The conditions of the tasks that refuse the host or the run. site.yml runs those tasks only if one holds.
swarm_agent_objections:
  pool: >-
    {{ swarm_agent_has_pool
       and (not swarm_agent_volumes | bool or (swarm_agent_volume_pool_device and swarm_agent_volume_pool_size) is truthy) }}
  api_certificates: "{{ swarm_agent_extras.api_certificates and swarm_agent_api_paths | reject('ansible.builtin.exists') | length > 0 }}"
  socket: >-
    {{ swarm_agent_socket == 'replace' and ansible_facts.cluster_host.engine.answers
       and (not ansible_facts.cluster_host.engine.socket_unit or swarm_engine_socket | default('', true) != '') }}
  pin: "{{ 0 < swarm_agent_feature_level | int < 15 }}"
  metadata: >-
    {{ ansible_facts.cluster_host.metadata.cloud | default('') != '' and swarm_agent_closes_metadata
       and swarm_agent_metadata_list is none }}
  firewall: >-
    {{ 'is_firewalld_strict' in swarm_agent_obstacles or (swarm_agent_obey_firewall | bool and swarm_agent_obstacles | length > 0) }}
  bypass: >-
    {{ swarm_agent_firewall.active | default([]) | length > 0 and swarm_agent_obey_firewall | bool
       and (swarm_agent_firewall.is_bypassed or swarm_agent_takes_over) }}
# What tasks/proxy.yml maintains on a proxy host, and its other work.
swarm_agent_proxy_steps:
  - swarm_files: {files: "{{ swarm_agent_proxy_files }}"}
  - swarm_unit: {units: [swarm-agent-proxy.service], state: started}
swarm_agent_proxy_files:
  - path: /etc/systemd/system/swarm-agent-proxy.service
    content: "{{ lookup('ansible.builtin.file', 'swarm-agent-proxy.service', rstrip=false) }}"
  - path: /etc/sysusers.d/swarm-agent-proxy.conf
    content: |
      # Written by the role swarm.cluster.swarm_agent.
      u swarm-agent-proxy - "swarm-agent's reverse proxy"
  - path: /etc/tmpfiles.d/swarm-agent-proxy.conf
    content: |
      # Written by the role swarm.cluster.swarm_agent. The agent writes, and HAProxy can only read.
      d /run/swarm-agent-proxy 2750 root swarm-agent-proxy
      d /run/swarm-agent-proxy/sockets 0700 swarm-agent-proxy swarm-agent-proxy
      d /run/swarm-agent-proxy/certificates 2750 root swarm-agent-proxy
swarm_agent_proxy_due:
  package: "{{ not ansible_facts.cluster_host.proxy.present }}"
  selinux: "{{ swarm_agent_selinux }}"

# The values from which that state is derived.
swarm_agent_directory: /opt/swarm-agent
swarm_agent_api: /run/swarm-agent/docker.sock
swarm_agent_ssh_keys: /run/swarm-agent/ssh/authorized_keys
swarm_agent_checkout: "{{ role_path ~ '/../../../../../..' }}"
swarm_agent_shipped: "{{ role_path ~ '/files/dist' }}"
swarm_agent_found: >-
  {{ swarm_agent_source if swarm_agent_source != ''
     else (swarm_agent_shipped if (swarm_agent_shipped is ansible.builtin.directory)
           else swarm_agent_checkout | ansible.builtin.realpath) }}
# Hosts that get their system packages from the controller are offline.
swarm_agent_used_index: >-
  {{ 'none' if swarm_agent_index == 'auto' and swarm_engine_packages_dir | default('') else swarm_agent_index }}
# The engine's own socket, once the role is done.
swarm_agent_engine: >-
  {{ swarm_engine_socket | default('', true)
     or ('/run/docker-engine.sock' if swarm_agent_socket == 'replace' else '/var/run/docker.sock') }}
# An absolute path. A relative one begins where ansible-playbook was started.
swarm_agent_api_files: "{{ swarm_agent_api_certificates | ansible.builtin.expanduser | ansible.builtin.realpath }}"
swarm_agent_api_paths: "{{ ['ca.pem', 'server-cert.pem', 'server-key.pem'] | map('regex_replace', '^', swarm_agent_api_files ~ '/') }}"
swarm_agent_keys:
  socket: "{{ swarm_agent_api }}"
  engine_socket: "{{ swarm_agent_engine }}"
  api_addr: "{{ swarm_agent_api_addr }}"
  join_port: "{{ swarm_agent_join_port | int }}"
  rpc_port: "{{ swarm_agent_rpc_port | int }}"
  raft_port: "{{ swarm_agent_raft_port | int }}"
  wireguard_port: "{{ swarm_agent_wireguard_port | int }}"
  timing: "{{ swarm_agent_timing }}"
  forward_ipv6: "{{ swarm_agent_forward_ipv6 | bool }}"
  metrics_addr: "{{ ansible_facts.cluster_host.metrics.address }}"
  log_level: "{{ swarm_agent_log_level }}"
  log_format: "{{ swarm_agent_log_format }}"
# Every port that the agent listens on. Preflight checks, the probe, the firewall rules and docs/reference/ports.md
# are derived from this list.
#   from, to      nodes or managers; a port without them is not used between hosts, and names its clients
#   data_path     it is reached at the data path address
#   optional_for  the feature that needs it; a blocked port then causes only a warning
#   only_with     the boolean variable without which a host does not use it
swarm_agent_ports:
  - variable: swarm_agent_join_port
    default: 2377
    number: "{{ swarm_agent_join_port }}"
    protocol: tcp
    from: nodes
    to: managers
    purpose: Joining the swarm
  - variable: swarm_agent_rpc_port
    default: 2378
    number: "{{ swarm_agent_rpc_port }}"
    protocol: tcp
    from: nodes
    to: managers
    purpose: Sessions of nodes, and calls between managers
  - variable: swarm_agent_raft_port
    default: 7946
    number: "{{ swarm_agent_raft_port }}"
    protocol: tcp
    from: managers
    to: managers
    purpose: Raft
  - variable: swarm_data_path_port
    default: 4789
    number: "{{ swarm_data_path_port | default(4789) }}"
    protocol: udp
    from: nodes
    to: nodes
    data_path: true
    purpose: Unencrypted overlay networks and routing mesh (VXLAN)
  - variable: swarm_agent_wireguard_port
    default: 7947
    number: "{{ swarm_agent_wireguard_port }}"
    protocol: udp
    from: nodes
    to: nodes
    data_path: true
    purpose: The encrypted tunnels that carry overlay networks and the routing mesh (WireGuard)
  - variable: swarm_agent_volume_port
    default: 7948
    number: "{{ swarm_agent_volume_port }}"
    protocol: tcp
    from: nodes
    to: nodes
    data_path: true
    optional_for: volume moves and replication
    only_with: swarm_agent_volumes
    purpose: Volume moves and replication
  - variable: swarm_agent_api_addr
    default: 2376
    number: "{{ swarm_agent_api_addr.split(':') | last or 0 }}"
    protocol: tcp
    clients: Docker clients with a certificate
    purpose: The Docker API over TLS. It is off until the variable is set, usually to this port
  - variable: swarm_agent_metrics_addr
    default: 9323
    number: 0  # checked with its address, because it may share the port with another listener
    protocol: tcp
    clients: Prometheus and health checks
    purpose: Metrics and health endpoints, on 127.0.0.1 unless the variable names another address
swarm_agent_used_ports: >-
  {{ swarm_agent_ports if swarm_agent_volumes | bool
     else swarm_agent_ports | rejectattr('only_with', 'defined') }}
# Outside the state directory, which reset.yml deletes.
swarm_agent_pool_path: /var/lib/swarm-volumes
swarm_agent_has_pool: "{{ (swarm_agent_volume_pool_device or swarm_agent_volume_pool_size) is truthy }}"
swarm_agent_toml: "{{ lookup('swarm.cluster.swarm_template', 'agent.toml.j2') }}"
# The defaults that the swarm's declarations need. The playbooks derive them from the managers' variables.
swarm_agent_implied: >-
  {{ cluster_variable_check.implied | default({})
     or swarm_backup_targets | default(none) | swarm.cluster.swarm_implied(swarm_identities | default(none)) }}
swarm_agent_playbook_settings: >-
  {{ cluster_variable_check.from_playbook | default([])
     or (ansible_facts.cluster_host.playbook_settings | default([]) if swarm_keep_settings | default(false) | bool else []) }}
# Whether the inventory states an address, not an interface.
swarm_agent_fixed_address: >-
  {{ swarm_agent_stated_addresses | map('string') | select('match', '([0-9]+[.]){3}[0-9]+') | list | length > 0
     or (swarm_agent_installed is defined and swarm_agent_installed.fixed_address) }}
swarm_agent_stated_addresses:
  - "{{ swarm_advertise_addr | default('') }}"
  - "{{ swarm_data_path_addr | default('') }}"
  # hostvars lack the one that readdress.yml passes.
  - "{{ hostvars[inventory_hostname].swarm_agent_advertise_addr | default('') }}"
# The collection's playbooks have compared the variable with the swarm's stored choice.
swarm_agent_needs_wireguard: >-
  {{ cluster_encryption.is_required | default(swarm_encrypt_networks | default(none) is none or swarm_encrypt_networks | bool) }}
# Whether wireguard-go does what the kernel cannot.
swarm_agent_wireguard_go: "{{ ansible_facts.cluster_host.kernel.wireguard is false }}"
# Without its program the unit stays inactive, and every run would start it again.
swarm_agent_has_tunnel: "{{ swarm_agent_wireguard_go and swarm_agent_wireguard_package | default({}) is not failed }}"
swarm_agent_selinux: "{{ ansible_facts.cluster_host.selinux and swarm_agent_selinux_policy | bool }}"
# The reverse proxy has a module of its own.
swarm_agent_policy_file: "{{ swarm_agent_directory }}/{{ swarm_agent_module | default('swarm_agent') }}.cil"
swarm_agent_policy: "{{ lookup('ansible.builtin.file', swarm_agent_policy_file | basename, rstrip=false) }}"
# Whether the inventory turns live-restore off. In an INI inventory, JSON that contains false stays a string.
swarm_agent_without_live_restore: >-
  {%- set stated = swarm_engine_settings | default({}, true) -%}
  {{ (stated | from_yaml if stated is string else stated)['live-restore'] | default(true) is false }}
# Whether the host is about to serve the ports of a Docker Swarm.
swarm_agent_takes_over: >-
  {{ cluster_playbook | default('') == 'migrate' and ansible_facts.cluster_host.engine.swarm | default('') == 'active' }}
# The inventory may define it for the managers alone. A variable without a value is no answer.
swarm_agent_metadata_list: >-
  {{ swarm_metadata_services
     | default(hostvars[q('swarm.cluster.swarm_hosts', 'managers') | first | default(inventory_hostname)].swarm_metadata_services)
     | default(none) }}
swarm_agent_closes_metadata: >-
  {{ ansible_facts.cluster_host.metadata.is_open or swarm_agent_takes_over or cluster_playbook | default('') == 'restore' }}
swarm_agent_firewall: "{{ ansible_facts.cluster_host.firewall | default({}) }}"
swarm_agent_obstacles: >-
  {{ ['is_firewalld_strict', 'kernel_advice', 'is_firewalld_unloaded', 'is_ufw_unloaded']
     | select('in', swarm_agent_firewall | dict2items | selectattr('value') | map(attribute='key') | list) }}
swarm_agent_is_running: "{{ ansible_facts.cluster_host.units.values() | map(attribute='process') is any }}"
swarm_agent_is_proxy: "{{ lookup('swarm.cluster.swarm_group', 'proxies') in group_names }}"
# Each unit file passes a digest of itself to the process that it starts. These are the texts without it.
swarm_agent_unmarked:
  swarm-agent-net.service: "{{ lookup('swarm.cluster.swarm_template', 'swarm-agent-net.service.j2') }}"
  swarm-agent.service: "{{ lookup('swarm.cluster.swarm_template', 'swarm-agent.service.j2') }}"
# What belongs to a version and is put back with it.
swarm_agent_own_files:
  - /etc/swarm-agent/agent.toml
  - /etc/systemd/system/swarm-agent.service
  - /etc/systemd/system/swarm-agent-net.service
# Units whose process does not run with the program, unit file and configuration that are there now, whoever changed them. So a run that
# was interrupted between writing and restarting is continued.
swarm_agent_stale: >-
  {{ ansible_facts.cluster_host.units
     | swarm.cluster.swarm_outdated_units(swarm_agent_program.wanted, swarm_agent_files, swarm_agent_written.paths) }}
swarm_agent_context: >
  {"Name": "%(name)s", "Metadata": {"Description": "%(text)s"},
  "Endpoints": {"docker": {"Host": "unix://%(path)s", "SkipTLSVerify": false}}}
swarm_agent_contexts:
  swarm:
    name: swarm
    text: the swarm that this host is a member of
    path: "{{ swarm_agent_api }}"
  engine:
    name: engine
    text: this host's own Docker Engine
    path: "{{ swarm_agent_engine }}"
