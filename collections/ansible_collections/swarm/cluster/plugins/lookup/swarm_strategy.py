# SPDX-License-Identifier: Apache-2.0
"""Get a strategy with which hosts move in step."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_strategy
short_description: (Internal) Get a strategy with which hosts move in step
version_added: 0.12.0
description:
  - Returns the configured strategy, or its linear counterpart if hosts would run ahead of each other.
    A play that stated V(linear) instead would turn off Mitogen.
  - Internal to this collection's playbooks.
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
strategy: "{{ lookup('swarm.cluster.swarm_strategy') }}"
"""

RETURN = r"""
_raw:
  description: The name of the strategy.
  type: list
  elements: str
"""

import re
from typing import Any

from ansible import constants
from ansible.plugins.lookup import LookupBase


def make_linear(strategy: str) -> str:
    return re.sub(r"(^|\.|mitogen_)(free|host_pinned)$", r"\1linear", strategy)


class LookupModule(LookupBase):
    def run(self, _terms: list[str], variables: Any = None, **_options: Any) -> list[str]:  # noqa: ARG002
        return [make_linear(constants.DEFAULT_STRATEGY)]
