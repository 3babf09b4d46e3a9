#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_encryption_plan
short_description: (Internal) Decide what a run does about the encryption between nodes
version_added: 0.13.0
description:
  - Compares C(swarm_encrypt_networks) with the swarm's state, which earlier tasks have read from a manager.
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
- name: Decide what this run does about encryption
  swarm.cluster.swarm_encryption_plan:
  run_once: true
  register: cluster_encryption
"""

RETURN = r"""
is_required:
  description: Whether each host needs WireGuard and its port.
  returned: success
  type: bool
checks_nodes:
  description: Whether all nodes are checked before any change.
  returned: success
  type: bool
opts_out:
  description: Whether the opt-out has to be stored.
  returned: success
  type: bool
opts_in:
  description: Whether the inventory turns encryption on.
  returned: success
  type: bool
verifies:
  description: Whether the run ends by waiting until the tunnels work.
  returned: success
  type: bool
manager:
  description: The manager that has reported the state; empty if none has.
  returned: success
  type: str
"""
