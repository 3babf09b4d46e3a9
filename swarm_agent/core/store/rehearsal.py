"""A rehearsal is a restored swarm that must not act as production. Pure.

The mode is in the first snapshot of the swarm's log and never changes, so no part ever runs without it.

1. It writes to no backup repository, and runs no schedule, notification, heartbeat or ACME request.
2. It has no address of production's nodes.
3. Unless it is ``CONNECTED``, all its tasks are treated like those on internal networks. A task that could
   reach the outside in another way gets no node.
"""

from __future__ import annotations

from typing import Final

from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.store import View

ISOLATED: Final = "isolated"
CONNECTED: Final = "connected"
REASON: Final = "rehearsal"  # the code of a pending task's reason


def get_mode(view: View) -> str:
    return view.cluster.rehearsal if view.cluster is not None else ""


def is_active(view: View) -> bool:
    return bool(get_mode(view))


def is_isolated(view: View) -> bool:
    return get_mode(view) == ISOLATED


def is_production_node(view: View, node_id: str) -> bool:
    """Return whether a node is only down in this rehearsal. No advice may be to switch it off."""
    node = view.nodes.get(node_id)
    return is_active(view) and (node is None or not node.status.addr)


def refuse(view: View, action: str) -> None:
    """Raise FailedPrecondition in a rehearsal. ``action``: what it does not do."""
    if is_active(view):
        raise FailedPrecondition(f"this swarm is a rehearsal, which does not {action}")


def describe(view: View) -> str:
    calls = "cannot" if is_isolated(view) else "can"
    return (
        "this swarm is a rehearsal: it runs no backups, schedules, notifications or ACME orders, "
        f"and its tasks {calls} call outside services"
    )
