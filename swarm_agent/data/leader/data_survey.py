"""Sends a query about data outside the swarm to all nodes, and collects their reports."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Mapping
from typing import TypeVar

from msgspec.structs import asdict, replace

from swarm_agent.core.dispatcher import claims
from swarm_agent.core.dispatcher.node_session import NodeSession
from swarm_agent.core.objects.base import Part
from swarm_agent.core.objects.data_surveys import MAX_REPORTED, DataQuery, DataReport
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.rpc.messages import DataChecked, DataWanted
from swarm_agent.core.store import Store

MARGIN_S = 1.0  # after the node's own timeout
POLL_S = 0.25  # for new sessions
P = TypeVar("P", bound=Part)


class DataSurveyor:
    def __init__(self, store: Store, sessions: Mapping[str, NodeSession]) -> None:
        self._store, self._sessions = store, sessions
        self._numbers = itertools.count(1)
        self._waiting: dict[tuple[str, str], asyncio.Future[DataReport]] = {}  # by node and request

    async def survey(self, query: DataQuery) -> dict[str, DataReport]:
        """Return the reports by node id. Nodes that are down have none."""
        loop, number = asyncio.get_running_loop(), next(self._numbers)
        reports: dict[str, asyncio.Future[DataReport]] = {
            node.id: loop.create_future()
            for node in self._store.nodes.all()
            if node.status.state != NodeState.DOWN
            if not query.nodes or node.id in query.nodes
        }
        began, factor, asked = loop.time(), 1, set()
        try:
            while pending := {id_: report for id_, report in reports.items() if not report.done()}:
                for session in filter(None, map(self._sessions.get, pending)):
                    factor = max(factor, session.timeout_factor)
                    key = session.node_id, f"{session.id}.{number}"
                    if key not in asked:
                        asked.add(key)
                        self._waiting[key] = reports[session.node_id]
                        session.tell(DataWanted(key[1], query))
                if loop.time() - began >= (query.timeout_s + MARGIN_S) * factor:
                    break
                await asyncio.wait(pending.values(), timeout=POLL_S)
        finally:
            for key in asked:
                del self._waiting[key]
        silent = DataReport(error="the node does not respond")
        return {id_: report.result() if report.done() else silent for id_, report in reports.items()}

    def receive(self, node_id: str, checked: DataChecked) -> None:
        waiting, report = self._waiting.get((node_id, checked.request_id)), checked.report
        if waiting is not None and not waiting.done():
            writers = tuple(map(_limit_texts, report.writers[:MAX_REPORTED]))
            folders = tuple(map(_limit_texts, report.folders[:MAX_REPORTED]))
            waiting.set_result(
                replace(report, writers=writers, folders=folders, error=claims.line(report.error))
            )


def _limit_texts(part: P) -> P:
    texts = {name: claims.line(value) for name, value in asdict(part).items() if isinstance(value, str)}
    return replace(part, **texts)
