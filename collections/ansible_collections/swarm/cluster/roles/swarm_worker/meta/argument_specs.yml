---
argument_specs:
  main:
    short_description: A worker of the swarm
    description:
      - Makes a host a worker of the swarm that the managers in the inventory belong to.
    author:
      - The swarm-agent authors
    options:
      swarm_advertise_addr:
        description: >-
          Address advertised to other nodes, or an interface such as eth1. Defaults to the address of the default route.
          A worker follows changes of its address unless this is an IP address.
        type: str
      swarm_managers_group:
        description: The inventory group of the swarm's managers. If unset, C(managers).
        type: str
        version_added: 0.9.0
      swarm_workers_group:
        description: The inventory group of the swarm's workers. If unset, C(workers).
        type: str
        version_added: 0.9.0
      swarm_proxies_group:
        description: The inventory group of the swarm's proxy hosts. If unset, C(swarm_proxies).
        type: str
        version_added: 0.9.0
      swarm_allowed_variables:
        description: Your own variables that begin with C(swarm_) or C(cluster_). The inventory check rejects other unknown names.
        type: list
        elements: str
      swarm_data_path_addr:
        description: Address for overlay traffic. Defaults to the advertise address.
        type: str
      swarm_node_availability:
        description: Node availability. If unset, new nodes are active and existing nodes are unchanged.
        type: str
        choices: [active, pause, drain]
      swarm_node_labels:
        description: The complete set of the node's labels. If omitted, labels are not changed.
        type: dict
