"""The socket between the real clients and a simulated manager, which can lose a write or its response.

It replaces only ``connect``, so the clients' own HTTP, headers and repetitions are part of the story.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
import re
from collections import Counter
from collections.abc import Callable
from typing import Any

import h11

from swarm_agent.core.http.server import Request, Response, error_response
from swarm_agent.core.objects.errors import SwarmError
from tests.lib.deployments.stories import AFTER_COMMIT, BEFORE_COMMIT, LOST_REQUEST, LOST_RESPONSE
from tests.lib.deployments.swarm import Swarm
from tests.lib.sim_host import Killed, SimHost

RESTART_S = 3.0  # until a killed daemon starts again
STEP_S = 0.0001  # much less than a message or a write to the disk takes
# Planning and waiting use POST too, and only its commit makes a draft a write.
_WRITE = re.compile(
    r"(POST|PUT|DELETE) ((?!.*/(dry-run|drafts)/).*/(deploy|rollback|control|run|versions|create|update)"
    r"|.*/drafts/[^/]+/commit)(\?|$)"
)
CUTS: Counter[str] = Counter()  # that have happened in this process


class BrokenStream(io.BytesIO):
    """Fails when it is read, as a real connection does."""

    def __init__(self, error: OSError) -> None:
        super().__init__()
        self._error = error

    def readline(self, _size: int | None = -1) -> bytes:
        raise self._error


class Socket:
    """Collects a request, and gets the response when the client begins to read."""

    def __init__(self, wire: Wire) -> None:
        self._wire, self._sent = wire, bytearray()

    def sendall(self, data: bytes) -> None:
        self._sent += data

    def makefile(self, _mode: str) -> io.BytesIO:
        try:
            return io.BytesIO(self._wire.exchange(bytes(self._sent)))
        except OSError as error:
            return BrokenStream(error)

    def settimeout(self, _seconds: float | None) -> None:
        """The simulated daemon responds or dies."""

    def close(self) -> None:
        """Nothing is open."""


class Wire:
    """``cuts``: what happens to the next writes. A repetition counts as a write."""

    def __init__(self, swarm: Swarm) -> None:
        self.swarm, self.cluster = swarm, swarm.cluster
        self.cuts: list[str] = []
        self.before_request: Callable[[], None] = lambda: None
        self._restarts: list[asyncio.Task[None]] = []

    @property
    def host(self) -> SimHost:
        """In a swarm with several managers, the clients' one may lead or follow."""
        return self.cluster[f"m{self.swarm.story.seed % self.swarm.story.managers + 1}"]

    def connect(self, connection: Any) -> None:
        self.before_request()
        if self.host.process is None:
            raise ConnectionRefusedError
        connection.sock = Socket(self)

    def exchange(self, sent: bytes) -> bytes:
        """Return the bytes that the client receives."""
        parser = h11.Connection(h11.SERVER)
        parser.receive_data(sent)
        head, body = parser.next_event(), b""
        while isinstance(part := parser.next_event(), h11.Data):
            body += part.data
        request = Request(head, None, body)
        is_write = _WRITE.match(f"{request.method} {request.target}")
        cut = self.cuts.pop(0) if self.cuts and is_write else ""
        CUTS.update([cut] if cut else [])
        if "/engine/" in request.path:
            response = Response(*self.swarm.exchange(request.method, request.target, body))
        else:
            response = None if cut == LOST_REQUEST else self.swarm.run(self._deliver(request, cut))
        if response is None or cut == LOST_RESPONSE:
            return b""
        headers = (*response.headers, ("Content-Length", len(response.body)))
        lines = [f"HTTP/1.1 {response.status} ", *(f"{name}: {value}" for name, value in headers)]
        return "\r\n".join([*lines, "", ""]).encode() + response.body

    def heal(self) -> None:
        """Forget unused cuts, and wait until all daemons run and one leads."""

        async def wait() -> None:
            await asyncio.gather(*self._restarts)
            await self.cluster.any_leader()

        self.cuts.clear()
        if self._restarts:
            self.swarm.run(wait())
            self._restarts.clear()

    async def _deliver(self, request: Request, cut: str) -> Response | None:
        if (process := self.host.process) is None:
            return None
        serving = asyncio.ensure_future(process.run(_serve(process.daemon, request)))
        if cut in (BEFORE_COMMIT, AFTER_COMMIT) and (leader := self.cluster.leading()) is not None:
            await self._kill_during_write(leader, serving, cut)
        with contextlib.suppress(Killed):
            response = await serving
            return None if process.dead else response
        return None

    async def _kill_during_write(self, leader: SimHost, serving: asyncio.Future[Any], cut: str) -> None:
        """Kill the leader as soon as its log, or its store, has a further entry."""
        replica = leader.manager.replica

        def read_index() -> int:
            return replica.status.last_index if cut == BEFORE_COMMIT else replica.store.index

        async def restart() -> None:
            await asyncio.sleep(RESTART_S)
            leader.start()

        index = replica.status.last_index
        while read_index() <= index and not serving.done():
            await asyncio.sleep(STEP_S)
        await leader.kill()
        self._restarts.append(asyncio.ensure_future(restart()))


async def _serve(daemon: Any, request: Request) -> Response:
    try:
        return await daemon.api.handle(request)
    except SwarmError as err:
        return error_response(err)
