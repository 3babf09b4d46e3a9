# SPDX-License-Identifier: Apache-2.0
"""Collect the settings of a new swarm from its managers."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_creation_settings
short_description: (Internal) Collect the settings of a new swarm from its managers
version_added: 0.12.0
description:
  - Managers that define such a setting agree on its value, but not all of them need to define it.
  - Internal to this collection's roles.
options:
  _input:
    description: The variables of each manager.
    type: list
    elements: dict
    required: true
  founder:
    description: The variables of the manager that creates the swarm.
    type: dict
    required: true
positional: founder
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
stated: "{{ managers | map('extract', hostvars) | swarm.cluster.swarm_creation_settings(own) }}"
"""

RETURN = r"""
_value:
  description: The value of each setting that only other managers define.
  type: dict
"""

from collections.abc import Iterable
from typing import Any

from ansible_collections.swarm.cluster.plugins.plugin_utils.shared_variables import OF_NEW_SWARM, Variables


def collect_settings(managers: Iterable[Variables], founder: Variables) -> dict[str, Any]:
    lacking = [name for name in OF_NEW_SWARM if name not in founder]
    found: dict[str, Any] = {}
    for own in managers:
        found |= {name: own[name] for name in lacking if name in own and name not in found}
    return found


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_creation_settings": collect_settings}
