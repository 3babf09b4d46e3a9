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
          The address at which the other hosts reach this one. Default: the address of its default route.
        type: str
      swarm_allowed_variables:
        description: Your own variables that begin with C(swarm_). The inventory check rejects other unknown names.
        type: list
        elements: str
      swarm_data_path_addr:
        description: The address for traffic between containers, if it is not the advertised one.
        type: str
      swarm_node_availability:
        description: >-
          Whether the node takes tasks. Default: it does.
        type: str
        choices: [active, pause, drain]
      swarm_node_labels:
        description: The complete set of the node's labels. If omitted, labels are not changed.
        type: dict
