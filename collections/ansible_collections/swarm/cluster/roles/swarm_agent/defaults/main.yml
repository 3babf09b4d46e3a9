---
# On the controller: a checkout of the project, or a directory with its wheel and requirements.lock. Empty: the checkout that contains
# this collection, or the wheel that came with it.
swarm_agent_source: ""

# On the controller: a directory with wheels downloaded earlier, for a controller that cannot reach a package index.
swarm_agent_wheels: ""

# How people on the host reach the swarm with the docker command:
#   own      only by naming the agent's socket
#   context  by default, through DOCKER_HOST in /etc/environment and a docker context named swarm
#   replace  by default, for tools that know only /var/run/docker.sock: the agent's socket takes this path, and the engine's own moves
#            to /run/docker-engine.sock. This restarts the engine once, and once more when it is undone.
# With own, tasks that mount /var/run/docker.sock get the engine, except with swarm_engine_guest.
swarm_agent_socket: context

# An IP address and a port, usually 0.0.0.0:2376, at which the Docker API is also served over TLS; empty for the socket alone. Whoever has a
# certificate of the CA below is root on the host and in the swarm.
swarm_agent_api_addr: ""

# On the controller, with swarm_agent_api_addr: a directory with ca.pem, which signs the clients' certificates, and server-cert.pem and
# server-key.pem. The path may contain {{ inventory_hostname }}.
swarm_agent_api_certificates: ""

# TCP ports, the same on all hosts.
swarm_agent_join_port: "{{ swarm_agent_front_door_port | default(2377) }}"
swarm_agent_rpc_port: 2378
swarm_agent_raft_port: 7946

# The UDP port for encrypted networks.
swarm_agent_wireguard_port: 7947

# lan, or wan for managers that are tens of milliseconds apart; the same on all hosts.
swarm_agent_timing: lan

# The address at which others reach this host, if it has changed since it joined. Change one manager at a time.
swarm_agent_advertise_addr: ""

# The highest feature level that managers accept, so that a downgrade remains possible; 0 for the highest that the release knows.
swarm_agent_feature_level: 0

# Entries of the Raft log that managers do without, as the log of one that stopped at an entry says; the same on all managers.
swarm_agent_skip_entries: []

# Resources of the host that tasks can reserve besides CPU and memory, by kind: a count, or a list of names. A name that is a path is a
# device of the host: {gpu: [/dev/nvidia0, /dev/nvidia1], license: 3}
swarm_agent_generic_resources: {}

# Whether published ports may be reached at the host's IPv6 addresses, and tasks reach others by IPv6. The host then forwards IPv6
# packets, for the swarm alone.
swarm_agent_forward_ipv6: true

# Where metrics and health are served. If the engine's metrics-addr takes this default, port 9324 is used.
swarm_agent_metrics_addr: 127.0.0.1:9323

# debug, info, warning or error.
swarm_agent_log_level: info

# journal (one JSON object per line, with node, task and cause) or text.
swarm_agent_log_format: journal

# How many megabytes must be free for state, program and the engine.
swarm_agent_min_free_mb: 500

# Whether site.yml and upgrade.yml test each new or changed host with a container on an overlay network.
swarm_agent_smoke_test: true
