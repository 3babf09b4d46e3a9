"""Helpers for tests of updates and restarts on a ``ModelCluster``."""

from __future__ import annotations

from collections import Counter

from msgspec.structs import replace

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import NODE_FAULT
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.conditions import ENGINE_DISK, NodeCondition
from swarm_agent.core.objects.stored.records import Task, UpdateStatus
from swarm_agent.diagnostics.findings.explain import standing
from tests.lib.levels import NEWEST
from tests.lib.model_cluster import ModelCluster


def make_cluster(nodes: int = 3, level: int = NEWEST) -> ModelCluster:
    """The image "missing" cannot be pulled, and "bad" fails when it is started."""
    c = ModelCluster(level=level)
    for number in range(1, nodes + 1):
        c.add_node(f"n{number}")
    c.prepares = lambda task: c.image_of(task) != "missing"
    c.outcome = lambda task: TaskState.FAILED if c.image_of(task) == "bad" else TaskState.RUNNING
    c.settle()
    return c


def count_images(c: ModelCluster, service_id: str) -> dict[str, int]:
    return dict(Counter(map(c.image_of, c.running(service_id))))


def get_status(c: ModelCluster, service_id: str) -> UpdateStatus:
    return c.service(service_id).update_status or UpdateStatus(state="", message="")


def set_disk_full(c: ModelCluster, name: str, full: bool = True) -> None:
    node = c.node(name)
    conditions = (NodeCondition(type=ENGINE_DISK, message="disk is full", since=c.now),) if full else ()
    c.write(replace(node, description=replace(node.description, conditions=conditions)))


def end_by_node_fault(c: ModelCluster, task: Task, state: TaskState = TaskState.FAILED) -> None:
    status = replace(
        task.status,
        state=state,
        message=NODE_FAULT,
        message_code=Cause.NODE_FAULT,
        timestamp=c.now,
        finished_at=c.now,
    )
    c.write(replace(task, status=status))


def explain(c: ModelCluster, service_id: str) -> str:
    """All notes of ``swarmctl why``."""
    report = standing(c.store, c.controllers.usage, c.service(service_id), c.now)
    return "\n".join([*report.notes, *(note for task in report.tasks for note in task.notes)])
