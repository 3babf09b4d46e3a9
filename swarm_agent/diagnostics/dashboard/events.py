"""Recent events, from a manager's record of state changes and its audit log."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple

from swarm_agent.core.manager.audit import AuditEntry
from swarm_agent.diagnostics.dashboard.layout import slot
from swarm_agent.diagnostics.views.past import PastChange, PastNode, PastTask


class RecentEvent(NamedTuple):
    """``state`` selects the colour. ``similar``: how many earlier events it stands for."""

    at: int
    subject: str
    text: str
    state: str = ""
    similar: int = 0


def describe_change(change: PastChange, hosts: Mapping[str, str]) -> RecentEvent:
    """``hosts``: names by node id."""
    before, after = change.before, change.after
    row = after or before
    assert row is not None
    subject = f"node {row.name}" if isinstance(row, PastNode) else slot(row.service, row.slot)
    if after is None:
        return RecentEvent(change.at, subject, "removed" if isinstance(row, PastNode) else "stopped")
    if isinstance(after, PastTask):
        where = f" on {hosts[after.node_id]}" if after.node_id in hosts else ""
        text = f"{after.state}{where}{after.why and ': ' + after.why}"
    elif isinstance(before, PastNode) and before.name != change.id:  # it has no name before it connects
        fields = zip(PastNode._fields, before, after, strict=True)
        text = ", ".join(f"{name}: {old} → {new}" for name, old, new in fields if old != new)
    else:
        text = "registered" if after.name == change.id else "joined"
    return RecentEvent(change.at, subject, text, after.state)


def summarize_events(
    changes: Sequence[PastChange],
    audit: Sequence[AuditEntry],
    hosts: Mapping[str, str],
    limit: int,
    explained: Container[str] = (),
) -> list[RecentEvent]:
    """Newest first, like ``changes``. Similar events are merged, so that a crash loop hides nothing else.

    ``explained``: the services whose outage an incident describes. Their events are merged too.
    """
    keyed: list[tuple[object, RecentEvent]] = []
    for change in changes:
        row = change.after or change.before
        if isinstance(row, PastNode):
            if row.name != change.id:
                event = describe_change(change, hosts)
                keyed.append((event.text, event))
        elif row and change.after and (row.why or row.state not in ("pending", "starting")):
            subject = "" if row.service in explained else row.service
            keyed.append(((subject, row.state), describe_change(change, hosts)))
    for entry in reversed(audit[-limit:]):
        for one in entry.changes:
            if one.kind != "node":
                verb = "created" if not one.before else (one.action or "updated") if one.after else "removed"
                subject = f"{one.kind} {one.id if one.kind == 'stack' else one.name}"
                keyed.append(((entry.index, one.kind, verb), RecentEvent(entry.at, subject, verb)))
    merged: dict[object, RecentEvent] = {}
    for key, event in keyed:
        merged[key] = merged[key]._replace(similar=merged[key].similar + 1) if key in merged else event
    return sorted(merged.values(), key=lambda event: -event.at)[:limit]
