# SPDX-License-Identifier: Apache-2.0
"""Get the names of the swarm's inventory groups."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_group
short_description: (Internal) Get the names of the swarm's inventory groups
version_added: 0.9.0
description:
  - Follows C(swarm_managers_group), C(swarm_workers_group) and C(swarm_proxies_group).
  - In a play's C(hosts), leaves out the hosts whose C(swarm_node_state) is not V(present).
  - Internal to this collection's roles and playbooks.
options:
  _terms:
    description: Any of V(managers), V(workers) and V(proxies).
    type: list
    elements: str
    required: true
  state:
    description: In a play's C(hosts), select the hosts with this C(swarm_node_state) instead.
    type: str
    choices: [present, absent, lost, any]
    default: present
    version_added: 0.12.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
members: "{{ q('swarm.cluster.swarm_group', 'managers', 'workers') }}"
"""

RETURN = r"""
_raw:
  description: The names of the groups or of their present hosts, or a pattern that matches no host.
  type: list
  elements: str
"""

from typing import Any

from ansible.plugins.lookup import LookupBase
from ansible_collections.swarm.cluster.plugins.plugin_utils import inventory_groups, node_states


class LookupModule(LookupBase):
    def run(self, terms: list[str], variables: Any = None, **options: Any) -> list[str]:
        names = inventory_groups.resolve_names(self._templar, variables)
        if names is None:
            return ["!all"]
        groups = [getattr(names, kind) for kind in terms]
        state = options.get("state", node_states.PRESENT)
        if "inventory_hostname" in variables or state == "any":
            return groups
        hosts = [host for group in groups for host in variables["groups"].get(group, ())]
        selected = node_states.select_hosts(self._templar, variables, hosts, state)
        return groups if selected == hosts else selected or ["!all"]
