---
# What the role does to a host before any installation. site.yml runs the same steps in check mode for its plan.
swarm_engine_steps:
  - swarm_engine_settings:
      settings: "{{ swarm_engine_wanted }}"
      certificates: "{{ swarm_engine_certificates }}"
      purge: "{{ not swarm_engine_guest | bool }}"
  - swarm_files:
      files: "{{ swarm_engine_files }}"
  - swarm_unit:
      units: [docker.service]
      state: reloaded
      engine_record: "{{ swarm_engine_record }}"
      engine_before: "{{ ansible_facts.cluster_host.engine.taken_up }}"
      engine_reloadable: "{{ swarm_engine_plan.reloadable }}"
      engine_socket: "{{ ansible_facts.cluster_host.engine.socket if ansible_facts.cluster_host.engine.answers else omit }}"
    when: "{{ swarm_engine_due.reload }}"
  - swarm_unit:
      units: "{{ swarm_engine_units }}"
      state: started
      enabled: true
    when: "{{ not swarm_engine_starts_later and not swarm_engine_guest | bool }}"

# Commands that the agent calls or the engine needs.
swarm_engine_required: [conntrack, docker, dockerd, ip, iptables, modprobe, nft]

# Keys of /etc/docker/daemon.json.
swarm_engine_wanted: "{{ {} if swarm_engine_guest | bool else swarm_engine_stated }}"

# Certificate authorities of registries. swarm_keep_settings finds the installed ones.
swarm_engine_certificates: >-
  {{ swarm_engine_listed_certificates if swarm_engine_registries
     else swarm_agent_installed.registry_certificates | default([]) }}

# Files that the engine needs before it starts, as for the module swarm_files. Others go into swarm_agent_files.
swarm_engine_files:
  # These two exist only with the engine's nftables backend.
  # The rules come first: a drop-in without them marks a host that forwards for others. The agent loads them again
  # when a firewall has removed the table. The engine's bridges can have any name.
  - path: "{{ swarm_engine_forward_rules }}"
    state: "{{ swarm_engine_plan.dropping_state }}"
    apply: "{{ omit if 'nft' in ansible_facts.cluster_host.missing else swarm_engine_forward_command }}"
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
      {% for family in swarm_engine_plan.dropping %}
          meta nfproto {{ family }} counter drop
      {% endfor %}
        }
      }
  # With that backend, the engine does not turn on IP forwarding, and does not start without it.
  - path: /etc/systemd/system/docker.service.d/swarm-agent.conf
    state: "{{ swarm_engine_plan.forwarding_state }}"
    content: |
      # Written by the role swarm.cluster.swarm_engine.
      [Service]
      {% if swarm_engine_plan.dropping %}
      ExecStartPre=-/bin/sh -c 'nft -f {{ swarm_engine_forward_rules }}'
      {% endif %}
      {% for setting in swarm_engine_plan.forwarding %}
      ExecStartPre=/bin/sh -c 'echo 1 >/proc/sys/net/{{ setting }}'
      {% endfor %}

# Units that are started and enabled.
swarm_engine_units: "{{ [] if swarm_engine_guest | bool else ['docker.service'] }}"

# The other work, and the warnings, that the host's facts show.
swarm_engine_due:
  metrics_port: "{{ ansible_facts.cluster_host.metrics.blocks_engine }}"
  reload: "{{ swarm_engine_plan.reload }}"
  restart: "{{ swarm_engine_plan.restart }}"
  missing_commands: "{{ swarm_engine_missing | length > 0 }}"
  upgrade: "{{ swarm_engine_upgrade | bool }}"
  missing_recommends: "{{ ansible_facts.cluster_host.missing_recommends | length > 0 }}"
  guest: "{{ swarm_engine_guest | bool }}"

# The conditions of tasks/checks.yml, which runs only if one holds.
swarm_engine_objections:
  guest_without_engine: "{{ swarm_engine_guest | bool and not ansible_facts.cluster_host.engine.answers }}"
  no_installation: "{{ swarm_engine_due.missing_commands and not swarm_engine_install | bool }}"
  no_package_manager: "{{ swarm_engine_due.missing_commands and not swarm_engine_platform.package_manager }}"
  containerd_store: "{{ swarm_engine_plan.store_is_elsewhere }}"
  storage_switch: "{{ swarm_engine_plan.switching | length > 0 }}"

# Settings

# Containers must survive a restart of the engine. It does not start if daemon.json repeats one of its flags.
swarm_engine_own_settings: >-
  {{ {} if 'live-restore' in ansible_facts.cluster_host.engine.flags | default([]) else {'live-restore': true} }}
# In an INI inventory, JSON that contains true or false stays a string.
swarm_engine_stated: >-
  {{ swarm_engine_own_settings
     | combine(swarm_engine_settings | from_yaml if swarm_engine_settings is string
               else swarm_engine_settings) }}
# What is put off for as long as the engine is left as it is.
swarm_engine_later: >-
  {{ swarm_engine_stated | dict2items | difference(ansible_facts.cluster_host.daemon_json.settings | dict2items) | items2dict }}
# All of daemon.json, once the role has written it.
swarm_engine_merged: >-
  {{ ansible_facts.cluster_host.daemon_json['settings' if swarm_engine_guest | bool else 'reverted'] | combine(swarm_engine_wanted) }}
swarm_engine_listed_certificates: >-
  {{ dict(swarm_engine_registries | map(attribute='name')
          | zip(q('ansible.builtin.file', *swarm_engine_registries | map(attribute='ca'), rstrip=false)))
     | dict2items('name', 'content') }}

# The running engine

# Whether it needs a reload, a restart or IP forwarding. The rules are in plugins/filter/swarm_engine_plan.py.
swarm_engine_plan: >-
  {{ ansible_facts.cluster_host
     | swarm.cluster.swarm_engine_plan(swarm_engine_merged, swarm_engine_guest | bool, swarm_engine_forward_policy) }}
# Records which settings the engine's process has applied. It does not survive a reboot.
swarm_engine_record: /run/swarm-agent/engine.json
swarm_engine_forward_rules: /etc/swarm-agent/forwarding.nft
# Adding the table first lets its deletion succeed if it is absent.
swarm_engine_forward_command: >-
  {{ ['nft', '-f', swarm_engine_forward_rules] if swarm_engine_plan.dropping
     else ['nft', 'add table inet swarm_forwarding; delete table inet swarm_forwarding'] }}
swarm_engine_runs_old_program: "{{ ansible_facts.cluster_host.engine.unit.process.outdated | default(false) }}"
# Whether an upgrade has replaced the program that runs. The package may or may not have restarted it.
swarm_engine_replaced: >-
  {{ not swarm_engine_guest | bool and ansible_facts.cluster_host.engine.taken_up is not none
     and (swarm_engine_installed is changed or swarm_engine_runs_old_program) }}
# Whether tasks/install.yml has work that must precede the engine's start, or may stop the engine.
swarm_engine_starts_later: >-
  {{ swarm_engine_due.restart or swarm_engine_due.missing_commands or swarm_engine_due.upgrade or swarm_engine_due.metrics_port }}
# Whether the role may change a fact that the agent's role reads or checks. A restart may affect a running agent.
swarm_engine_outdates_facts: >-
  {{ not ansible_facts.cluster_host.engine.answers
     or swarm_engine_due.missing_commands or swarm_engine_due.upgrade or swarm_engine_due.metrics_port
     or swarm_engine_affects_agent }}
swarm_engine_affects_agent: >-
  {{ ansible_facts.cluster_host.units['swarm-agent.service'].there and swarm_engine_due.restart }}

# Packages

# What differs between distributions (plugins/module_utils/_platforms.py).
swarm_engine_platform: "{{ ansible_facts.cluster_host.platform }}"
swarm_engine_missing: "{{ ansible_facts.cluster_host.missing | select('in', swarm_engine_required) }}"
swarm_engine_is_absent: "{{ 'dockerd' in ansible_facts.cluster_host.missing }}"
swarm_engine_commands: >-
  {{ swarm_engine_platform.network
     | combine(swarm_engine_platform.docker_ce if swarm_engine_source.managed | default(false)
               else swarm_engine_platform.engine) }}
swarm_engine_packages: "{{ swarm_engine_platform.engine_packages }}"
# What the engine's package does not require. It is installed with the engine only: other hosts may reach no mirror.
swarm_engine_lacking: >-
  {{ swarm_engine_platform.apparmor | combine(swarm_engine_platform.certificates) | dict2items
     | selectattr('key', 'in', ansible_facts.cluster_host.missing_recommends) | items2dict }}
swarm_engine_from_mirror: "{{ swarm_engine_is_absent and not swarm_engine_packages_dir }}"
# Whether Docker's repository may have to be added, changed or removed.
swarm_engine_check_repository: >-
  {{ not swarm_engine_guest | bool
     and (swarm_engine_repository != 'auto' or swarm_engine_version != '' or swarm_engine_needs_repository) }}
# Whether the host has Docker's repository, or can get an engine only from there.
swarm_engine_needs_repository: >-
  {{ swarm_engine_platform.has_repository or (swarm_engine_is_absent and not swarm_engine_platform.has_engine) }}
