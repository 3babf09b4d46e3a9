"""Decides whether a running task has outlived a monitor period.

Silence is no evidence, because an exit may not have been reported yet. When the period is over, the leader
writes it into the task, and the task's node confirms that the process still runs. A node of the previous
release cannot confirm, so it only has to be connected.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.store import Change, View

MAX_REQUESTS = 500  # in one pass; the confirmations lead to the next one

Request = tuple[Task, int]
"""A task, and the period that its node is to confirm."""


def has_outlived(view: View, task: Task, period: int, now: int) -> bool:
    if _can_confirm(view, task):
        return task.status.ran_for >= period
    node = view.nodes.get(task.node_id)
    return node is not None and node.status.state == NodeState.READY and now >= task.updated_at + period


def request_confirmations(tx: Transaction, requests: Iterable[Request]) -> None:
    """Write each period into its task. An unanswered request for a shorter one is answered first."""
    current = ((tx.view.tasks.get(task.id), period) for task, period in requests)
    due = (
        replace(task, monitor=period)
        for task, period in current
        if task is not None
        and _can_confirm(tx.view, task)
        and not (is_unanswered(task) and task.monitor <= period)
    )
    for task in itertools.islice(due, MAX_REQUESTS):
        tx.put(task)


def is_unanswered(task: Task) -> bool:
    """Return whether the task's node has been asked for a confirmation, and has not given it yet."""
    return task.status.ran_for < task.monitor


def is_confirmation(change: Change) -> bool:
    old, new = change.old, change.new
    return old is not None and new is not None and old.status.ran_for != new.status.ran_for


def _can_confirm(view: View, task: Task) -> bool:
    node, cluster = view.nodes.get(task.node_id), view.cluster
    return bool(node and cluster and features.is_upgraded(min(node.feature_level, cluster.feature_level)))
