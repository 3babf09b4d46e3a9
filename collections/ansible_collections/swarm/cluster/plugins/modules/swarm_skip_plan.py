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
has_work:
  description: Whether any host has drift, an optional feature or a firewall to manage.
  returned: success
  type: bool
has_unfinished_upgrade:
  description: Whether any host has one.
  returned: success
  type: bool
may_have_other_nodes:
  description: False if each node of the swarm belongs to a host in RV(unchanged_nodes).
  returned: success
  type: bool
unchanged_hosts:
  description: The hosts without drift, which skip the roles of the engine and the agent.
  returned: success
  type: list
  elements: str
unchanged_nodes:
  description: The hosts that skip the role of managers or workers.
  returned: success
  type: list
  elements: str
unchanged_proxies:
  description: The hosts whose reverse proxy needs no change.
  returned: success
  type: list
  elements: str
postponed_hosts:
  description: The running members, if they skip the roles until a node is removed.
  returned: success
  type: list
  elements: str
postponed_until:
  description: The playbook that removes that node, V(site) or V(scale); empty if there is none.
  returned: success
  type: str
"""
