# SPDX-License-Identifier: Apache-2.0
"""Select the managers whose agent reports no error."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_working_managers
short_description: (Internal) Select the managers whose agent reports no error
version_added: 0.12.0
description:
  - Reads the facts that this run has gathered.
  - Internal to this collection's roles.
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
working: "{{ ansible_play_hosts | map('extract', hostvars) | swarm.cluster.swarm_working_managers }}"
"""

RETURN = r"""
_value:
  description: The names of those hosts.
  type: list
  elements: str
"""

from collections.abc import Iterable
from typing import Any

from ansible_collections.swarm.cluster.plugins.plugin_utils import run_facts


def list_working(hosts: Iterable[run_facts.Variables]) -> list[str]:
    return [own["inventory_hostname"] for own in hosts if not run_facts.describe_unfit_manager(own)]


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_working_managers": list_working}
