"""Streams of nodes that lose their place in the swarm while they run."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from types import SimpleNamespace
from typing import Any

import pytest

from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.manager.access import AccessControl
from swarm_agent.core.manager.rpc_handlers import RpcHandlers
from swarm_agent.core.objects.errors import PermissionDenied
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.rpc.messages import LogPiece, Nothing


def node(node_id: str, role: str) -> Node:
    return Node(id=node_id, role=role, spec=NodeSpec(role=role))


class Leader:
    """What the handlers need of a manager: a node table, and a log broker that takes everything."""

    def __init__(self) -> None:
        self.nodes = {"n1": node("n1", "manager"), "n2": node("n2", "worker")}
        store: Any = SimpleNamespace(cluster=SimpleNamespace(removed_nodes={}), nodes=self.nodes)
        self.access = AccessControl("c", store, lambda: None, lambda: 0, lambda *_: False)
        self.taken: list[LogPiece] = []
        replica: Any = self
        nothing: Any = None
        self.handlers = RpcHandlers(replica, nothing, SimpleNamespace(serve=self.take), nothing, nothing)

    async def take(self, caller: Subject, pieces: AsyncIterator[LogPiece]) -> Nothing:
        async for piece in pieces:
            self.taken.append(piece)
        return Nothing()


def test_logs_of_a_node_that_was_removed_end() -> None:
    async def main() -> None:
        leader = Leader()
        worker = Subject("n2", "worker", "c")
        first = LogPiece("r", "t")

        async def pieces() -> AsyncIterator[LogPiece]:
            yield first
            await asyncio.Event().wait()

        serving = asyncio.ensure_future(leader.handlers._logs(worker, pieces()))
        while not leader.taken:
            await asyncio.sleep(0)
        del leader.nodes["n2"]
        leader.handlers.admit_again()
        with pytest.raises(PermissionDenied, match="node n2"):
            await serving
        assert leader.taken == [first]

    asyncio.run(main())
