---
argument_specs:
  main:
    short_description: A manager of the swarm
    description:
      - Makes a host a manager of the swarm that other managers in the inventory belong to, or of a new one.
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
      swarm_default_addr_pool:
        description: The address pools from which a new swarm takes the subnets of its networks.
        type: list
        elements: str
      swarm_subnet_size:
        description: Prefix length of these subnets.
        type: int
      swarm_node_network:
        description: >-
          The range that the nodes of a new swarm use between each other, with a prefix length of 8 to 20; a host takes a
          /22 of it. Default: 10.240.0.0/12, or another private range if the first manager uses addresses of that one itself.
        type: str
      swarm_data_path_port:
        description: >-
          The UDP port for traffic between the containers of a new swarm. Default: 4789.
        type: int
      swarm_encrypt_networks:
        description: >-
          Whether all networks of a new swarm are encrypted between hosts. Default: only those created with `--opt encrypted`. The module
          `swarm_settings` changes it later.
        type: bool
      swarm_signing_ca_cert:
        description: >-
          The certificate of your own root CA for a new swarm, PEM. Default: the swarm makes a root CA. The playbook `rotate_ca`
          changes it later.
        type: str
      swarm_signing_ca_key:
        description: Its private key, PEM, not encrypted. Keep it in a vault.
        type: str
        no_log: true
      swarm_begin_without_all:
        description: Create a new swarm even if managers in the inventory cannot be reached and might have one.
        type: bool
