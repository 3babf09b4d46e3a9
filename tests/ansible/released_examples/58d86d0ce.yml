---
# The examples of the modules of release 58d86d0ce, verbatim.
- name: Back up the swarm
  swarm.cluster.swarm_backup:
    path: /root/swarm.backup
    key_file: /root/swarm.key

- name: Store the swarm's state in its backup target
  swarm.cluster.swarm_backup:

- name: Store a configuration file that is on the host
  swarm.cluster.swarm_config:
    name: nginx
    data_src: /srv/nginx/nginx.conf

- name: Create a templated config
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

- name: Move the data of a node away, and remove it
  swarm.cluster.swarm_departure:
    step: remove
    absent: [k55byvyv9qp3vxxh3m1tlyhdz]

- name: Plan the removal of absent and lost hosts
  swarm.cluster.swarm_departure_plan:
  run_once: true
  register: decision

- name: Choose the manager that applies the lists of workloads
  swarm.cluster.swarm_deployer:
  run_once: true
  register: decision

- name: Run swarm diagnostics
  swarm.cluster.swarm_doctor_info:
  register: doctor

- name: Fail if there are findings
  ansible.builtin.assert:
    that: doctor.findings == []
    fail_msg: "{{ doctor.findings }}"

- name: Compare the host with a checkout
  swarm.cluster.swarm_drift_info:
    source: /srv/swarm-agent
    environment_line: DOCKER_HOST=unix:///run/swarm-agent/docker.sock
    node:
      role: worker

- name: Wait until the encrypted tunnels work
  swarm.cluster.swarm_encryption_info:
    wait_timeout: 120

- name: Decide what this run does about encryption
  swarm.cluster.swarm_encryption_plan:
  run_once: true
  register: cluster_encryption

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

- name: Use a variable of the container
  swarm.cluster.swarm_exec:
    task: web.1
    argv: [sh, -c, 'ls "$HOME"']
    expand_argument_vars: false

- name: Clear the sessions in a one-off task
  swarm.cluster.swarm_exec:
    task: shop_web
    one_off: true
    argv: [python, manage.py, clearsessions]
    wait_timeout: 600

- name: Write a configuration file
  swarm.cluster.swarm_files:
    files:
      - path: /etc/swarm-agent/agent.toml
        content: |
          log_level = "info"

- name: Open the join port to one host
  swarm.cluster.swarm_firewall:
    sources: [192.0.2.12]
    ports: [2377/tcp]

- name: List the published ports
  swarm.cluster.swarm_firewall_info:
    sockets: [/run/swarm-agent/docker.sock]
  register: listed

- name: Find those that would close
  swarm.cluster.swarm_firewall_info:
    published: "{{ listed.published }}"

- name: Run preflight checks
  swarm.cluster.swarm_host_info:
    checks: [engine, agent]

- name: Let the support team read the shop's logs
  swarm.cluster.swarm_identity:
    name: support
    role: viewer
    stacks: [shop]
    expires: "2030-06-30"
    ssh_keys: ["{{ lookup('ansible.builtin.file', 'keys/support.pub') }}"]

- name: Let a CI job release two services
  swarm.cluster.swarm_identity:
    name: ci
    role: deployer
    services: [web, worker]
    expires: "2030-06-30"
    ssh_keys: ["{{ lookup('ansible.builtin.file', 'keys/ci.pub') }}"]

- name: Back up the uploaded images
  swarm.cluster.swarm_image_backup:
    path: backups/images

- name: Get information about the swarm
  swarm.cluster.swarm_info:
  register: swarm

- name: Check that all nodes are ready
  ansible.builtin.assert:
    that: swarm.nodes | rejectattr('Status.State', 'equalto', 'ready') | length == 0

- name: Read the host's settings
  swarm.cluster.swarm_installed_info:

- name: Check the inventory
  swarm.cluster.swarm_inventory:

- name: Build the report
  swarm.cluster.swarm_job:
    name: report
  register: report

- name: Show its output
  ansible.builtin.debug:
    var: report.stdout_lines

- name: Remove what has left the roles
  swarm.cluster.swarm_leftovers:
    owner: shop
    prune: true

- name: Report the data on a node
  swarm.cluster.swarm_maintenance:
    node: k55byvyv9qp3vxxh3m1tlyhdz
    step: report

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

- name: List the nodes and their leased tasks
  swarm.cluster.swarm_migration:
    step: inspect

- name: Create a network
  swarm.cluster.swarm_network:
    name: front

- name: Create an attachable network with a fixed subnet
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

- name: Label and activate a node
  swarm.cluster.swarm_node:
    node: node-3
    availability: active
    labels:
      disk: ssd

- name: Drain a node
  swarm.cluster.swarm_node:
    node: node-3
    availability: drain

- name: Find the nodes that may belong to no host of the inventory
  swarm.cluster.swarm_node_plan:
    nodes: []
  run_once: true
  register: decision

- name: Install the docker command
  swarm.cluster.swarm_packages:
    commands:
      docker: [docker-cli, docker.io]

- name: Collect the probes that have arrived
  swarm.cluster.swarm_port_probe:
    step: collect
    job: "{{ swarm_agent_probe_plan.job }}"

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
    key: "{{ lookup('ansible.builtin.file', '~/keys/swarm.key') }}"
    advertise_addr: 10.0.0.21

- name: Let all nodes pull from a private registry
  swarm.cluster.swarm_registry_login:
    registry: registry.example.com
    username: deploy
    password: "{{ vaulted_registry_password }}"

- name: Remove the login
  swarm.cluster.swarm_registry_login:
    registry: registry.example.com
    state: absent

- name: Plan Docker's repository
  swarm.cluster.swarm_repository_info:
    version: "29.7.2"

- name: Check the restored site
  swarm.cluster.swarm_restore_report:
  register: report
  failed_when: report.problems | length > 0

- name: Wait until the shop has a task and a certificate
  swarm.cluster.swarm_route_info:
    service: shop_web
  register: shop
  until: shop.ready
  retries: 30
  delay: 2

- name: Store the root of the private CA for clients
  ansible.builtin.copy:
    content: "{{ shop.private_root }}"
    dest: /usr/local/share/ca-certificates/swarm.crt
    mode: "0644"

- name: Decide what the tags select in site.yml
  swarm.cluster.swarm_scope:
  run_once: true
  register: decision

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

- name: Run a web server with three replicas
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.4
    exclusive: true
    replicas: 3
    publish:
      - published_port: 80
        target_port: 8080
    update_config:
      order: start-first
      failure_action: rollback

- name: Run a service that gets each new version of its secret
  swarm.cluster.swarm_service:
    name: api
    image: registry.example.org/api:2.0
    secrets:
      - secret_name: db-password

- name: Set arguments and variables, mount a config, and join a network
  swarm.cluster.swarm_service:
    name: worker
    image: registry.example.org/worker:2.0
    args: [--queue, mail]
    env:
      LOG_LEVEL: info
    configs:
      - config_name: worker-settings
        filename: /etc/worker.toml
    networks: [backend]

- name: Run a database that waits for the node with its volume
  swarm.cluster.swarm_service:
    name: db
    image: postgres:17
    env:
      POSTGRES_PASSWORD_FILE: /run/secrets/db-password
    secrets:
      - secret_name: db-password
    mounts:
      - type: volume
        source: db-data
        target: /var/lib/postgresql/data
    networks: [backend]

- name: Serve a site over HTTPS from the hosts in swarm_proxies
  swarm.cluster.swarm_service:
    name: shop
    image: registry.example.org/shop:3.1
    labels:
      swarm-agent.http.hosts: shop.example.org
      swarm-agent.http.port: "8000"

- name: Publish a port only on localhost
  swarm.cluster.swarm_service:
    name: admin
    image: registry.example.org/admin:1.0
    publish:
      - host_ip: 127.0.0.1
        published_port: 8081
        target_port: 8080

- name: Spread replicas over the workers of all zones, and limit their resources
  swarm.cluster.swarm_service:
    name: search
    image: registry.example.org/search:1.2
    replicas: 4
    placement:
      constraints: [node.role == worker]
      preferences:
        - spread: node.labels.zone
    reservations:
      cpus: 0.5
      memory: 256M
    limits:
      memory: 512M

- name: Run one task on every node, with a directory of the host
  swarm.cluster.swarm_service:
    name: log-shipper
    image: registry.example.org/log-shipper:1.0
    mode: global
    mounts:
      - type: bind
        source: /var/log
        target: /host/log
        readonly: true

- name: Run a job every day at 03:00 UTC
  swarm.cluster.swarm_service:
    name: report
    image: registry.example.org/report:1.0
    mode: replicated-job
    labels:
      swarm-agent.schedule: "0 3 * * *"

- name: Update the web server one healthy task at a time
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.5
    exclusive: false
    healthcheck:
      test: [CMD, curl, --fail, "http://localhost:8080/"]
      interval: 5s
    update_config:
      parallelism: 1
      monitor: 30s

- name: Deploy a new image that was pushed under the same tag
  swarm.cluster.swarm_service:
    name: web
    image: registry.example.org/web:1.5
    exclusive: false
    resolve_image: always

- name: Scale the web server, and leave its other options unchanged
  swarm.cluster.swarm_service:
    name: web
    replicas: 5

- name: Undo its last update
  swarm.cluster.swarm_service:
    name: web
    state: rolled_back

- name: Restart it
  swarm.cluster.swarm_service:
    name: web
    state: restarted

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

- name: Set the task history limit
  swarm.cluster.swarm_settings:
    task_history_retention_limit: 2

- name: Rotate the join tokens
  swarm.cluster.swarm_settings:
    rotate_worker_token: true
    rotate_manager_token: true

- name: Encrypt the traffic between hosts again after an opt-out
  swarm.cluster.swarm_settings:
    encrypt_networks: true

- name: Declare where volumes are backed up
  swarm.cluster.swarm_settings:
    backup_targets:
      offsite:
        repository: s3:s3.example.com/backups
        secret: restic-password
        env_secret: restic-env
        schedule: "0 3 * * *"
        keep: daily=7,monthly=12

- name: Send problems by mail
  swarm.cluster.swarm_settings:
    notification_urls:
      ops: "{{ vault_mail_url }}"

- name: Restrict what the stack shop may use
  swarm.cluster.swarm_settings:
    stack_policies:
      shop:
        images: [postgres]
        hosts: [shop.example.com]
        max_tasks: 20

- name: Obtain certificates from Let's Encrypt
  swarm.cluster.swarm_settings:
    acme:
      directory: https://acme-v02.api.letsencrypt.org/directory
      agree_to_terms: true

- name: Use the root CA of our company
  swarm.cluster.swarm_settings:
    signing_ca_cert: "{{ lookup('ansible.builtin.file', 'ca.crt') }}"
    signing_ca_key: "{{ lookup('ansible.builtin.file', 'ca.key') }}"

- name: List the parts of site.yml that each host can skip
  swarm.cluster.swarm_skip_plan:
  run_once: true
  register: decision

- name: Create a temporary overlay network
  swarm.cluster.swarm_smoke_network:
    run_id: "{{ ansible_facts.cluster_host.run_id }}"

- name: Check that this host can run tasks
  swarm.cluster.swarm_smoke_test:
    network: backend

- name: Deploy a stack from a file on the host
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - /srv/shop/compose.yaml
    prune: true
    secret_variables:
      DB_PASSWORD: "{{ vault_db_password }}"
  environment:
    TAG: "1.4"

- name: Build a project on the controller, and deploy it without a registry
  swarm.cluster.swarm_stack:
    name: shop
    project_dir: ../shop
    compose:
      - compose.yaml

- name: Deploy an inline Compose definition
  swarm.cluster.swarm_stack:
    name: cache
    compose:
      - services:
          redis:
            image: redis:7

- name: Deploy with an override file and an env file, and roll back on failure
  swarm.cluster.swarm_stack:
    name: shop
    project_dir: ../shop
    compose:
      - compose.yaml
      - compose.production.yaml
    env_files: [.env]
    rollback_on_failure: true

- name: Preview the deployment of a template
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - "{{ lookup('ansible.builtin.template', 'compose.yaml.j2') }}"
  check_mode: true
  diff: true

- name: Serve a site over HTTPS from a worker, with a volume and an existing secret
  swarm.cluster.swarm_stack:
    name: wiki
    compose:
      - services:
          web:
            image: registry.example.org/wiki:2.3
            volumes: ["pages:/data"]
            secrets: [wiki-key]
            deploy:
              placement:
                constraints: [node.role == worker]
              labels:
                swarm-agent.http.hosts: wiki.example.org
                swarm-agent.http.port: "8000"
        volumes:
          pages: {}
        secrets:
          wiki-key:
            external: true

- name: Deploy the newest image of every tag, also for databases
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - /srv/shop/compose.yaml
    resolve_image: always

- name: Deploy one service, and leave the others as they are
  swarm.cluster.swarm_stack:
    name: shop
    compose:
      - /srv/shop/compose.yaml
    only: [web]

- name: Return a stack to its third deployment
  swarm.cluster.swarm_stack:
    name: shop
    state: rolled_back
    deployment: 3

- name: Stop a stack's worker until the next deployment
  swarm.cluster.swarm_stack:
    name: shop
    state: stopped
    services: [worker]

- name: Scale a service until the next deployment
  swarm.cluster.swarm_stack:
    name: shop
    state: started
    services: [web]
    scale:
      web: 5

- name: Restart a service
  swarm.cluster.swarm_stack:
    name: shop
    state: restarted
    services: [web]

- name: Remove a stack, and keep its volumes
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

- name: Fetch a backup
  swarm.cluster.swarm_state:
    step: save
    path: backups/swarm.backup
    directory: backups

- name: Collect the results of a run of site.yml
  swarm.cluster.swarm_summary:
  run_once: true
  register: decision

- name: Move the shop and everything that shares its networks
  swarm.cluster.swarm_takeover:
    step: switch
    groups: [shop]
    overlap: [shop_proxy]
  run_once: true

- name: Create a manager and a worker
  swarm.cluster.swarm_test_hosts:
    name: shop
    directory: "{{ molecule_ephemeral_directory }}"
    hosts:
      - name: manager
        groups: [managers]
      - name: worker
        groups: [workers]
        vars:
          swarm_node_labels: {disk: ssd}

- name: Remove them
  swarm.cluster.swarm_test_hosts:
    name: shop
    directory: "{{ molecule_ephemeral_directory }}"
    state: absent

- name: Start the agent
  swarm.cluster.swarm_unit:
    units: [swarm-agent-net.service, swarm-agent.service]
    state: started
    enabled: true

- name: Install the system's updates
  swarm.cluster.swarm_updates:
    install: true

- name: Find the required actions that concern this swarm
  swarm.cluster.swarm_upgrade_info:
  register: upgrade

- name: Back up the database before a migration
  swarm.cluster.swarm_volume_backup:
    name: shop_data

- name: Back up all data of a stack
  swarm.cluster.swarm_volume_backup:
    stack: shop

- name: Verify the latest backup of every volume
  swarm.cluster.swarm_volume_backup:
    operation: verify

- name: Prove that the databases of a stack can be restored
  swarm.cluster.swarm_volume_backup:
    stack: shop
    operation: verify
    load: true

- name: Make the previous password useless
  swarm.cluster.swarm_volume_backup:
    name: shop_data
    operation: rekey
    remove_old: true

- name: Find the hosts that have the volume
  swarm.cluster.swarm_volume_info:
    name: db-data
  register: volume

- name: Show the result
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} has it"
  when: volume.exists

- name: Get a volume's node, size and backups
  swarm.cluster.swarm_volume_info:
    name: db-data
    scope: swarm
    backups: true

- name: Keep the database on host-2
  swarm.cluster.swarm_volume_move:
    name: shop_data
    node: host-2

- name: Keep all data of a stack on one node
  swarm.cluster.swarm_volume_move:
    stack: shop

- name: Continue on a standby after the database's host was lost
  swarm.cluster.swarm_volume_move:
    name: shop_data
    failover: true
    accept_loss: 90s
    force: true

- name: Create a pool in a loop file
  swarm.cluster.swarm_volume_pool:
    size: 20G

- name: Restore every lost volume
  swarm.cluster.swarm_volume_restore:

- name: Restore only what a stack has lost with a host that is switched off
  swarm.cluster.swarm_volume_restore:
    stack: shop
    force: true

- name: Return all data of a stack to its latest backups
  swarm.cluster.swarm_volume_restore:
    stack: shop
    replace: true

- name: Return to an earlier backup
  swarm.cluster.swarm_volume_restore:
    name: shop_data
    backup: 5cbcea09
    replace: true

- name: Return to the last backups before a mistake
  swarm.cluster.swarm_volume_restore:
    stack: shop
    before: 2027-01-04T15:30+01:00
    replace: true

- name: Run the shop
  swarm.cluster.swarm_workloads:
    owner: shop
    prune: true
    networks:
      - name: shop
    secrets:
      - name: shop-token
        data: "{{ vault_shop_token }}"
    services:
      - name: web
        image: registry.example.org/web:1.4
        replicas: 3
        networks: [shop]
        secrets:
          - secret_name: shop-token
      - name: worker
        image: registry.example.org/worker:1.4
        networks: [shop]
