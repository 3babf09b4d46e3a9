"""Runs a program from the event loop. Neither it nor its process group outlives the call."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
import subprocess
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import IO, Any

from swarm_agent.core.system import syscalls
from swarm_agent.core.system.waiting import defer_cancellation, wait_until_ready

CHUNK = 64 * 1024
MAX_ERROR_LINE = CHUNK  # ``on_error`` gets no more of a line; a user's command may never end it
DIES_WITH_AGENT = ("setpriv", "--pdeathsig", "KILL")
"""Prefix for a program that must also end if the agent is killed."""

OnLine = Callable[[str], None]


def build_minimal_environment(variables: Mapping[str, str] | None) -> dict[str, str]:
    return {"PATH": os.environ.get("PATH", os.defpath), "LC_ALL": "C", **(variables or {})}


async def run_program(
    argv: Sequence[str | Path],
    timeout_s: float | None,
    *,
    request: bytes | None = None,
    on_line: OnLine | None = None,
    on_error: OnLine | None = None,
    on_start: Callable[[int], None] | None = None,
    **options: Any,
) -> subprocess.CompletedProcess[bytes]:
    """Return the exit code and the output. Raises TimeoutError, or OSError if the program cannot start.

    ``request`` is written to the standard input. ``on_line`` and ``on_error`` receive the lines of the output
    and of the error output, which are then not kept. ``on_start`` receives the process id. ``options`` are
    those of Popen, where None selects our default.
    """
    stdin = subprocess.DEVNULL if request is None else subprocess.PIPE
    defaults = {"stdin": stdin, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    options = defaults | {name: value for name, value in options.items() if value is not None}
    # Popen uses vfork. The event loop's own spawn would copy the agent's page tables.
    process: subprocess.Popen[Any] = subprocess.Popen(argv, bufsize=0, start_new_session=True, **options)  # noqa: ASYNC220
    with process:
        output = asyncio.create_task(_read(process.stdout, on_line))
        errors = asyncio.create_task(_read(process.stderr, on_error, MAX_ERROR_LINE))
        pipes = output, errors, asyncio.create_task(_write_and_close(process.stdin, request or b""))
        try:
            if on_start is not None:
                on_start(process.pid)
            async with asyncio.timeout(timeout_s):
                await asyncio.gather(*pipes)
                await wait_for_exit(process.pid)
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # not reaped yet, so the id is still ours
            for pipe in pipes:
                pipe.cancel()
            await defer_cancellation(
                asyncio.gather(wait_for_exit(process.pid), *pipes, return_exceptions=True)
            )
    return subprocess.CompletedProcess(argv, process.returncode, output.result(), errors.result())


async def _write_and_close(pipe: IO[bytes] | None, data: bytes) -> None:
    if pipe is None:
        return
    os.set_blocking(pipe.fileno(), False)
    rest = memoryview(data)
    with pipe, contextlib.suppress(BrokenPipeError):  # the exit code explains it
        while rest:
            await wait_until_ready(pipe.fileno(), write=True)
            rest = rest[os.write(pipe.fileno(), rest) :]


async def _read(pipe: IO[bytes] | None, on_line: OnLine | None, max_line: int | None = None) -> bytes:
    kept = bytearray()
    while pipe is not None:
        await wait_until_ready(pipe.fileno())
        data = os.read(pipe.fileno(), CHUNK)
        kept += data
        if on_line is not None:
            *lines, kept = (kept if data else kept + b"\n").replace(b"\r", b"\n").split(b"\n")
            for line in filter(None, lines):
                on_line(line[:max_line].decode(errors="replace"))
            kept = kept[:max_line]
        if not data:
            break
    return bytes(kept)


async def wait_for_exit(pid: int) -> None:
    descriptor = syscalls.pidfd_open(pid)
    try:
        await wait_until_ready(descriptor)
    finally:
        os.close(descriptor)
