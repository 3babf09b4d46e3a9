"""Runs the commands of ``view`` from the agent."""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from pathlib import Path

import swarm_agent
from swarm_agent.core.system.waiting import supervise
from swarm_agent.data.backups.methods.methods import STOP
from swarm_agent.data.backups.node.live import view
from swarm_agent.data.backups.node.live.view import PassRequest, PassResult, ViewFolder
from swarm_agent.data.node import processes
from swarm_agent.data.node.processes import ProgramFailed, VolumeError

RunPass = Callable[[PassRequest], Awaitable[PassResult]]


def build_command(action: str, folder: ViewFolder) -> tuple[str, ...]:
    python = ("env", f"PYTHONPATH={Path(swarm_agent.__file__).parents[1]}", sys.executable)
    return (*python, "-P", "-X", "utf8", "-m", view.__name__, action, str(folder.path))


async def run(
    action: str, folder: ViewFolder, stdin: int | None = None, on_line: Callable[[str], None] | None = None
) -> str:
    """Return the output. Raises VolumeError."""
    errors: list[str] = []
    try:
        return await processes.run(
            build_command(action, folder),
            prefix=processes.ISOLATED,
            stdin=stdin,
            on_line=on_line,
            on_error=errors.append,
        )
    except ProgramFailed as error:
        reason = errors[-1][: processes.ERROR_WIDTH] if errors else f"exit code {error.exit_code}"
        if error.exit_code != view.REFUSED:
            verb = "copy" if action == "mirror" else "read"
            raise VolumeError(f"cannot {verb} the volume's files: {reason}") from None
        raise VolumeError(
            f"the volume cannot be copied safely while it is in use, because {reason}: {STOP}, or leave the "
            "database out with backup.exclude"
        ) from None


@contextlib.asynccontextmanager
async def start_mirror(folder: ViewFolder) -> AsyncIterator[RunPass]:
    """Yield the function that runs a pass. A failure of the program aborts the block."""
    results: asyncio.Queue[str] = asyncio.Queue()
    reader, writer = os.pipe()
    unread = 0  # the results of passes, including those whose caller has given up

    async def serve() -> None:
        await run("mirror", folder, reader, results.put_nowait)
        raise VolumeError("the program that copies the volume has ended early")

    async def run_pass(request: PassRequest) -> PassResult:
        nonlocal unread
        os.write(writer, json.dumps(request).encode() + b"\n")
        unread += 1
        while True:
            line = await results.get()
            unread -= 1
            if not unread:
                return PassResult(*json.loads(line))

    try:
        async with supervise(serve()):
            yield run_pass
    finally:
        os.close(reader)
        os.close(writer)
