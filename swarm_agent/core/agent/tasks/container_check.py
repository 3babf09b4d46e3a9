"""Compares the engine's containers with the tasks of this node, and these with those that the leader has assigned to it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.agent.tasks.strays import LabelledContainer, strays
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.examination import Trouble

STUCK_S = 10.0  # a container that takes no longer to stop or remove is not worth a word


def with_engine(
    found: Collection[LabelledContainer], runners: Mapping[str, Runner], leaving: Collection[str]
) -> list[Trouble]:
    """Containers that belong to no task, and tasks that run without a container. Both may only be about to end. Arguments as for ``strays``."""
    names = {task_id: runner.controller.names for task_id, runner in runners.items()}
    troubles = [
        Trouble(
            code="CONTAINER_STRAY",
            entry=f"container {container.names[0] if container.names else container.id[:12]}",
            what="it has the swarm's label, but belongs to no task of this node, and could not be removed",
        )
        for container in strays(found, names, leaving)
    ]
    running = {name for container in found if container.running for name in container.names}
    troubles += [
        Trouble(
            code="CONTAINER_MISSING",
            entry=f"container {runner.task.name}",
            what="it is not running, although its task is reported as running",
        )
        for runner in runners.values()
        if runner.status.state == TaskState.RUNNING
        and runner.desired <= TaskState.RUNNING
        and running.isdisjoint(runner.controller.names)
    ]
    return troubles


def stuck(runners: Iterable[Runner], now: float) -> list[Trouble]:
    """Containers that do not end. ``now``: of the event loop."""
    return [
        Trouble(
            code="CONTAINER_STUCK",
            entry=f"container {runner.task.name}",
            what=f"it cannot be stopped or removed: {runner.stuck.why}",
        )
        for runner in runners
        if runner.stuck is not None and now - runner.stuck.since >= STUCK_S
    ]


def with_leader(
    wanted: Mapping[str, int], runners: Mapping[str, Runner], waiting: Collection[str]
) -> list[Trouble]:
    """Where this node's tasks differ from those that the leader has assigned to it: ``wanted``, each with its desired state. ``waiting``: tasks that start
    once their old container is gone."""
    troubles = []
    for task_id in sorted(wanted.keys() | runners.keys() | set(waiting)):
        runner = runners.get(task_id)
        if task_id not in wanted:
            what = "this node has the task, but the leader has not assigned it here"
        elif runner is None and task_id not in waiting:
            what = "the leader has assigned the task, but this node has not received it"
        elif runner is not None and runner.desired < wanted[task_id]:
            what = f"this node has not received its desired state ({TaskState(wanted[task_id]).word})"
        else:
            continue
        troubles.append(Trouble(code="STATE_DIFFERS", entry=f"task {task_id}", what=what))
    return troubles
