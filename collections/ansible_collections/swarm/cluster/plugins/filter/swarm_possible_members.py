# SPDX-License-Identifier: Apache-2.0
"""List the hosts whose facts show that a swarm may exist, although no manager responds."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_possible_members
short_description: (Internal) List the hosts whose facts show that a swarm may exist
version_added: 0.12.0
description:
  - These are the active members, and the managers and leaving hosts outside the play that have a stored
    membership. The agent of such a host may be stopped or locked.
  - Only the facts of this run count.
  - Internal to this collection's roles.
options:
  _input:
    description: The variable C(hostvars).
    type: dict
    required: true
  managers:
    description: The names of the managers that stay.
    type: list
    elements: str
    required: true
  workers:
    description: The names of the workers that stay.
    type: list
    elements: str
    required: true
  absent:
    description: The names of the hosts that are to leave.
    type: list
    elements: str
    required: true
  play_hosts:
    description: The hosts of the play that have not failed.
    type: list
    elements: str
    required: true
positional: managers, workers, absent, play_hosts
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
members: "{{ hostvars | swarm.cluster.swarm_possible_members(managers, workers, [], ansible_play_hosts) }}"
"""

RETURN = r"""
_value:
  description: The hosts' names.
  type: list
  elements: str
"""

from collections.abc import Mapping, Sequence
from typing import Any

from ansible_collections.swarm.cluster.plugins.plugin_utils.run_facts import Variables, get_facts


def list_possible_members(
    hostvars: Mapping[str, Variables],
    managers: Sequence[str],
    workers: Sequence[str],
    absent: Sequence[str],
    play_hosts: Sequence[str],
) -> list[str]:
    facts = {name: get_facts(hostvars[name]) for name in (*managers, *workers, *absent)}
    active = [name for name in (*managers, *workers) if facts[name].get("swarm", {}).get("state") == "active"]
    outside = [name for name in (*managers, *absent) if name not in play_hosts]
    stored = [name for name in outside if facts[name].get("stored", {}).get("node_id")]
    return list(dict.fromkeys([*active, *stored]))


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_possible_members": list_possible_members}
