"""A cluster on paper: a store, the real controllers, nodes that obey at once, and a clock that is turned by hand. Pure.

It answers what would happen (``what_if``), and is the base of the tests' cluster. :meth:`ClusterModel.settle` applies passes and node reports until nothing changes any more.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Sequence

import msgspec

from swarm_agent.core.control.controllers import Controllers
from swarm_agent.core.control.extensions import ControlExtensions
from swarm_agent.core.control.tasks import get_mounts, predict_state
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.ids import new_id
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import AnyRecord, ContainerStatus, Node, Task, TaskStatus
from swarm_agent.core.objects.volumes import is_directory
from swarm_agent.core.store import Change, Group, Put, Store, StoreEntry, encode_entry

STEPS = 500  # a cluster settles in far fewer


class ClusterModel:
    """Owns ``store`` from now on. ``now``: nanoseconds since the epoch."""

    def __init__(self, store: Store, extensions: ControlExtensions, now: int, seed: int = 1) -> None:
        self.now = now
        self.store = store
        self.rng = random.Random(seed)
        self.frozen: set[str] = set()  # nodes that report nothing
        self.prepares: Callable[[Task], bool] = lambda _: True  # whether a task's container can be made
        self.outcome: Callable[[Task], TaskState] = lambda _: (
            TaskState.RUNNING
        )  # what becomes of a task that is started
        self.controllers = Controllers(store, self.id, extensions)
        self._due: dict[str, None] = dict.fromkeys(
            task.id for task in store.tasks.all()
        )  # tasks whose nodes may have something to report
        store.watch(self._on_commit)

    def _on_commit(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        self.controllers.changed(changes)
        for change in changes:
            if isinstance(change.row, Task):
                self._due[change.row.id] = None

    def id(self) -> str:
        return new_id(self.rng)

    # --- writing -----------------------------------------------------------------------------------------------
    def commit(self, groups: tuple[Group, ...]) -> tuple[bool, ...]:
        return self.store.apply(self.store.index + 1, 1, encode_entry(StoreEntry(self.now, groups))).accepted

    def write(self, *rows: AnyRecord) -> None:
        writes = []
        for row in rows:
            stored = self.store.tables[type(row)].get(row.id)
            writes.append(Put(row, 0 if stored is None else stored.version))
        assert self.commit((Group("model", tuple(writes)),)) == (True,)

    # --- time --------------------------------------------------------------------------------------------------
    def step(self) -> bool:
        """One pass and one report of every node; whether anything changed."""
        before = self.store.index
        while self.controllers.next_wake() is not None and (self.controllers.next_wake() or 0) <= self.now:
            groups = self.controllers.run(self.now)
            if not groups:
                continue
            assert all(self.commit(groups)), "a pass on the latest state must be accepted"
        self._report()
        return self.store.index != before

    def settle(self) -> None:
        """Raises AssertionError if the cluster does not come to rest."""
        for _ in range(STEPS):
            if not self.step():
                return
        raise AssertionError("the cluster does not come to rest")

    def advance(self, seconds: float) -> None:
        """Turn the clock, stopping wherever a controller asked to be woken."""
        end = self.now + int(seconds * SECOND)
        self.settle()
        while True:
            wake = self.controllers.next_wake()
            if wake is None or wake > end:
                break
            self.now = max(self.now, wake)
            self.settle()
        self.now = end
        self.settle()

    # --- nodes that obey -----------------------------------------------------------------------------------------
    def made(self, tasks: list[Task]) -> None:
        """Containers of these tasks were made."""

    def report_volumes(self, tasks: list[Task]) -> None:
        """Add the volumes that these tasks mount to the descriptions of their nodes."""
        for task in tasks:
            node = self.store.nodes.get(task.node_id)
            volumes = {name for name in get_mounts(self.store, task) if not is_directory(name)}
            if node is not None and not volumes.issubset(node.description.volumes):
                held = tuple(sorted(volumes.union(node.description.volumes)))
                about = msgspec.structs.replace(node.description, volumes=held)
                self.write(msgspec.structs.replace(node, description=about))

    def _report(self) -> None:
        rows = []
        for id_ in list(self._due):
            task = self.store.tasks.get(id_)
            node = self.store.nodes.get(task.node_id) if task is not None else None
            if task is not None and node is not None and not self._reports(node):
                continue  # it may, later
            del self._due[id_]
            state = self._obey(task) if task is not None and node is not None else None
            if task is not None and state is not None:
                rows.append(self._with_state(task, state))
            elif task is not None and task.ready and task.status.ran_for < task.monitor:
                status = msgspec.structs.replace(task.status, ran_for=task.monitor)
                rows.append(msgspec.structs.replace(task, status=status))
        if rows:
            self.write(*rows)
        self.made([task for task in rows if task.status.state == TaskState.READY])

    def _reports(self, node: Node) -> bool:
        return node.id not in self.frozen and node.status.state != NodeState.DOWN

    def _obey(self, task: Task) -> TaskState | None:
        state = predict_state(task)
        if state == TaskState.READY and not self.prepares(task):
            return TaskState.REJECTED
        return self.outcome(task) if state == TaskState.RUNNING else state

    def _with_state(self, task: Task, state: TaskState) -> Task:
        status = TaskStatus(
            state=state,
            message=state.word,
            timestamp=self.now,
            container=ContainerStatus(container_id=task.id),
            started_at=self.now if state == TaskState.RUNNING else task.status.started_at,
            finished_at=self.now if state.terminal else 0,
            lease=task.status.lease,
        )
        return msgspec.structs.replace(task, status=status)
