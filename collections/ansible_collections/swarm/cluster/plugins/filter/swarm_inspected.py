# SPDX-License-Identifier: Apache-2.0
"""Select the hosts whose facts do not come from a cache."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_inspected
short_description: (Internal) Select the hosts whose facts this run has gathered
version_added: 0.9.0
description:
  - With a fact cache, hosts that are unreachable or outside C(--limit) have the facts of an earlier run.
  - Internal to this collection's roles and playbooks.
options:
  _input:
    description: The variables of each host.
    type: list
    elements: dict
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
inspected: "{{ ansible_play_hosts_all | map('extract', hostvars) | swarm.cluster.swarm_inspected }}"
"""

RETURN = r"""
_value:
  description: The variables of the hosts that M(swarm.cluster.swarm_host_info) has inspected in this run.
  type: list
  elements: dict
"""

from typing import Any

from ansible_collections.swarm.cluster.plugins.plugin_utils import run_facts


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_inspected": run_facts.select_inspected}
