#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_plan
short_description: (Internal) Decide what site.yml does to which host
version_added: 0.14.0
description:
  - Reads the results of M(swarm.cluster.swarm_host_plan), and selects the hosts of the later plays.
  - It contacts no host.
  - Internal to this collection's roles and playbooks.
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
- name: Plan the run
  swarm.cluster.swarm_plan:
  run_once: true
  register: cluster_plan
"""

RETURN = r"""
reasons:
  description: Why each host needs a role.
  type: dict
  returned: success
tasks:
  description: The optional task files that will run.
  type: list
  elements: str
  returned: success
new:
  description: The hosts that have no node.
  type: list
  elements: str
  returned: success
converging:
  description: The hosts whose engine or agent is converged.
  type: list
  elements: str
  returned: success
postponed:
  description: Those that are converged only after the removal of a node.
  type: list
  elements: str
  returned: success
joining:
  description: The hosts that run the role of managers or workers.
  type: list
  elements: str
  returned: success
leaving:
  description: The absent and lost hosts.
  type: list
  elements: str
  returned: success
"""
