#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
# ruff: noqa: EXE001 - Ansible requires this shebang, and a file that is not executable
"""The documentation of the action of the same name."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_converge
short_description: (Internal) Run several modules in one call to the host
version_added: 0.14.0
description:
  - Runs the steps in order until one fails, and prints their changes.
  - Internal to this collection's roles and playbooks.
extends_documentation_fragment:
  - swarm.cluster.attributes
attributes:
  check_mode:
    support: full
  diff_mode:
    support: full
  idempotent:
    support: full
  action_group:
    support: none
    membership: []
options:
  steps:
    description: Each has the name of one of our modules with its options, and may have a boolean C(when).
    type: list
    elements: dict
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Write a file, and start its reader
  swarm.cluster.swarm_converge:
    steps:
      - swarm_files:
          files: [{path: /etc/example.conf, content: ""}]
      - swarm_unit: {units: [example.service], state: started}
"""

RETURN = r"""
paths:
  description: The files that have changed, or would change.
  type: list
  elements: str
  returned: success
"""
