"""Runs one of the scripts in a running task, or in a one-off task."""

from __future__ import annotations

import contextlib
import secrets
import socket
import sys
from collections.abc import Callable, Iterable, Iterator
from typing import NamedTuple

from swarm_agent.cli import one_off, tasks
from swarm_agent.cli.client import Failed
from swarm_agent.cli.copying.scripts import EXIT_NO_PROGRAM
from swarm_agent.cli.terminal import escape_controls

SILENCE_S = 600.0
_MAX_ERRORS = 2000  # bytes
_MAX_REPLY = 4 << 20
_NO_PROGRAM = (
    "cp needs sh, tar and the basic file tools in the image. Use docker cp on the task's node instead, "
    "or copy through another service that mounts the same volume"
)


class CopyTask(NamedTuple):
    """Without an ``id``, it is a one-off task. ``volumes``: the targets of the mounts that outlast it."""

    service: str
    slot: int
    id: str
    volumes: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.service}.{self.slot}" if self.slot else self.service


class ScriptSession:
    """The input and output of a script that runs in a task. Each method raises Failed on an error."""

    def __init__(
        self, sock: socket.socket, output: tasks.Output, marker: str, read_exit_code: Callable[[], int]
    ) -> None:
        self._sock, self._output, self._marker = sock, output, marker.encode()
        self._read_exit_code = read_exit_code
        self._rest = self._errors = b""
        self._has_begun = False
        sock.settimeout(SILENCE_S)

    def begin(self) -> None:
        self.read_reply()
        self._has_begun = True

    def read_step(self) -> Iterator[bytes]:
        """Yield the output up to the next marker."""
        while self._marker not in self._rest:
            data, self._rest = self._rest[: -len(self._marker)], self._rest[-len(self._marker) :]
            yield data
            if not self._receive():
                raise self._explain(self._read_exit_code())
        data, _, self._rest = self._rest.partition(self._marker)
        yield data

    def read_reply(self) -> bytes:
        reply = bytearray()
        for data in self.read_step():
            reply += data
            if len(reply) > _MAX_REPLY:
                raise Failed("the task's shell has printed too much unexpected output")
        return bytes(reply)

    def send(self, chunks: Iterable[bytes]) -> None:
        """Send the whole input. If the script ends early, its output has the cause."""
        try:
            for chunk in filter(None, chunks):
                self._sock.sendall(chunk)
        except TimeoutError as error:
            raise Failed(f"the task has accepted no data for {SILENCE_S:g} s") from error
        except ConnectionError:
            return
        with contextlib.suppress(OSError):
            self._sock.shutdown(socket.SHUT_WR)

    def finish(self) -> None:
        """Wait for the script's end, and print its warnings."""
        self.send(())
        while self._receive():
            self._rest = b""
        if code := self._read_exit_code():
            raise self._explain(code)
        for line in self._list_errors():
            print(f"warning: {line}", file=sys.stderr)

    def _receive(self) -> bool:
        try:
            stream, data = next(self._output)
        except (StopIteration, ConnectionResetError):
            return False
        except OSError as error:
            raise Failed(
                f"the connection to the task was lost before the copy was confirmed: {error}"
            ) from error
        if stream == 1:
            self._rest += data
        # The engine reports a missing shell on the standard output.
        if stream != 1 or not (self._has_begun or self._marker in self._rest):
            self._errors = (self._errors + data)[:_MAX_ERRORS]
        return True

    def _list_errors(self) -> list[str]:
        return [escape_controls(line) for line in self._errors.decode(errors="replace").strip().splitlines()]

    def _explain(self, code: int) -> Failed:
        lines = self._list_errors() or [f"the task's shell exited with {code} before the copy was confirmed"]
        if code in EXIT_NO_PROGRAM and not self._has_begun:
            lines = [*self._list_errors(), _NO_PROGRAM]
        return Failed("\n".join(lines))


@contextlib.contextmanager
def run_script(path: str, task: CopyTask, user: str, script: str, *words: str) -> Iterator[ScriptSession]:
    """Leaving the block closes the script's input, so an unfinished one cleans up and ends."""
    marker = secrets.token_hex(16)
    body = {"Cmd": ["sh", "-c", script, "sh", marker, *words], "User": user, "WorkingDir": "/", "Tty": False}
    if task.id:
        opened = tasks.open_exec(path, tasks.create_exec(path, task.id, body))
    else:
        opened = one_off.open_task(path, task.service, {**body, "Entrypoint": [], "Slot": task.slot})
    with opened as (target, sock, response):
        read_code = tasks.read_exit_code if task.id else one_off.wait_for_result
        output = tasks.read_pieces(response.fp, framed=True)
        session = ScriptSession(sock, output, marker, lambda: read_code(path, target))
        try:
            session.begin()
            yield session
        finally:
            tasks.disconnect(sock)
