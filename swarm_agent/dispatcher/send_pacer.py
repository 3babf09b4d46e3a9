"""Spreads a change that concerns many sessions over time, so that later changes share its messages."""

from __future__ import annotations

import asyncio
from collections.abc import Sized

from swarm_agent.dispatcher.node_session import NodeSession

COALESCE_S = 0.02  # changes within this time are sent together
BURST = 100  # sessions
PER_TICK = 3  # sessions beyond the burst


class SendPacer:
    """A token bucket. It is refilled by tick and not by time, so a busy event loop sends less."""

    def __init__(self, sessions: Sized) -> None:
        self._sessions = sessions
        self._queue: dict[NodeSession, None] = {}
        self._tokens = BURST
        self._ticking = False

    async def wait(self, session: NodeSession) -> None:
        """Return at the session's turn, or with an urgent message such as a heartbeat's response."""
        if session.extra:
            return
        if len(self._sessions) <= BURST or session.closed or session.questions:
            await asyncio.sleep(COALESCE_S)
            return
        session.flush.clear()
        self._queue[session] = None
        if not self._ticking:
            self._ticking = True
            asyncio.get_running_loop().call_later(COALESCE_S, self._tick)
        try:
            await session.flush.wait()
        finally:
            self._queue.pop(session, None)

    def _tick(self) -> None:
        self._tokens = min(BURST, self._tokens + PER_TICK)
        while self._queue and self._tokens:
            self._tokens -= 1
            session = next(iter(self._queue))
            del self._queue[session]
            session.flush.set()
        self._ticking = self._tokens < BURST
        if self._ticking:
            asyncio.get_running_loop().call_later(COALESCE_S, self._tick)
