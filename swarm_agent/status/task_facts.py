"""The summary of a task that waiting commands, the dashboard and ``swarmctl top`` show. Pure."""

from __future__ import annotations

import msgspec

from swarm_agent.core.control.slot_states import CRASH_LOOP, count_failures
from swarm_agent.core.control.tasks import is_fenced, lost_node
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Node, Reason, Task
from swarm_agent.core.store import Store


class Fact(msgspec.Struct, frozen=True, rename="pascal"):
    """Base of all facts. Times are nanoseconds since the epoch, 0 for never; sizes are bytes."""


class TaskFact(Fact, frozen=True):
    """``state``, ``wanted``: Docker's words; ``why``: what keeps it from running, or its last error;
    "" for nothing. ``revision``: of its service, 0 if unknown."""

    id: str
    service: str
    slot: int
    node: str
    state: str
    wanted: str
    since: int
    why: str = ""
    revision: int = 0
    failures: int = 0  # early exits in a row before it; 0 once it has run for a while
    warning: str = ""  # such as that it runs on an empty or older copy of its volume
    summary: str = ""  # the state as our views show it, such as "crash loop"


def node_name(node: Node) -> str:
    return node.description.hostname or node.id


def reason_text(reason: Reason) -> str:
    return f"{reason.text} ({reason.best})" if reason.best else reason.text


def task_fact(store: Store, task: Task, now: int = 0) -> TaskFact:
    node = store.nodes.get(task.node_id)
    status, revision = task.status, store.revisions.get(task.revision_id)
    is_lost = lost_node(node) or (status.state == TaskState.RUNNING and is_fenced(store, task))
    state = "lost" if task.node_id and is_lost else status.state.word
    failures = count_failures(store, task, now or store.now)
    return TaskFact(
        task.id,
        task.service_name,
        task.slot,
        node_name(node) if node is not None else "",
        state,
        task.desired_state.word,
        status.timestamp or task.created_at,
        status.err or "; ".join(map(reason_text, task.reasons)) if not task.node_id or status.err else "",
        revision.number if revision is not None else 0,
        failures,
        get_task_warning(task),
        summarize_task(state, failures),
    )


def get_task_warning(task: Task) -> str:
    return "; ".join(reason.text for reason in task.reasons if reason.code == "volume-moved")


def summarize_task(state: str, failures: int) -> str:
    """Docker's task state "ready" means "not started yet", which is where a crashing task mostly is."""
    starting = state in ("assigned", "accepted", "preparing", "ready", "starting")
    if failures >= CRASH_LOOP and (starting or state == "running"):
        return "crash loop"
    if starting:
        return "restarting" if failures else "starting"
    return state
