---
argument_specs:
  main:
    short_description: The daemon that makes a host a member of a swarm
    description:
      - Installs C(swarm-agent) from the controller, with its configuration and systemd units, and starts it.
    author:
      - The swarm-agent authors
    options:
      swarm_agent_source:
        description: On the controller, a checkout of the project, or a directory with its wheel and requirements.lock.
        type: str
        default: ""
      swarm_agent_wheels:
        description: On the controller, a directory with wheels downloaded earlier.
        type: str
        default: ""
      swarm_agent_socket:
        description: >-
          How the docker command on the host reaches the swarm: context, by DOCKER_HOST; replace, as the agent answers at
          /var/run/docker.sock; own, not at all.
          With own, tasks that mount /var/run/docker.sock get the engine, except with swarm_engine_guest.
        type: str
        choices: [own, context, replace]
        default: context
      swarm_agent_api_addr:
        description: >-
          An IP address and a port, usually 0.0.0.0:2376, at which the Docker API is also served over TLS. Empty for the
          socket alone.
        type: str
        default: ""
      swarm_agent_api_certificates:
        description: >-
          Directory on the controller with ca.pem, which signs the clients' certificates, server-cert.pem and
          server-key.pem. Required with swarm_agent_api_addr.
        type: str
        default: ""
      swarm_agent_join_port:
        description: TCP port for joining, also shown in Docker's own fields.
        type: int
        default: 2377
      swarm_agent_front_door_port:
        description: Deprecated. Use C(swarm_agent_join_port).
        type: int
      swarm_agent_rpc_port:
        description: TCP port between the agents.
        type: int
        default: 2378
      swarm_agent_raft_port:
        description: TCP port between the managers, for Raft; the same on all of them.
        type: int
        default: 7946
      swarm_agent_skip_entries:
        description: >-
          Entries of the Raft log that managers do without, as INDEX:DIGEST. Only needed if all managers stop at an entry, and their log
          names it. The same on all of them.
        type: list
        elements: str
        default: []
      swarm_agent_wireguard_port:
        description: UDP port where the other hosts send the packets of encrypted networks.
        type: int
        default: 7947
      swarm_agent_timing:
        description: How long managers wait for a silent leader; the same on all of them. Use wan for managers far apart.
        type: str
        choices: [lan, wan]
        default: lan
      swarm_agent_advertise_addr:
        description: >-
          The address at which others reach this host, if it has changed since it joined. The playbook readdress.yml finds and sets it,
          one host at a time.
        type: str
        default: ""
      swarm_agent_feature_level:
        description: >-
          The highest feature level that managers accept, so that a downgrade remains possible; 0 for the highest that
          the release knows.
        type: int
        default: 0
      swarm_agent_generic_resources:
        description: >-
          Resources of the host that tasks can reserve besides CPU and memory, by kind. A count, or a list of names; a
          name that is a path is a device of the host.
        type: dict
        default: {}
      swarm_agent_forward_ipv6:
        description: >-
          Whether published ports may be reached at the host's IPv6 addresses, and tasks reach others by IPv6. The host
          then forwards IPv6 packets, for the swarm alone.
        type: bool
        default: true
      swarm_agent_metrics_addr:
        description: >-
          Where metrics and health are served. If the engine's metrics-addr takes this default, port 9324 is
          used.
        type: str
        default: 127.0.0.1:9323
      swarm_agent_log_level:
        description: Log level.
        type: str
        choices: [debug, info, warning, error]
        default: info
      swarm_agent_log_format:
        description: Log format, journal for one JSON object per line with node, task and cause, or text for human readers.
        type: str
        choices: [journal, text]
        default: journal
      swarm_agent_min_free_mb:
        description: Free disk space required for state, program and the engine, in megabytes.
        type: int
        default: 500
      swarm_agent_smoke_test:
        description: >-
          Whether site.yml and upgrade.yml test each new or changed host with a container on an overlay
          network.
        type: bool
        default: true
