---
# Labels that the inventory does not replace. Without the first three, tasks that wait for a node would start on
# empty volumes elsewhere.
swarm_manager_kept_labels:
  - swarm-agent.before-maintenance
  - swarm-agent.maintenance
  - swarm-agent.docker-node-id
  - swarm-agent.proxy  # follows the group swarm_proxies
swarm_manager_groups:
  managers: "{{ q('swarm.cluster.swarm_hosts', 'managers') }}"
  absent: "{{ q('swarm.cluster.swarm_hosts', 'managers', state='absent') }}"
  workers: "{{ q('swarm.cluster.swarm_hosts', 'workers') }}"
# The hosts that tasks/ask.yml tries, and what they have returned.
swarm_manager_candidates: "{{ hostvars | swarm.cluster.swarm_possible_managers(swarm_manager_groups) }}"
swarm_manager_responses: "{{ swarm_manager_asked | swarm.cluster.swarm_responses }}"
# Whether this host declares the swarm's settings.
swarm_manager_declares: "{{ swarm_manager_seed != '' and inventory_hostname == ansible_play_hosts | first }}"
