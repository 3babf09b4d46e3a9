"""Carries the requests of an upload over swarmctl's connection, and shows their progress."""

from __future__ import annotations

import contextlib
import http.client
import os
import sys
import time
from collections.abc import Iterator, Mapping

from swarm_agent.cli.client import CONTEXT, SSH, ApiConnection, Failed
from swarm_agent.cli.terminal import plain
from swarm_agent.images.builds.engine import UserEngine, choose_engine
from swarm_agent.images.builds.errors import ImageError, ImageRequestFailed
from swarm_agent.images.builds.store_client import ImageStoreClient
from swarm_agent.images.builds.upload import format_size

_WRITE_BYTES = 256 << 10  # the timeout applies to each write, so that a slow link does not exceed it
_LINE_INTERVAL_S = 5.0


class ConnectionTransport:
    """Keeps one connection for all requests, because each new one may be an SSH login."""

    def __init__(self, path: str) -> None:
        self._path = path
        self._connection = ApiConnection(path)
        self.is_remote = path.startswith((SSH, CONTEXT))
        self.piece_bytes = (8 if self.is_remote else 32) << 20

    def request(
        self, method: str, target: str, body: bytes | None, headers: Mapping[str, str], timeout_s: float
    ) -> tuple[int, bytes]:
        while True:
            is_reused = self._connection.sock is not None
            try:
                return self._exchange(method, target, body, headers, timeout_s)
            except (OSError, http.client.HTTPException) as err:
                self.close()
                # The connection may have ended during a long build. All requests are safe to repeat.
                if not is_reused or isinstance(err, TimeoutError):
                    reason = str(err) or "no response"
                    raise ImageRequestFailed(f"cannot reach swarm-agent at {self._path}: {reason}") from err

    def _exchange(
        self, method: str, target: str, body: bytes | None, headers: Mapping[str, str], timeout_s: float
    ) -> tuple[int, bytes]:
        connection = self._connection
        if connection.sock is None:
            connection.connect()
        assert connection.sock is not None
        connection.sock.settimeout(timeout_s)
        data = memoryview(body or b"")
        writes = (data[start : start + _WRITE_BYTES] for start in range(0, len(data), _WRITE_BYTES))
        # A refusal may arrive before the body is sent.
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            connection.request(method, target, writes, {**headers, "Content-Length": str(len(data))})
        response = connection.getresponse()
        result = response.status, response.read()
        if response.status >= 400:
            self.close()
        return result

    def close(self) -> None:
        self._connection.close()


class TerminalProgress:
    """Writes to standard error: one line that is redrawn on a terminal, and otherwise a line now and then."""

    def __init__(self) -> None:
        self._redraws = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._shown_at = time.monotonic()

    def note(self, text: str) -> None:
        self.clear()
        print(plain(text), file=sys.stderr, flush=True)
        self._shown_at = time.monotonic()

    def advance(self, name: str, done: int, total: int) -> None:
        text = f"{name}: {format_size(done)} of {format_size(total)}"
        if done == total:
            text += ", storing"
        if self._redraws:
            print(f"\r\x1b[K{plain(text)}", end="", file=sys.stderr, flush=True)
        elif time.monotonic() - self._shown_at >= _LINE_INTERVAL_S:
            self.note(text)

    def clear(self) -> None:
        if self._redraws:
            print("\r\x1b[K", end="", file=sys.stderr, flush=True)


@contextlib.contextmanager
def open_store(path: str) -> Iterator[tuple[ImageStoreClient, TerminalProgress]]:
    """Errors of building and uploading leave the block as Failed."""
    progress = TerminalProgress()
    with contextlib.closing(ConnectionTransport(path)) as transport:
        try:
            yield ImageStoreClient(transport), progress
        except ImageError as err:
            raise Failed(plain(str(err).replace("\n", " "))) from err
        finally:
            progress.clear()


def find_engine(named: str | None, progress: TerminalProgress) -> UserEngine:
    engine, remark = choose_engine(named, os.environ)
    if remark:
        progress.note(f"warning: {remark}; --engine selects one")
    return engine
