"""Has all nodes examine themselves: the leader asks, the nodes answer with a call of their own."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping

from swarm_agent.core.dispatcher.dispatcher import Dispatcher
from swarm_agent.core.dispatcher.node_session import NodeSession
from swarm_agent.core.objects.examination import Examination
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.rpc.messages import PortProbeWanted
from swarm_agent.core.system import slowness

TIMEOUT_S = 4.0
SLOW_TIMEOUT_S = 50.0  # less than the clock difference that the doctor reports
PROBE_TIMEOUT_S = 30.0
CHECK_S = 0.25


class Examiner:
    """Waits for the nodes' answers."""

    def __init__(self) -> None:
        self._waiting: dict[str, dict[str, asyncio.Future[Examination]]] = {}  # by request, by node

    async def ask(
        self, dispatcher: Dispatcher, request_id: str, port: PortKey | None, expected: Iterable[str]
    ) -> dict[str, Examination]:
        """What the ``expected`` nodes find, by node id; without those that do not answer in time. ``request_id``: also the mark of the log's entry at which
        managers take the digest of their state. ``port``: a published one to report about."""
        return await self._collect(
            dispatcher, request_id, expected, lambda one: one.examine(request_id, port)
        )

    async def probe(self, dispatcher: Dispatcher, request_id: str, jobs: Mapping[str, str]) -> dict[str, str]:
        """Return the results of the nodes' steps in a port probe, without those that are not there in time."""

        def send(session: NodeSession) -> None:
            session.tell(PortProbeWanted(request_id, jobs[session.node_id]))

        connected = [node_id for node_id in jobs if dispatcher.sessions.get(node_id) is not None]
        found = await self._collect(dispatcher, request_id, connected, send, PROBE_TIMEOUT_S)
        return {node_id: examination.probe for node_id, examination in found.items()}

    async def _collect(
        self,
        dispatcher: Dispatcher,
        request_id: str,
        expected: Iterable[str],
        send: Callable[[NodeSession], None],
        least_s: float = 0.0,
    ) -> dict[str, Examination]:
        loop = asyncio.get_running_loop()
        waiting = {node_id: loop.create_future() for node_id in expected}
        asked: dict[str, str] = {}  # node id -> session id
        began = loop.time()
        self._waiting[request_id] = waiting
        try:
            while pending := {node_id: found for node_id, found in waiting.items() if not found.done()}:
                timeout_s = TIMEOUT_S * slowness.get_factor()
                for node_id in pending:
                    if (session := dispatcher.sessions.get(node_id)) is not None:
                        if session.timeout_factor > 1:
                            timeout_s = SLOW_TIMEOUT_S
                        if asked.get(node_id) != session.id:
                            asked[node_id] = session.id
                            send(session)
                if loop.time() - began >= max(timeout_s, least_s):
                    break
                await asyncio.wait(pending.values(), timeout=CHECK_S)
            return {node_id: found.result() for node_id, found in waiting.items() if found.done()}
        finally:
            del self._waiting[request_id]

    def take(self, node_id: str, request_id: str, found: Examination) -> None:
        """A node's answer. Nobody may be waiting for it any more."""
        answer = self._waiting.get(request_id, {}).get(node_id)
        if answer is not None and not answer.done():
            answer.set_result(found)
