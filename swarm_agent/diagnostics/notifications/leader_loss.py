"""Lets a manager report that it has no leader. It cannot write to Raft then, so it has its own journal."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from swarm_agent.core.objects.findings import CRITICAL, Finding, FindingSet
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.diagnostics.notifications.journals import LocalJournal
from swarm_agent.diagnostics.notifications.notifier import Notifier, NotifierContext
from swarm_agent.diagnostics.notifications.rules import NO_LEADER

LASTING = 50 * SECOND  # with the time that an election may take, about a minute


def build_findings(hostname: str, explanation: str, *, has_leader: bool) -> FindingSet:
    """``explanation``: why there is no leader; "" also during an election."""
    if not explanation:
        return FindingSet(complete=has_leader)
    what = f"manager {hostname} has no leader"
    means = (
        "unless the other managers have a leader, nothing can be changed, failed tasks are not replaced, "
        "and tasks with automatic failover are killed"
    )
    loss = Finding(NO_LEADER, hostname, "leader", what, means, explanation, severity=CRITICAL, key=NO_LEADER)
    return FindingSet((loss,), complete=True)


async def report_leader_loss(
    context: NotifierContext,
    journal: LocalJournal,
    explain: Callable[[], str],
    has_leader: Callable[[], bool],
) -> None:
    """Until cancelled."""

    def observe() -> FindingSet:
        return build_findings(context.get_hostname(), explain(), has_leader=has_leader())

    async with asyncio.TaskGroup() as group:
        group.create_task(journal.save_changes())
        group.create_task(Notifier(context, journal, observe, lasting=LASTING, is_leader=False).run())
