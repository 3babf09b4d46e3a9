#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_scope
short_description: (Internal) Decide what the tags select in site.yml
version_added: 0.12.0
description:
  - A run that selects only the workloads contacts only one manager.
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
- name: Decide what the tags select in site.yml
  swarm.cluster.swarm_scope:
  run_once: true
  register: decision
"""

RETURN = r"""
scope:
  description: V(hosts), V(workloads), or V(none) if only the user's own plays are selected.
  returned: success
  type: str
"""
