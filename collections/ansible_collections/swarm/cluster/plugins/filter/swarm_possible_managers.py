# SPDX-License-Identifier: Apache-2.0
"""List the hosts to ask for the swarm's nodes."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_possible_managers
short_description: (Internal) List the hosts to ask for the swarm's nodes
version_added: 0.14.0
description:
  - A manager that an earlier play has found or created comes first, because the facts may be older than that.
    Then follow those that this run's facts show, the uninspected ones, and those that it will demote.
  - Internal to this collection's roles.
options:
  _input:
    description: The variable C(hostvars).
    type: dict
    required: true
  hosts:
    description: The hosts in the lists C(managers), C(absent) for the managers that leave, and C(workers).
    type: dict
    required: true
positional: hosts
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
asked: "{{ (hostvars | swarm.cluster.swarm_possible_managers(swarm_manager_groups)).all }}"
"""

RETURN = r"""
_value:
  description: The list C(all), in that order, and C(known), which this run has seen as managers.
  type: dict
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables, get_facts


def list_possible_managers(
    hostvars: Mapping[str, Variables], hosts: Mapping[str, Sequence[str]]
) -> dict[str, list[str]]:
    def select_seen(names: Iterable[str]) -> list[str]:
        """Those with a leader come first."""
        states = {name: get_facts(hostvars[name]).get("swarm", {}) for name in names}
        seen = [name for name, swarm in states.items() if swarm.get("manager")]
        return sorted(seen, key=lambda name: bool(states[name].get("reason")))

    # The absent managers and the workers are the only members if the whole group is being replaced.
    listed = [*hosts["managers"], *hosts["absent"]]
    found = filter(None, (hostvars[name].get("swarm_manager_seed") for name in hosts["managers"]))
    known, demoted = [*found, *select_seen(listed)], select_seen(hosts["workers"])
    uninspected = [name for name in listed if not get_facts(hostvars[name])]
    return {"all": list(dict.fromkeys([*known, *uninspected, *demoted])), "known": [*known, *demoted]}


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_possible_managers": list_possible_managers}
