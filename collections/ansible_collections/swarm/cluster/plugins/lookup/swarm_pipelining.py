# SPDX-License-Identifier: Apache-2.0
"""Decide whether a play turns on pipelining."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_pipelining
short_description: (Internal) Decide whether a play turns on pipelining for a host
version_added: 0.10.0
description:
  - Leaves the user's settings unchanged, and takes account of sudo's C(requiretty).
  - Internal to this collection's playbooks.
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
ansible_pipelining: "{{ lookup('swarm.cluster.swarm_pipelining') or omit }}"
"""

RETURN = r"""
_raw:
  description: Whether to turn it on.
  type: list
  elements: bool
"""

from typing import Any

from ansible.plugins.lookup import LookupBase
from ansible_collections.swarm.cluster.plugins.plugin_utils import pipelining


class LookupModule(LookupBase):
    def run(self, terms: list[str], variables: Any = None, **_options: Any) -> list[bool]:  # noqa: ARG002
        return [pipelining.should_enable(self._templar, variables)]
