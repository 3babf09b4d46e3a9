#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_skip_plan
short_description: (Internal) List the parts of site.yml that each host can skip
version_added: 0.12.0
description:
  - Reads the results of M(swarm.cluster.swarm_drift_info) on all hosts of the play.
  - Internal to this collection's playbooks. It runs on the controller, and contacts no host.
extends_documentation_fragment:
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
attributes:
  action_group:
    support: none
    membership: []
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: List the parts of site.yml that each host can skip
  swarm.cluster.swarm_skip_plan:
  run_once: true
  register: decision
"""

RETURN = r"""
preparation:
  description: Whether no host has drift, an optional feature or a firewall to manage.
  returned: success
  type: bool
upgrade_check:
  description: Whether no host has an unfinished upgrade.
  returned: success
  type: bool
roles:
  description: The hosts without drift, which skip the roles of the engine and the agent.
  returned: success
  type: list
  elements: str
postponed:
  description: The running members, which skip those roles until a node is removed.
  returned: success
  type: list
  elements: str
membership:
  description: The hosts that skip the role of managers or workers.
  returned: success
  type: list
  elements: str
proxy:
  description: The hosts whose reverse proxy needs no change.
  returned: success
  type: list
  elements: str
other_nodes:
  description: Whether each node of the swarm belongs to a host that skips its membership role.
  returned: success
  type: bool
"""
