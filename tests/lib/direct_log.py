"""A store whose entries commit at once, and short constructors for its rows."""

from __future__ import annotations

from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.specs import ClusterSpec, NodeSpec
from swarm_agent.core.objects.stored.conditions import NodeCondition
from swarm_agent.core.objects.stored.records import (
    Cluster,
    JoinTokens,
    Node,
    NodeStatus,
    RootCA,
    Task,
    TaskStatus,
)
from swarm_agent.core.store import Delete, Group, Put, Store, StoreEntry, encode_entry
from swarm_agent.wiring.stored_forms import STORED_FORMS


class DirectLog:
    """While ``error`` is set, ``propose`` and ``confirm`` raise it."""

    def __init__(self, *rows, level=None):
        self.store = Store(reader=STORED_FORMS.state)
        self.error = None
        self.confirmations = 0
        self.put(make_cluster(feature_level=level or features.CURRENT), *rows)

    def apply(self, *groups):
        return self.store.apply(self.store.index + 1, 1, encode_entry(StoreEntry(1, groups)))

    def try_write(self, *rows, deleted=()):
        """Write and delete rows in one group, whatever their versions, and return whether it was accepted."""
        writes = [Put(row, self._get_version(row)) for row in rows]
        writes += [Delete(type(row).__name__.lower(), row.id, self._get_version(row)) for row in deleted]
        return self.apply(Group("test", tuple(writes))).accepted[0]

    def put(self, *rows):
        assert self.try_write(*rows)

    def delete(self, *rows):
        assert self.try_write(deleted=rows)

    def _get_version(self, row):
        stored = self.store.tables[type(row)].get(row.id)
        return stored.version if stored else 0

    async def propose(self, groups):
        if self.error:
            raise self.error
        return self.apply(*groups)

    async def confirm(self):
        self.confirmations += 1
        if self.error:
            raise self.error


def make_cluster(**fields):
    root, tokens = RootCA(cert=b"", key=b"", digest=""), JoinTokens(worker="", manager="")
    return Cluster(**{"id": "c", "spec": ClusterSpec(), "root_ca": root, "join_tokens": tokens} | fields)


def make_node(id_="n1", state=NodeState.READY, **fields):
    return Node(**{"id": id_, "spec": NodeSpec(), "status": NodeStatus(state=state)} | fields)


def make_conditions(type_, message):
    """Return a node's conditions: this one, or none for an empty message."""
    return (NodeCondition(type=type_, message=message),) if message else ()


def make_task(id_="t1", state=TaskState.RUNNING, **fields):
    defaults = {"service_id": "s", "service_name": "web", "revision_id": "s.1", "slot": 1, "node_id": "n1"}
    return Task(**{"id": id_, "status": TaskStatus(state=state)} | defaults | fields)
