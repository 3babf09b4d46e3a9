#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Check the inventory."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_inventory
short_description: (Internal) Check the inventory before anything is changed
version_added: 0.1.0
description:
  - Internal to this collection's roles and playbooks.
  - Rejects invalid role variables, variables that begin with C(swarm_) but belong to no role of this collection, and groups that cannot form a swarm.
  - Runs on the controller.
extends_documentation_fragment:
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
attributes:
  action_group:
    support: none
    membership: []
options:
  managers:
    description:
      - Name of the group of managers. Defaults to C(swarm_managers_group), or else V(managers).
    type: str
  workers:
    description:
      - Name of the group of workers. Defaults to C(swarm_workers_group), or else V(workers).
    type: str
  nodes:
    description:
      - Nodes of the swarm, as M(swarm.cluster.swarm_info) returns them. The module then only warns of those that are not in the
        inventory, and checks nothing else.
    type: list
    elements: dict
    default: []
  playbook:
    description:
      - Name of a playbook of this collection. The module then only checks the options that were given to it with C(--extra-vars),
        and that the run has the hosts that it needs. For a playbook that applies swarm-wide variables, it also compares the managers.
    type: str
  begins_site:
    description:
      - With O(playbook), also check the groups and variables, and select the hosts that C(site.yml) inspects.
    type: bool
    default: false
    version_added: 0.14.0
  compare_managers:
    description:
      - Only check that all managers of the inventory have the same values of the swarm-wide variables.
    type: bool
    default: false
    version_added: 0.9.0
  stage:
    description:
      - Only finish what the task with O(playbook) has left open.
      - V(gathered) evaluates the settings that need facts. V(inspected) refuses a run that lacks the variables which
        an earlier run found beside the user's playbook.
    type: str
    choices: [gathered, inspected]
    version_added: 0.11.0
  remove:
    description:
      - With O(nodes), host names or ids of nodes to remove. The module then refuses those that are in the inventory.
    type: list
    elements: str
  confirm:
    description:
      - Only print this warning and, on a terminal, fail unless the user confirms.
    type: str
  assume_yes:
    description:
      - With O(confirm), do not prompt.
    type: bool
    default: false
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Check the inventory
  swarm.cluster.swarm_inventory:
"""

RETURN = r"""
problems:
  description: The problems, each with what to do about it.
  returned: failure
  type: list
  elements: str
leaving:
  description: Ids of the nodes in O(remove).
  returned: when O(remove) is set
  type: list
  elements: str
strangers:
  description: Nodes that are not in the inventory.
  returned: when O(nodes) is not empty
  type: list
  elements: str
"""
# Everything happens on the controller, in the action plugin of the same name.
