#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Declare a network."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_network
short_description: Manage swarm networks
version_added: 0.1.0
description:
  - Creates or removes a network that services on all hosts can use.
  - A network's settings cannot be changed while it exists. If they differ from the options, the module fails and lists them, unless
    O(force=true).
  - Options that are omitted are not compared.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.owner
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: full
options:
  name:
    description:
      - Name of the network.
    type: str
    required: true
    aliases: [network_name]
  scope:
    description:
      - Accepted for tasks that were written for C(community.docker.docker_network). Both values give a network of the whole swarm.
    type: str
    choices: [swarm, global]
    version_added: 0.9.0
  state:
    description:
      - Whether the network should exist. It cannot be removed while a service or container uses it.
    type: str
    choices: [present, absent]
    default: present
  driver:
    description:
      - Driver. V(overlay) connects containers on different hosts. V(macvlan), V(ipvlan) and V(bridge) need O(config_from).
      - The default for a new network is V(overlay).
    type: str
    choices: [overlay, macvlan, ipvlan, bridge]
  driver_options:
    description:
      - Options of the driver. Booleans become V(true) and V(false).
      - C(com.docker.network.driver.mtu) sets an overlay's MTU, such as 8950 for jumbo frames, which encryption lowers by up to 60 bytes.
        The first entry of C(com.docker.network.driver.overlay.vxlanid_list) sets its VXLAN id, from 1 to 16777215 except 4095.
        Other C(com.docker.network.*) options are only stored.
    type: dict
  attachable:
    description:
      - Allow standalone containers to attach.
    type: bool
  internal:
    description:
      - Restrict external access to and from the network.
    type: bool
  ingress:
    description:
      - Create the routing-mesh network. Remove the existing one first.
    type: bool
  enable_ipv6:
    description:
      - Whether tasks get IPv6 addresses, too.
    type: bool
  ipam_config:
    description:
      - The subnets. If omitted, the swarm chooses one.
    type: list
    elements: dict
    suboptions:
      subnet:
        description: The subnet, such as V(10.20.0.0/24).
        type: str
        required: true
      iprange:
        description: The part of the subnet from which addresses are assigned.
        type: str
      gateway:
        description: Address of the gateway.
        type: str
      aux_addresses:
        description: Addresses that are not assigned, by name.
        type: dict
  config_from:
    description:
      - Name of the configuration network that each host has (C(docker network create --config-only)).
    type: str
  labels:
    description:
      - Labels. A network of a stack stays in that stack.
    type: dict
  force:
    description:
      - Remove a network whose settings differ, and create it again. This is refused while it is in use.
      - The new network has only the specified settings. The diff shows those that are lost.
    type: bool
    default: false
requirements:
  - swarm-agent 0.14 or later on the manager
seealso:
  - module: swarm.cluster.swarm_network_info
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Create a network
  swarm.cluster.swarm_network:
    name: front

- name: Create an attachable network with a fixed subnet
  swarm.cluster.swarm_network:
    name: back
    attachable: true
    ipam_config:
      - subnet: 10.20.0.0/24
"""

RETURN = r"""
network:
  description: The network as the API returns it; empty if it is absent, or would be created.
  returned: success
  type: dict
  sample: {"Name": "front", "Driver": "overlay"}
changes:
  description: The settings that changed, or would change.
  returned: success
  type: list
  elements: str
  sample: ["Internal"]
"""
