# SPDX-License-Identifier: Apache-2.0
"""List the hosts that this run has seen as working managers."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_known_managers
short_description: (Internal) List the hosts that this run has seen as working managers
version_added: 0.12.0
description:
  - A manager that an earlier play has found or created comes first, because the facts may be older than that.
  - Internal to this collection's roles.
options:
  _input:
    description: The variable C(hostvars).
    type: dict
    required: true
  hosts:
    description: The hosts that count if this run's facts show them as managers.
    type: list
    elements: str
    required: true
  found_by:
    description: The hosts whose C(swarm_manager_seed) counts.
    type: list
    elements: str
    default: []
positional: hosts, found_by
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
known: "{{ hostvars | swarm.cluster.swarm_known_managers(managers, found_by=managers) }}"
"""

RETURN = r"""
_value:
  description: The hosts' names, in the order in which to query them.
  type: list
  elements: str
"""

from collections.abc import Iterable, Mapping
from typing import Any

from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables, get_facts


def list_known_managers(
    hostvars: Mapping[str, Variables], hosts: Iterable[str], found_by: Iterable[str] = ()
) -> list[str]:
    """Return the managers that earlier plays have found, and then those that this run's facts show."""
    found = [hostvars[name].get("swarm_manager_seed") for name in found_by]
    seen = [name for name in hosts if get_facts(hostvars[name]).get("swarm", {}).get("manager")]
    return list(dict.fromkeys(name for name in (*found, *seen) if name))


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_known_managers": list_known_managers}
