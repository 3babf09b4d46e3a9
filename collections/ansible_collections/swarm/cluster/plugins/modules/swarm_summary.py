#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_summary
short_description: (Internal) Collect the results of a run of site.yml
version_added: 0.12.0
description:
  - Warns of running nodes that have the same name.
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
- name: Collect the results of a run of site.yml
  swarm.cluster.swarm_summary:
  run_once: true
  register: decision
"""

RETURN = r"""
lines:
  description: What the run has changed, the state of the nodes, and the next step.
  returned: success
  type: list
  elements: str
working_manager:
  description: The manager for the group C(swarm_working_manager); empty if none has joined.
  returned: success
  type: str
"""
