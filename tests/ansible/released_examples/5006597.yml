---
# The README and module examples of release 5006597, verbatim.
- name: Run a web server
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.4
    replicas: 3
    publish: [{published: 80, target: 8080}]
  delegate_to: "{{ groups.managers[0] }}"

- name: Have a configuration file
  swarm.cluster.swarm_files:
    files:
      - path: /etc/swarm-agent/agent.toml
        content: |
          log_level = "info"

- name: Refuse hosts that cannot run the agent
  swarm.cluster.swarm_host_info:
    checks: [engine, agent]

- name: Look at the swarm
  swarm.cluster.swarm_info:
  register: swarm

- name: See that all nodes are there
  ansible.builtin.assert:
    that: swarm.nodes | rejectattr('Status.State', 'equalto', 'ready') | length == 0

- name: Check the inventory
  swarm.cluster.swarm_inventory:

- name: Begin a swarm
  swarm.cluster.swarm_member:
    advertise_addr: 10.0.0.11

- name: Join it
  swarm.cluster.swarm_member:
    remote_addrs: ["10.0.0.11:2377"]
    join_token: "{{ token }}"

- name: Leave it
  swarm.cluster.swarm_member:
    state: absent
    force: true

- name: Mark a node and make it take tasks
  swarm.cluster.swarm_node:
    node: node-3
    availability: active
    labels:
      disk: ssd

- name: Empty a node before maintenance
  swarm.cluster.swarm_node:
    node: node-3
    availability: drain

- name: Install the agent from a checkout
  swarm.cluster.swarm_program:
    source: /srv/swarm-agent

- name: Run three copies of a web server
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.4
    replicas: 3
    publish:
      - published: 80
        target: 8080
    update_config:
      order: start-first
      failure_action: rollback

- name: Change nothing but the number of copies
  swarm.cluster.swarm_service:
    name: web
    replicas: 5

- name: Remove it
  swarm.cluster.swarm_service:
    name: web
    state: absent

- name: Look at one service
  swarm.cluster.swarm_service_info:
    name: web
  register: web

- name: See that it runs
  ansible.builtin.assert:
    that: web.services[0].converged
    fail_msg: "{{ web.services[0].state_text }}"
