"""Reads a service's access log from all proxy hosts.

Each proxy stands in as a task with its node's id, so retries, resumption and warnings are those of task logs.
"""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.manager.log_broker import Fetched, Take
from swarm_agent.manager.log_reading import LogReading
from swarm_agent.objects import features
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.labels.http_routes import is_proxy
from swarm_agent.objects.stored.records import ContainerStatus, Node, Service, Task, TaskStatus
from swarm_agent.reverse_proxy.access_log.records import UNROUTED
from swarm_agent.rpc.messages import TaskLog
from swarm_agent.store import Change

_RUNNING = TaskStatus(state=TaskState.RUNNING, container=ContainerStatus(container_id=""))


class AccessLogReading(LogReading):
    _WATCHED = (Node, Service)

    def _selected(self) -> list[Task]:
        return [_stand_in(node.id) for node in self._store.nodes.all() if is_proxy(node.spec.labels)]

    def _may_grow(self) -> bool:
        return self._query.service_id == UNROUTED or super()._may_grow()

    def _exists(self, id_: str) -> bool:
        node = self._store.nodes.get(id_)
        return node is not None and is_proxy(node.spec.labels)

    def _changed(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        if not self._query.follow:
            return
        if not self._may_grow():
            self.end()
        for row in (change.row for change in changes):
            if row.id not in self._seen and self._exists(row.id):
                self._coming[row.id] = _stand_in(row.id)
                self._look()

    async def _fetch(self, node_id: str, logs: tuple[TaskLog, ...], take: Take) -> Fetched:
        node = self._store.nodes.get(node_id)
        if node is not None and 0 < node.feature_level < features.LEVEL_10:
            return Fetched("its agent has no access log: upgrade it", opened=False)
        logs = tuple(TaskLog(one.task_id, "", one.query, self._query.service_id) for one in logs)
        return await super()._fetch(node_id, logs, take)


def _stand_in(node_id: str) -> Task:
    return Task(id=node_id, node_id=node_id, service_id="", service_name="", revision_id="", status=_RUNNING)
