"""Runs the programs that move a volume's bytes. None of them outlives its caller or the agent."""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import os
import shutil
import signal
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextvars import ContextVar
from pathlib import Path

from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.system.programs import DIES_WITH_AGENT, build_minimal_environment, run_program

ERROR_LINES = 3  # kept from each end of a program's error output
ERROR_WIDTH = 300
LOCK_RETRY_S = 0.05
ISOLATED = ("unshare", "--pid", "--fork", "--kill-child")
"""Prefix for a program that forks: the kernel ends a PID namespace with its first process."""

_locks: ContextVar[tuple[int, ...]] = ContextVar("volume locks", default=())


class VolumeError(SwarmError):
    """An operation on a volume failed on this node. The text is for the user."""


class ProgramFailed(VolumeError):
    """A program ended with an unexpected exit code."""

    def __init__(self, program: str, exit_code: int, errors: Sequence[str]) -> None:
        if exit_code == -signal.SIGKILL:
            errors = [*errors, "it was killed; journalctl -k shows whether the host ran out of memory"]
        super().__init__(f"{program} failed with exit code {exit_code}: {'; '.join(errors)}")
        self.exit_code = exit_code


def require(program: str) -> None:
    if shutil.which(program) is None:
        raise VolumeError(
            f"{program} is not installed: set swarm_agent_volumes to true and run the playbook "
            "swarm.cluster.site"
        )


@contextlib.asynccontextmanager
async def lock(path: Path) -> AsyncIterator[None]:
    """Lock a directory. Programs inherit the lock, so a restarted agent waits until they have ended."""
    descriptor = os.open(path, os.O_RDONLY)
    token = _locks.set((*_locks.get(), descriptor))
    try:
        while True:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
                break
            except BlockingIOError:
                await asyncio.sleep(LOCK_RETRY_S)
        yield
    finally:
        _locks.reset(token)
        os.close(descriptor)


async def run(
    argv: Sequence[str | Path],
    *,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    stdin: int | None = None,
    stdout: int | None = None,
    pass_fds: Sequence[int] = (),
    on_line: Callable[[str], None] | None = None,
    on_error: Callable[[str], None] | None = None,
    on_start: Callable[[int], None] | None = None,
    accept: Sequence[int] = (0,),
    prefix: Sequence[str | Path] = (),
) -> str:
    """Return a program's output, unless ``stdout`` or ``on_line`` takes it. Raises VolumeError.

    ``env`` is added to a minimal environment. ``accept``: the exit codes that mean success.
    ``on_error`` receives every line of the error output, of which the exception has only both ends.
    ``on_start`` receives the process id.
    """
    require(str(argv[0]))
    output: list[str] = []
    errors: list[str] = []

    def keep_error(line: str) -> None:
        if on_error is not None:
            on_error(line)
        errors.append(line[:ERROR_WIDTH])
        del errors[ERROR_LINES:-ERROR_LINES]

    done = await run_program(
        [*DIES_WITH_AGENT, *prefix, *argv],
        None,  # the callers watch the progress instead
        on_line=on_line or output.append,
        on_error=keep_error,
        on_start=on_start,
        env=build_minimal_environment(env),
        cwd=cwd,
        stdin=stdin,
        stdout=stdout,
        pass_fds=(*pass_fds, *_locks.get()),
    )
    if done.returncode not in accept:
        raise ProgramFailed(str(argv[0]), done.returncode, errors)
    return "\n".join(output)


def count_io(pid: int, *, written: bool = True) -> int | None:
    """Return the bytes that a process has read and ``written``, also on sockets; None if that is unknown."""
    try:
        fields = Path(f"/proc/{pid}/io").read_text().split()
    except OSError:
        return None
    return sum(int(fields[fields.index(name) + 1]) for name in ("rchar:", "wchar:")[: 1 + written])
