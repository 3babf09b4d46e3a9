#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_deployer
short_description: (Internal) Choose the manager that applies the lists of workloads
version_added: 0.12.0
description:
  - Fails with each manager's reason if none works.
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
- name: Choose the manager that applies the lists of workloads
  swarm.cluster.swarm_deployer:
  run_once: true
  register: decision
"""

RETURN = r"""
hosts:
  description: The hosts that stay in the play. The first one's variables are applied. Empty without lists.
  returned: success
  type: list
  elements: str
manager:
  description: The manager that gets the requests; empty in the prediction of a new swarm.
  returned: success
  type: str
"""
