---
# The README and module examples of release b37b323, verbatim.
- name: Run a web server
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.4
    replicas: 3
    publish: [{published_port: 80, target_port: 8080}]
  delegate_to: "{{ groups.managers[0] }}"

- name: Back up the swarm
  swarm.cluster.swarm_backup:
    path: /root/swarm.backup
    key_file: /root/swarm.key

- name: Store a configuration file that is on the host
  swarm.cluster.swarm_config:
    name: nginx
    data_src: /srv/nginx/nginx.conf

- name: Store text in which each task finds the name of its host
  swarm.cluster.swarm_config:
    name: motd
    data: This is {% raw %}{{ .Node.Hostname }}{% endraw %}
    template_driver: golang

- name: Find out which services use a config
  swarm.cluster.swarm_config_info:
    name: nginx
  register: found

- name: Show them
  ansible.builtin.debug:
    msg: "{{ found.configs[0].Versions | map(attribute='Services') | flatten | unique }}"

- name: Remove leftover containers
  swarm.cluster.swarm_containers:
    label: swarm-agent.cluster.id

- name: Examine the swarm
  swarm.cluster.swarm_doctor_info:
  register: doctor

- name: Fail if anything is wrong
  ansible.builtin.assert:
    that: doctor.findings == []
    fail_msg: "{{ doctor.findings }}"

- name: Let containers survive a restart of the engine
  swarm.cluster.swarm_engine_settings:
    settings:
      live-restore: true

- name: Restore the previous settings
  swarm.cluster.swarm_engine_settings:
    state: absent

- name: Reload the web server's configuration
  swarm.cluster.swarm_exec:
    task: web.1
    argv: [nginx, -s, reload]

- name: Write a configuration file
  swarm.cluster.swarm_files:
    files:
      - path: /etc/swarm-agent/agent.toml
        content: |
          log_level = "info"

- name: Refuse hosts that cannot run the agent
  swarm.cluster.swarm_host_info:
    checks: [engine, agent]

- name: Get information about the swarm
  swarm.cluster.swarm_info:
  register: swarm

- name: Check that all nodes are ready
  ansible.builtin.assert:
    that: swarm.nodes | rejectattr('Status.State', 'equalto', 'ready') | length == 0

- name: Check the inventory
  swarm.cluster.swarm_inventory:

- name: Migrate the database
  swarm.cluster.swarm_job:
    name: migrate

- name: Create a swarm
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

- name: Create a network
  swarm.cluster.swarm_network:
    name: front

- name: Create one with a subnet of its own, for containers without a service, too
  swarm.cluster.swarm_network:
    name: back
    attachable: true
    ipam_config:
      - subnet: 10.20.0.0/24

- name: Find out a network's subnet
  swarm.cluster.swarm_network_info:
    name: front
  register: front

- name: Show it
  ansible.builtin.debug:
    msg: "{{ front.networks[0].IPAM.Config[0].Subnet }}"

- name: Label a node and let it take tasks
  swarm.cluster.swarm_node:
    node: node-3
    availability: active
    labels:
      disk: ssd

- name: Empty a node before maintenance
  swarm.cluster.swarm_node:
    node: node-3
    availability: drain

- name: Install the docker command
  swarm.cluster.swarm_packages:
    commands:
      docker: [docker-cli, docker.io]

- name: Install the agent from a checkout
  swarm.cluster.swarm_program:
    source: /srv/swarm-agent

- name: Free space
  swarm.cluster.swarm_prune:
    containers: true
    images: unused

- name: Restore the swarm
  swarm.cluster.swarm_recover:
    path: /root/swarm.backup
    key_file: /root/swarm.key
    advertise_addr: 10.0.0.21

- name: Store a password
  swarm.cluster.swarm_secret:
    name: db-password
    data: "{{ vaulted_db_password }}"

- name: Remove it
  swarm.cluster.swarm_secret:
    name: db-password
    state: absent

- name: Find out which services use a secret
  swarm.cluster.swarm_secret_info:
    name: db-password
  register: found

- name: Show them
  ansible.builtin.debug:
    msg: "{{ found.secrets[0].Versions | map(attribute='Services') | flatten | unique }}"

- name: Run three copies of a web server
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.4
    replicas: 3
    publish:
      - published_port: 80
        target_port: 8080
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

- name: Get information about one service
  swarm.cluster.swarm_service_info:
    name: web
  register: web

- name: Check that it has converged
  ansible.builtin.assert:
    that: web.services[0].converged
    fail_msg: "{{ web.services[0].state_text }}"

- name: Keep two ended tasks for each slot
  swarm.cluster.swarm_settings:
    task_history_retention_limit: 2

- name: Make known join tokens worthless
  swarm.cluster.swarm_settings:
    rotate_worker_token: true
    rotate_manager_token: true

- name: Encrypt everything that containers send between hosts
  swarm.cluster.swarm_settings:
    encrypt_networks: true

- name: Use the root CA of our company
  swarm.cluster.swarm_settings:
    signing_ca_cert: "{{ lookup('ansible.builtin.file', 'ca.crt') }}"
    signing_ca_key: "{{ lookup('ansible.builtin.file', 'ca.key') }}"

- name: Deploy a stack from a file on the host
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - /srv/shop/compose.yaml
    prune: true
  environment:
    TAG: "1.4"

- name: Deploy one that is written in the playbook
  swarm.cluster.swarm_stack:
    name: cache
    compose:
      - services:
          redis:
            image: redis:7

- name: Remove it
  swarm.cluster.swarm_stack:
    name: cache
    state: absent

- name: Look for manual changes
  swarm.cluster.swarm_stack_info:
    name: shop
  register: shop

- name: Fail if there are any
  ansible.builtin.assert:
    that: shop.stacks[0].Drift == []

- name: Start the agent
  swarm.cluster.swarm_unit:
    units: [swarm-agent-net.service, swarm-agent.service]
    state: started
    enabled: true

- name: Find the hosts that have the volume
  swarm.cluster.swarm_volume_info:
    name: db-data
  register: volume

- name: Say so
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} has it"
  when: volume.exists
