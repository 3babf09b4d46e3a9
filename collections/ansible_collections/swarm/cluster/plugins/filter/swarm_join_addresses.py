# SPDX-License-Identifier: Apache-2.0
"""Get the addresses through which a host joins."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_join_addresses
short_description: (Internal) Get the addresses through which a host joins
version_added: 0.12.0
description:
  - Fails if there are none, because M(swarm.cluster.swarm_member) would then create a swarm.
  - Internal to this collection's roles.
options:
  _input:
    description: The result of M(swarm.cluster.swarm_info) on a manager.
    type: dict
    required: true
  check_mode:
    description: Whether the swarm may exist only in a prediction.
    type: bool
    default: false
positional: check_mode
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
remote_addrs: "{{ found | swarm.cluster.swarm_join_addresses(ansible_check_mode) }}"
"""

RETURN = r"""
_value:
  description: At least one address.
  type: list
  elements: str
"""

from collections.abc import Mapping
from typing import Any

from ansible.errors import AnsibleFilterError


def get_join_addresses(swarm: Mapping[str, Any], check_mode: bool = False) -> list[str]:
    if addresses := swarm.get("managers"):
        return list(addresses)
    if check_mode:
        return ["to be known then"]
    raise AnsibleFilterError(
        "the host was not joined, because no manager has returned an address to join through. "
        "See systemctl status swarm-agent on the managers, and run the playbook again"
    )


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_join_addresses": get_join_addresses}
