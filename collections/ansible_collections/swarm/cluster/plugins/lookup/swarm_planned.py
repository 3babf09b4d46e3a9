# SPDX-License-Identifier: Apache-2.0
"""Get the hosts or the optional tasks that site.yml has planned."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_planned
short_description: (Internal) Get the hosts or the optional tasks that site.yml has planned
version_added: 0.14.0
description:
  - Internal to this collection's playbooks.
  - Without a plan, as with C(--list-hosts), a play has all hosts of the swarm.
options:
  _terms:
    description: The name of a play in the plan, or V(tasks).
    required: true
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Converge the hosts
  hosts: "{{ q('swarm.cluster.swarm_planned', 'converge') }}"
"""

RETURN = r"""
_list:
  description: The patterns of the play's hosts, or the names of the task files.
  type: list
  elements: str
"""

from typing import Any

from ansible.plugins.lookup import LookupBase
from ansible_collections.swarm.cluster.plugins.plugin_utils import inventory_groups, planned


class LookupModule(LookupBase):
    def run(self, terms: list[str], variables: Any = None, **_options: Any) -> list[str]:
        if (lists := planned.read()) is None:
            names = inventory_groups.read_names(self._templar, variables)
            return [names.managers, names.workers]
        return lists.get(terms[0]) or ["!all"]
