# SPDX-License-Identifier: Apache-2.0
"""PRIVATE to this collection: the typed causes of the swarm's refusals."""

from __future__ import annotations

from typing import NamedTuple

from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError

Missing = tuple[str, str]  # kind and name
_DECLARABLE = ("secret", "config", "network", "backup target")


class Conflict(NamedTuple):
    """``reason``: missing, in_use, second_writer or empty_start. ``holder``: the other service, if known."""

    reason: str
    kind: str
    name: str
    holder: str = ""


def list_conflicts(error: ApiError) -> list[Conflict]:
    """Return all causes of an error, or none."""
    return [Conflict(one["Reason"], one["Kind"], one["Name"], one["Holder"]) for one in error.conflicts]


def list_missing(error: ApiError, kinds: tuple[str, ...] = _DECLARABLE) -> list[Missing]:
    """Return the objects of these kinds whose absence has caused the error."""
    missing = (one for one in list_conflicts(error) if one.reason == "missing")
    return [(one.kind, one.name) for one in missing if one.kind in kinds]
