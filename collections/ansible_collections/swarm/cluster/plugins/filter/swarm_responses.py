# SPDX-License-Identifier: Apache-2.0
"""Sort the hosts of a loop over ``swarm_info`` by their responses."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_responses
short_description: (Internal) Sort the hosts of a loop over swarm_info by their responses
version_added: 0.12.0
description:
  - Hosts that the loop has skipped are left out.
  - Internal to this collection's roles.
options:
  _input:
    description: The registered result of M(swarm.cluster.swarm_info), in a loop over the names of hosts.
    type: dict
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
unreached: "{{ (asked | swarm.cluster.swarm_responses).unreached }}"
"""

RETURN = r"""
_value:
  description: The responses. The class C(ManagerResponses) describes the keys.
  type: dict
"""

from collections.abc import Mapping
from typing import Any, TypedDict


class ManagerResponses(TypedDict):
    swarm: Mapping[str, Any]  # the first result that has the nodes, whose ``item`` is the host; may be empty
    members: list[str]  # the hosts that have a stored membership
    unreached: list[str]  # the hosts on which the module did not return a state
    reasons: list[str]  # "HOST: REASON" for each host, for the error that none has returned the nodes


def sort_responses(registered: Mapping[str, Any]) -> ManagerResponses:
    results = [one for one in registered.get("results", ()) if not one.get("skipped")]
    return {
        "swarm": next((one for one in results if one.get("nodes")), {}),
        "members": [one["item"] for one in results if one.get("member")],
        "unreached": [one["item"] for one in results if "state" not in one],
        "reasons": [
            f"{one['item']}: {one.get('reason') or one.get('msg') or 'no answer'}" for one in results
        ],
    }


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_responses": sort_responses}
