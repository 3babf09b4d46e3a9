"""Stops this host's tasks at the beginning of its shutdown, while its other services still run."""

from __future__ import annotations

from collections.abc import AsyncGenerator

from swarm_agent.core.api.backend import Backend
from swarm_agent.core.http.server import HttpError, Request, Streamed
from swarm_agent.core.system import service_manager


async def stop_tasks(backend: Backend, _request: Request) -> Streamed:
    """``POST /swarm-agent/prepare-shutdown``.

    The head of the response is sent at once, so the client can use a short timeout to find a dead agent.
    """
    if not await service_manager.is_host_stopping():
        raise HttpError(409, "this host is not shutting down, so its tasks keep running")

    async def stop() -> AsyncGenerator[bytes, None]:
        await backend.stop_tasks()
        yield b"all tasks have stopped\n"

    return Streamed(stop(), headers=(("Content-Type", "text/plain"),))
