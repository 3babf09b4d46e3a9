# SPDX-License-Identifier: Apache-2.0
"""List the agent's units that need a restart, from a host's facts."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_outdated_units
short_description: (Internal) List the agent's units whose process is outdated
version_added: 0.8.0
description:
  - Internal to this collection's roles and playbooks.
positional: version, files, written
options:
  _input:
    description: The fact C(cluster_host.units).
    type: dict
    required: true
  version:
    description: The desired version.
    type: str
    required: true
  files:
    description: The desired files, as for M(swarm.cluster.swarm_files). Not compared if omitted.
    type: list
    elements: dict
  written:
    description: The paths that have changed since the facts were gathered.
    type: list
    elements: str
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
outdated: "{{ ansible_facts.cluster_host.units | swarm.cluster.swarm_outdated_units(program.wanted) }}"
"""

RETURN = r"""
_value:
  description: The names of the units, sorted. A unit without a process is not among them.
  type: list
  elements: str
"""

from typing import Any

from ansible_collections.swarm.cluster.plugins.module_utils._stale_units import list_stale


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_outdated_units": list_stale}
