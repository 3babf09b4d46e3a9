"""Carries the requests of an upload over swarmctl's connection, and shows their progress."""

from __future__ import annotations

import contextlib
import os
import sys
import time
from collections.abc import Iterator, Mapping

from swarm_agent.cli.client import AgentUnavailable, Failed, is_remote, send_request
from swarm_agent.cli.contexts import is_docker_endpoint
from swarm_agent.cli.terminal import draw, plain
from swarm_agent.images.builds.engine import UserEngine, choose_engine
from swarm_agent.images.builds.errors import ImageError, ImageRequestFailed
from swarm_agent.images.builds.store_client import ImageStoreClient
from swarm_agent.images.builds.upload import format_size

_LINE_INTERVAL_S = 5.0


class ConnectionTransport:
    """Sends the requests of an upload like all others. Each of them is safe to repeat."""

    def __init__(self, path: str) -> None:
        self._path = path
        self.is_remote = is_remote(path)
        self.piece_bytes = 8 << 20  # the allocator reuses memory of this size, but maps each larger piece

    def request(
        self, method: str, target: str, body: bytes | None, headers: Mapping[str, str], timeout_s: float
    ) -> tuple[int, bytes]:
        try:
            response, data = send_request(
                self._path, (method, target), body, headers, timeout_s, is_repeatable=True
            )
        except AgentUnavailable as err:
            raise ImageRequestFailed(str(err)) from err
        return response.status, data


class TerminalProgress:
    """Writes to standard error: one line that is redrawn on a terminal, and otherwise a line now and then."""

    def __init__(self) -> None:
        self.redraws = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._shown_at = time.monotonic()

    def note(self, text: str) -> None:
        self.clear()
        print(plain(text), file=sys.stderr, flush=True)
        self._shown_at = time.monotonic()

    def advance(self, name: str, done: int, total: int) -> None:
        text = f"{name}: {format_size(done)} of {format_size(total)}"
        if done == total:
            text += ", storing"
        if self.redraws:
            draw(sys.stderr, f"\r\x1b[K{plain(text)}")
        elif time.monotonic() - self._shown_at >= _LINE_INTERVAL_S:
            self.note(text)

    def clear(self) -> None:
        if self.redraws:
            draw(sys.stderr, "\r\x1b[K")


@contextlib.contextmanager
def open_store(path: str) -> Iterator[tuple[ImageStoreClient, TerminalProgress]]:
    """Errors of building and uploading leave the block as Failed."""
    progress = TerminalProgress()
    try:
        yield ImageStoreClient(ConnectionTransport(path)), progress
    except ImageError as err:
        raise Failed(plain(str(err).replace("\n", " "))) from err
    finally:
        progress.clear()


def find_engine(path: str, named: str | None, progress: TerminalProgress) -> UserEngine:
    uses_swarm = is_remote(path) and is_docker_endpoint(path)
    engine, remark = choose_engine(named, os.environ, uses_swarm=uses_swarm)
    if remark:
        progress.note(f"warning: {remark}; --engine selects one")
    return engine
