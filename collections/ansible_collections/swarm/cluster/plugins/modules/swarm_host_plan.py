#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_host_plan
short_description: (Internal) Find out why a host needs the roles
version_added: 0.14.0
description:
  - Validates the roles' variables and, on a running member, runs the roles' steps in check mode.
  - Internal to this collection's roles and playbooks.
extends_documentation_fragment:
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
attributes:
  action_group:
    support: none
    membership: []
options:
  program:
    description: The options of M(swarm.cluster.swarm_program).
    type: dict
    required: true
  steps:
    description: The steps of the roles, as for M(swarm.cluster.swarm_converge).
    type: list
    elements: dict
    required: true
  due:
    description: Whether each kind of the roles' other work is due.
    type: dict
    required: true
  proxy_steps:
    description: The steps of the reverse proxy.
    type: list
    elements: dict
    required: true
  proxy_due:
    description: Its other work.
    type: dict
    required: true
  wishes:
    description: Values that are added to the result, for M(swarm.cluster.swarm_plan).
    type: dict
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Compare the program alone
  swarm.cluster.swarm_host_plan:
    program: {source: /srv/swarm-agent}
    steps: []
    due: {}
    proxy_steps: []
    proxy_due: {}
    wishes: {}
"""

RETURN = r"""
reasons:
  description: What the roles of the engine and the agent would do.
  type: list
  elements: str
  returned: success
proxy_reasons:
  description: What the reverse proxy's tasks would do.
  type: list
  elements: str
  returned: success
"""
