#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_departure_plan
short_description: (Internal) Plan the removal of absent and lost hosts
version_added: 0.12.0
description:
  - Returns the plan as far as it is known. The keys from RV(candidates) on exist only if a host leaves.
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
    description: The swarm's nodes, as M(swarm.cluster.swarm_info) returns them, to match to the hosts.
    type: list
    elements: dict
  earlier:
    description: An earlier result, whose matches are kept.
    type: dict
  obstacles:
    description: The obstacles that M(swarm.cluster.swarm_departure) has found.
    type: list
    elements: dict
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Plan the removal of absent and lost hosts
  swarm.cluster.swarm_departure_plan:
  run_once: true
  register: decision
"""

RETURN = r"""
states:
  description: The C(swarm_node_state) of each leaving host within C(--limit).
  returned: success
  type: dict
absent:
  description: The ids of the absent hosts' nodes.
  returned: success
  type: list
  elements: str
lost:
  description: The ids of the lost hosts' nodes.
  returned: success
  type: list
  elements: str
hosts:
  description: The hosts of those nodes.
  returned: success
  type: list
  elements: str
problems:
  description: The reasons to stop the run before any change.
  returned: success
  type: list
  elements: str
postpones_restarts:
  description: Whether running members skip the roles until the nodes are removed.
  returned: success
  type: bool
deploys_first:
  description: Whether the workloads converge before the removal, because it has an obstacle.
  returned: success
  type: bool
without_tools:
  description: The leaving hosts that may need the volume tools first.
  returned: success
  type: list
  elements: str
stopping_hosts:
  description: The absent hosts that respond, and are no longer in any swarm.
  returned: success
  type: list
  elements: str
candidates:
  description: The hosts that may be managers with a leader.
  returned: success
  type: list
  elements: str
joining:
  description: The hosts that have no node yet.
  returned: success
  type: list
  elements: dict
failed_hosts:
  description: The failed hosts that keep an absent one from leaving.
  returned: success
  type: list
  elements: str
staying_managers:
  description: The managers that can remove the nodes.
  returned: success
  type: list
  elements: str
expects_proxy:
  description: Whether check mode has predicted a proxy host.
  returned: success
  type: bool
resolved_obstacles:
  description: The obstacles that the changes predicted in check mode would remove.
  returned: success
  type: list
  elements: str
"""
