---
# Labels that the inventory does not replace. Without the first three, tasks that wait for a node would start on
# empty volumes elsewhere.
swarm_manager_kept_labels:
  - swarm-agent.before-maintenance
  - swarm-agent.maintenance
  - swarm-agent.docker-node-id
  - swarm-agent.proxy  # follows the group swarm_proxies
# The managers of this play whose agent reports no error.
swarm_manager_working: >-
  {{ q('swarm.cluster.swarm_hosts', 'managers') | select('in', ansible_play_hosts) | map('extract', hostvars)
     | selectattr('ansible_facts.cluster_host.swarm.manager') | rejectattr('ansible_facts.cluster_host.swarm.reason')
     | map(attribute='inventory_hostname') }}
# Whether settings.yml has anything to declare.
swarm_manager_has_settings: >-
  {{ swarm_notification_urls is defined or swarm_notification_heartbeat_url is defined or swarm_identities is defined
     or swarm_stack_policies is defined or swarm_acme_directory is defined or swarm_keep_images is defined
     or swarm_backup_targets is defined or swarm_trusted_fronts is defined or swarm_defaults is defined
     or swarm_trusted_fronts_proxy_protocol is defined }}
