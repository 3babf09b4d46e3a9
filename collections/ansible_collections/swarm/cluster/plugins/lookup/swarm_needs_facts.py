# SPDX-License-Identifier: Apache-2.0
"""Get whether a setting of this run needs Ansible's facts."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_needs_facts
short_description: (Internal) Get whether a setting of this run needs Ansible's facts
version_added: 0.11.0
description:
  - Reads the result of a playbook's first task, for the keyword C(gather_facts) of a later play.
  - Internal to this collection's playbooks.
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
gather_facts: "{{ lookup('swarm.cluster.swarm_needs_facts') }}"
"""

RETURN = r"""
_raw:
  description: Whether to gather facts.
  type: list
  elements: bool
"""

from typing import Any

from ansible.plugins.lookup import LookupBase
from ansible_collections.swarm.cluster.plugins.plugin_utils.variable_check import RESULT


class LookupModule(LookupBase):
    def run(self, _terms: list[str], variables: Any = None, **_options: Any) -> list[bool]:
        # --list-tasks has no hostvars, and a host that was unreachable earlier has no result.
        hosts = variables["ansible_play_batch"] if "hostvars" in variables else ()
        results = (variables["hostvars"].raw_get(host).get(RESULT) for host in hosts)
        return [next((bool(one.get("needs_facts")) for one in results if one), False)]
