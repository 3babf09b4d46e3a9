# SPDX-License-Identifier: Apache-2.0
"""List the hosts of the swarm's inventory groups."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_hosts
short_description: (Internal) List the hosts of the swarm's inventory groups
version_added: 0.9.0
description:
  - Follows C(swarm_managers_group), C(swarm_workers_group) and C(swarm_proxies_group).
  - Internal to this collection's roles and playbooks.
options:
  _terms:
    description: Any of V(managers), V(workers) and V(proxies).
    type: list
    elements: str
    required: true
  state:
    description: The C(swarm_node_state) of the hosts to list.
    type: str
    choices: [present, absent, lost]
    default: present
    version_added: 0.10.0
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
members: "{{ q('swarm.cluster.swarm_hosts', 'managers', 'workers') }}"
"""

RETURN = r"""
_raw:
  description: The hosts, including those outside C(--limit).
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
            return []
        hosts = [host for kind in terms for host in variables["groups"].get(getattr(names, kind), ())]
        return node_states.select_hosts(self._templar, variables, hosts, options.get("state", "present"))
