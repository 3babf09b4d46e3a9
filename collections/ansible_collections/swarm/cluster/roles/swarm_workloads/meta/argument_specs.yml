---
argument_specs:
  main:
    short_description: The workloads that the inventory declares
    version_added: 0.9.0
    description:
      - Converges the lists with M(swarm.cluster.swarm_workloads).
      - A list that is undefined, or named in C(swarm_allowed_variables), is ignored.
    author:
      - The swarm-agent authors
    options:
      swarm_registry_logins:
        description: A list of registry logins for all nodes, with the options of M(swarm.cluster.swarm_registry_login).
        type: raw
      swarm_networks:
        description: A list of networks, with the options of M(swarm.cluster.swarm_network).
        type: raw
      swarm_secrets:
        description: A list of secrets, with the options of M(swarm.cluster.swarm_secret).
        type: raw
      swarm_configs:
        description: A list of configs, with the options of M(swarm.cluster.swarm_config).
        type: raw
      swarm_stacks:
        description: A list of stacks, with the options of M(swarm.cluster.swarm_stack) and C(environment).
        type: raw
      swarm_services:
        description: A list of services, with the options of M(swarm.cluster.swarm_service). Each entry is the whole specification.
        type: raw
      swarm_prune_workloads:
        description: Remove the objects that the lists have made and no longer declare. If unset, they only cause a warning.
        type: bool
      swarm_workloads_owner:
        description: Distinguishes repositories that declare workloads or identities for the same swarm. If unset, C(inventory).
        type: str
