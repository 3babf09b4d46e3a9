#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Examine all nodes of a swarm."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_doctor_info
short_description: Run diagnostics on all nodes
version_added: 0.1.0
description:
  - Returns the findings of C(swarmctl doctor), except muted ones.
  - Must run on a manager.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options: {}
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Run swarm diagnostics
  swarm.cluster.swarm_doctor_info:
  register: doctor

- name: Fail if there are findings
  ansible.builtin.assert:
    that: doctor.findings == []
    fail_msg: "{{ doctor.findings }}"
"""

RETURN = r"""
findings:
  description: The findings, each with code, node, consequence (C(Means)) and remedy (C(Do)).
  returned: success
  type: list
  elements: dict
  sample: [{"Code": "dns-missing", "Node": "host-2", "What": "...", "Means": "...", "Do": "..."}]
paths:
  description: For each pair of nodes, the latency in milliseconds, and whether packets of full size pass.
  returned: success
  type: list
  elements: dict
"""

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _outcome
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule


def main():
    module = PrivateOptionsModule(argument_spec=dict(_client.ARGUMENTS), supports_check_mode=True)

    def run():
        client = _client.Client.of(module)
        _client.require_manager(client)
        found = client.get("/swarm-agent/doctor")
        return {"changed": False, "findings": found["Findings"], "paths": found["Paths"]}

    _outcome.finish(module, "swarm_doctor_info", run)


if __name__ == "__main__":
    main()
