#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_node_plan
short_description: (Internal) Find the nodes that may belong to no host of the inventory
version_added: 0.12.0
description:
  - These are the former nodes of rebuilt hosts, and those of hosts that were deleted from the inventory.
  - Internal to this collection's playbooks. It runs on the controller, and contacts no host.
extends_documentation_fragment:
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
attributes:
  action_group:
    support: none
    membership: []
options:
  nodes:
    description: The swarm's nodes, as M(swarm.cluster.swarm_info) returns them.
    type: list
    elements: dict
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Find the nodes that may belong to no host of the inventory
  swarm.cluster.swarm_node_plan:
    nodes: []
  run_once: true
  register: decision
"""

RETURN = r"""
hosts:
  description: The present node, the name and the addresses of each host of the play.
  returned: success
  type: list
  elements: dict
leaving:
  description: The ids or names of the nodes that this run is about to remove.
  returned: success
  type: list
  elements: str
may_have_former:
  description: Whether a node may be the former one of a rebuilt host.
  returned: success
  type: bool
unlisted:
  description: The ids of the nodes that are down, and to which C(swarm_remove_unlisted_after) applies.
  returned: success
  type: list
  elements: str
staying:
  description: The ids of the nodes that are not in RV(leaving).
  returned: success
  type: list
  elements: str
"""
