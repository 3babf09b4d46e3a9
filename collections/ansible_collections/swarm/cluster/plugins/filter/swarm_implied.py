# SPDX-License-Identifier: Apache-2.0
"""Derive the hosts' settings that the swarm's declarations need."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_implied
short_description: (Internal) Derive the hosts' settings that the swarm's declarations need
version_added: 0.13.0
description:
  - A backup target needs the volume tools, and an identity with SSH keys needs the account.
  - Internal to this collection's roles.
options:
  _input:
    description: The value of C(swarm_backup_targets).
    type: raw
    required: true
  identities:
    description: The value of C(swarm_identities).
    type: raw
    required: true
positional: identities
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
implied: "{{ swarm_backup_targets | swarm.cluster.swarm_implied(swarm_identities) }}"
"""

RETURN = r"""
_value:
  description: The defaults of C(swarm_agent_volumes) and C(swarm_agent_ssh_account), by name.
  type: dict
"""

from collections.abc import Mapping
from typing import Any

from ansible.module_utils.common.validation import check_type_dict


def derive_implied(targets: Any, identities: Any) -> dict[str, Any]:
    """Return the variables' defaults. In an INI inventory, a dictionary may be a string."""
    has_keys = any(
        isinstance(one, Mapping) and one.get("ssh_keys") and one.get("state") != "absent"
        for one in check_type_dict(identities or {}).values()
    )
    return {
        "swarm_agent_volumes": bool(check_type_dict(targets or {})),
        "swarm_agent_ssh_account": "swarm" if has_keys else "",
    }


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_implied": derive_implied}
