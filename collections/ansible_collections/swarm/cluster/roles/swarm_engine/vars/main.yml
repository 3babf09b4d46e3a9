---
# What differs between distributions (plugins/module_utils/_platforms.py).
swarm_engine_platform: "{{ ansible_facts.cluster_host.platform }}"

# Commands that the agent calls or the engine needs.
swarm_engine_required: [conntrack, docker, dockerd, ip, iptables, modprobe, nft]
swarm_engine_missing: "{{ ansible_facts.cluster_host.missing | select('in', swarm_engine_required) }}"
swarm_engine_commands: >-
  {{ swarm_engine_platform.network
     | combine(swarm_engine_platform.docker_ce if swarm_engine_source.managed | default(false)
               else swarm_engine_platform.engine) }}

# What the engine's package does not require. It is installed with the engine only: other hosts may reach no mirror.
swarm_engine_lacking: >-
  {{ swarm_engine_platform.apparmor | combine(swarm_engine_platform.certificates) | dict2items
     | selectattr('key', 'in', ansible_facts.cluster_host.missing_recommends) | items2dict }}
swarm_engine_from_mirror: >-
  {{ 'dockerd' in ansible_facts.cluster_host.missing and not swarm_engine_packages_dir }}

swarm_engine_packages: "{{ swarm_engine_platform.engine_packages }}"

# Whether Docker's repository may have to be added, changed or removed.
swarm_engine_check_repository: >-
  {{ not swarm_engine_guest | bool
     and (swarm_engine_repository != 'auto' or swarm_engine_version != '' or swarm_engine_platform.has_repository
          or (not swarm_engine_platform.has_engine and 'dockerd' in ansible_facts.cluster_host.missing)) }}

# Containers must survive a restart of the engine. It does not start if daemon.json repeats one of its flags.
swarm_engine_live_restore_flag: "{{ 'live-restore' in ansible_facts.cluster_host.engine.flags | default([]) }}"
swarm_engine_own_settings: "{{ {} if swarm_engine_live_restore_flag else {'live-restore': true} }}"
# In an INI inventory, JSON that contains true or false stays a string.
swarm_engine_stated: >-
  {{ swarm_engine_own_settings
     | combine(swarm_engine_settings | from_yaml if swarm_engine_settings is string
               else swarm_engine_settings) }}
swarm_engine_wanted: "{{ {} if swarm_engine_guest | bool else swarm_engine_stated }}"
# What is put off for as long as the engine is left as it is.
swarm_engine_later: >-
  {{ swarm_engine_stated | dict2items | difference(ansible_facts.cluster_host.daemon_json.settings | dict2items) | items2dict }}
swarm_engine_certificates: >-
  {%- set files = [] -%}
  {%- for registry in swarm_engine_registries -%}
  {%- set _ = files.append({'name': registry.name, 'content': lookup('ansible.builtin.file', registry.ca, rstrip=false)}) -%}
  {%- endfor -%}
  {{ files or swarm_agent_installed.registry_certificates | default([]) }}

# The keys that the engine applies on a reload, if they are present. All other keys, and keys that were removed, need a restart.
swarm_engine_reloadable:
  - debug
  - insecure-registries
  - labels
  - live-restore
  - max-concurrent-downloads
  - max-concurrent-uploads
  - registry-mirrors
  - shutdown-timeout

# Records which settings the engine's process has applied. It does not survive a reboot.
swarm_engine_record: /run/swarm-agent/engine.json
swarm_engine_merged: >-
  {{ swarm_engine_written.merged | default(ansible_facts.cluster_host.daemon_json.settings)
     | combine(swarm_engine_wanted) }}
# null if no engine runs; its settings are null if they are unknown.
swarm_engine_taken_up: "{{ ansible_facts.cluster_host.engine.taken_up }}"
swarm_engine_differing: >-
  {{ swarm_engine_merged | dict2items
     | symmetric_difference((swarm_engine_taken_up or {}).settings | default({}, true) | dict2items)
     | map(attribute='key') | unique }}
swarm_engine_reload: >-
  {{ not swarm_engine_guest | bool and swarm_engine_taken_up is not none
     and (swarm_engine_taken_up.settings is none or not swarm_engine_taken_up.current or swarm_engine_differing | length > 0) }}
swarm_engine_major: "{{ (ansible_facts.cluster_host.engine.version | default('0')).split('.')[0] | int }}"
# From Engine 27 on, a reload blanks the addresses in the settings, and CLI 29 then cannot parse /info. Only a
# restart repairs that, which needs live-restore to keep the containers.
swarm_engine_repair: >-
  {{ swarm_engine_major >= 27 and swarm_engine_merged['live-restore'] | default(swarm_engine_live_restore_flag) is true
     and (ansible_facts.cluster_host.engine.pools_lost
          or swarm_engine_reload
             and (ansible_facts.cluster_host.engine.pools | length > 0
                  or swarm_engine_merged | select('match', '(dns|host-gateway-ips?)$') | length > 0)) }}
swarm_engine_restart: >-
  {{ not swarm_engine_guest | bool and swarm_engine_taken_up is not none
     and (swarm_engine_taken_up.settings is none
          or swarm_engine_repair
          or swarm_engine_differing | difference(swarm_engine_reloadable) | length > 0
          or swarm_engine_differing | difference(swarm_engine_merged.keys()) | length > 0) }}
# Whether an upgrade has replaced the program that runs. The package may or may not have restarted it.
swarm_engine_replaced: >-
  {{ swarm_engine_upgrade | bool and not swarm_engine_guest | bool and swarm_engine_taken_up is not none
     and (swarm_engine_installed is changed or ansible_facts.cluster_host.engine.unit.process.outdated) }}
# The settings with which the engine would restart on other storage. From Engine 29 on, a classic storage driver also
# turns the containerd store off.
swarm_engine_switching: >-
  {%- set engine = ansible_facts.cluster_host.engine -%}
  {%- set applied = (swarm_engine_taken_up or {}).settings | default(none) -%}
  {%- set before = ansible_facts.cluster_host.daemon_json.settings if applied is none else applied -%}
  {%- set after = swarm_engine_merged -%}
  {%- set removed = before.get('features', {}).get('containerd-snapshotter') is true and swarm_engine_major | int < 29 -%}
  {%- set store = after.get('features', {}).get('containerd-snapshotter', engine.containerd_store and not removed) -%}
  {{ {'features.containerd-snapshotter': swarm_engine_major | int >= 24 and store != engine.containerd_store,
      'storage-driver': after.get('storage-driver', '') not in ['', engine.driver],
      'data-root': after.get('data-root', '') != before.get('data-root', '')
                   and after.get('data-root', '/var/lib/docker') != engine.root
                   or applied is none and engine.root_pending,
      'userns-remap': after.get('userns-remap', '') != before.get('userns-remap', '')}
     | dict2items | selectattr('value') | map(attribute='key') }}
# With its nftables backend, the engine does not turn on IP forwarding, and does not start without it.
swarm_engine_forwarding: >-
  {{ [] if swarm_engine_merged['firewall-backend'] | default('') != 'nftables' or swarm_engine_merged['ip-forward'] | default(true) is false
     else ['ipv4/ip_forward'] + (['ipv6/conf/all/forwarding'] if swarm_engine_merged.ipv6 | default(false) else []) }}
# The address families in which packets are forwarded only for containers.
swarm_engine_dropping: >-
  {{ swarm_engine_forwarding | map('split', '/') | map('first')
     | select('in', {'auto': ansible_facts.cluster_host.unrouted | default([]),
                     'drop': ['ipv4', 'ipv6'], 'accept': []}[swarm_engine_forward_policy]) }}
# The agent loads this again when a firewall has removed the table. The engine's bridges can have any name.
swarm_engine_dropping_file:
  path: /etc/swarm-agent/forwarding.nft
  state: "{{ 'file' if swarm_engine_dropping else 'absent' }}"
  content: |
    table inet swarm_forwarding
    delete table inet swarm_forwarding
    table inet swarm_forwarding {
      # Written by the role swarm.cluster.swarm_engine; see swarm_engine_forward_policy.
      chain forward {
        type filter hook forward priority 0; policy accept;
        iifname "swarm0" accept
        oifname "swarm0" accept
        meta iifkind "bridge" accept
        meta oifkind "bridge" accept
    {% for family in swarm_engine_dropping %}
        meta nfproto {{ family }} counter drop
    {% endfor %}
      }
    }
swarm_engine_forwarding_file:
  path: /etc/systemd/system/docker.service.d/swarm-agent.conf
  state: "{{ 'file' if swarm_engine_forwarding else 'absent' }}"
  content: |
    # Written by the role swarm.cluster.swarm_engine.
    [Service]
    {% if swarm_engine_dropping %}
    ExecStartPre=-/bin/sh -c 'nft -f {{ swarm_engine_dropping_file.path }}'
    {% endif %}
    {% for setting in swarm_engine_forwarding %}
    ExecStartPre=/bin/sh -c 'echo 1 >/proc/sys/net/{{ setting }}'
    {% endfor %}
# Whether a firewall backend is set, or was set until now.
swarm_engine_has_backend: >-
  {{ not swarm_engine_guest | bool
     and ('firewall-backend' in swarm_engine_merged
          or 'firewall-backend' in ansible_facts.cluster_host.daemon_json.settings
          or 'firewall-backend' in swarm_engine_differing) }}
swarm_engine_store_is_elsewhere: >-
  {{ ansible_facts.cluster_host.engine.containerd_store | default(false)
     and swarm_engine_merged['data-root'] | default('/var/lib/docker') != '/var/lib/docker' }}
# Whether the role may change a fact that the agent's role reads or checks. A restart may affect a running agent.
swarm_engine_outdates_facts: >-
  {{ not ansible_facts.cluster_host.engine.answers or swarm_engine_missing | length > 0 or swarm_engine_upgrade | bool
     or ansible_facts.cluster_host.metrics.blocks_engine
     or (swarm_engine_restart and ansible_facts.cluster_host.units['swarm-agent.service'].there) }}
# The role's work and warnings that the facts show, for swarm_agent's drift.yml.
swarm_engine_due:
  the engine's applied settings: "{{ swarm_engine_reload or swarm_engine_restart }}"
  the engine's packages: "{{ swarm_engine_upgrade | bool or ansible_facts.cluster_host.missing_recommends | length > 0 }}"
  the engine's metrics port: "{{ ansible_facts.cluster_host.metrics.blocks_engine }}"
  the containerd store: "{{ swarm_engine_store_is_elsewhere }}"
  guest mode: "{{ swarm_engine_guest | bool }}"
