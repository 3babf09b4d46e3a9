"""Images: what is pulled, and how long that may take."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any

import pytest

from swarm_agent.agent.engine_client import EngineError
from swarm_agent.agent.images import PULL_SILENCE_S, Images
from tests.lib.virtual_loop import run


class SlowEngine:
    """Has no image, and says a line of each pull after each pause; then it hangs."""

    def __init__(self, *pauses: float) -> None:
        self.pauses = pauses
        self.closed = 0

    async def call(self, method: str, path: str, **more: Any) -> Any:
        raise EngineError(404, f"no such image ({method} {path} {more})")

    @contextlib.asynccontextmanager
    async def stream(self, method: str, path: str, **more: Any) -> AsyncIterator[AsyncIterator[bytes]]:
        assert (method, path, more["query"]) == ("POST", "/images/create", {"fromImage": "web:1"})
        try:
            yield self._lines()
        finally:
            self.closed += 1

    async def _lines(self) -> AsyncIterator[bytes]:
        for pause in self.pauses:
            await asyncio.sleep(pause)
            yield b'{"status": "Downloading"}\n'
        await asyncio.Event().wait()


def test_a_pull_that_hangs_is_given_up_and_one_that_is_slow_is_not() -> None:
    async def story() -> None:
        loop = asyncio.get_running_loop()
        pauses = (PULL_SILENCE_S - 1,) * 3
        engine = SlowEngine(*pauses)
        with pytest.raises(EngineError, match="no progress for 10 minutes"):
            await Images(engine).ensure("web:1")
        assert loop.time() == pytest.approx(sum(pauses) + PULL_SILENCE_S)
        assert engine.closed == 1

    run(story())


class Registry(SlowEngine):
    """Lets one login in."""

    def __init__(self, right: str) -> None:
        super().__init__()
        self.right = right
        self.tried: list[str] = []

    @contextlib.asynccontextmanager
    async def stream(self, method: str, path: str, **more: Any) -> AsyncIterator[AsyncIterator[bytes]]:
        self.tried.append(more["headers"].get("X-Registry-Auth", ""))
        if self.tried[-1] != self.right:
            raise EngineError(500, f"denied ({method} {path})")
        yield self._done()

    async def _done(self) -> AsyncIterator[bytes]:
        yield b'{"status": "Downloaded"}\n'


@pytest.mark.parametrize(
    ("logins", "tried"), [((), [""]), (("own",), ["own"]), (("old", "own"), ["old", "own"])]
)
def test_the_next_login_is_tried_where_one_is_refused(logins: tuple[str, ...], tried: list[str]) -> None:
    async def story() -> None:
        engine = Registry(tried[-1])
        await Images(engine).ensure("web:1", logins)
        assert engine.tried == tried
        with pytest.raises(EngineError, match="denied"):
            await Images(Registry("another")).ensure("web:1", logins)

    run(story())


@pytest.mark.parametrize("line", [b'{"error":"disk full"}', b'{"errorDetail":{"message":"disk full"}}'])
def test_error_in_the_pull_stream_is_reported(line):
    class FailingEngine(SlowEngine):
        async def _lines(self):
            yield line

    with pytest.raises(EngineError, match="disk full"):
        run(Images(FailingEngine()).ensure("web:1"))
