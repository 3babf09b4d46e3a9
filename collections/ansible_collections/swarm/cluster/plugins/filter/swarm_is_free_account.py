# SPDX-License-Identifier: Apache-2.0
"""Decide whether a name is free for the SSH account and its group."""

from __future__ import annotations

DOCUMENTATION = r"""
name: swarm_is_free_account
short_description: (Internal) Decide whether a name is free for the SSH account and its group
version_added: 0.12.0
description:
  - The name must be valid, and no account may have it. A group may have it only if that group is empty.
  - Internal to this collection's roles.
options:
  _input:
    description: The name.
    type: str
    required: true
  entries:
    description: The facts of M(ansible.builtin.getent) for the account, the group, and all local accounts.
    type: list
    elements: dict
    required: true
positional: entries
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
is_free: "{{ 'deploy' | swarm.cluster.swarm_is_free_account([account, group, local_accounts]) }}"
"""

RETURN = r"""
_value:
  description: Whether the role may create the account.
  type: bool
"""

import re
from collections.abc import Iterable, Mapping
from typing import Any


def is_free_account(name: str, entries: Iterable[Mapping[str, Any]]) -> bool:
    """Return whether the role may create the account. getent's fields begin after the name."""
    account, group, local = entries
    if not re.fullmatch(r"[a-z_][a-z0-9_-]{0,30}", str(name)) or account["getent_passwd"][name] is not None:
        return False
    if not (fields := group["getent_group"][name]):
        return True
    gid, members = fields[1], fields[-1]
    return not members and not any(list(one[2:3]) == [gid] for one in local["getent_passwd"].values())


class FilterModule:
    def filters(self) -> dict[str, Any]:
        return {"swarm_is_free_account": is_free_account}
