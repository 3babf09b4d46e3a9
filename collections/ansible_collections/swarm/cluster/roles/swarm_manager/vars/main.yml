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
     | swarm.cluster.swarm_working_managers }}
# Whether this host declares the swarm's settings.
swarm_manager_declares: "{{ swarm_manager_seed != '' and inventory_hostname == ansible_play_hosts | first }}"
