"""Watches and signals the main processes of containers through the kernel, without the engine."""

from __future__ import annotations

import asyncio
import contextlib
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Protocol

from swarm_agent.agent.tasks import shim_client
from swarm_agent.objects.stored.records import ContainerStatus
from swarm_agent.system import syscalls


class ContainerProcesses(Protocol):
    async def wait(self, container: ContainerStatus) -> bool:
        """Wait until the process has ended. Returns False at once if this host has no such process."""

    def send_signal(self, container: ContainerStatus, number: int) -> None:
        """Signal the process, if it exists."""

    async def read_exit_code(self, container: ContainerStatus) -> int | None:
        """Return the exit code, or None if it cannot be read."""


class KernelProcesses:
    """Uses a pidfd, which costs nothing while the process runs and cannot hit a reused pid."""

    async def wait(self, container: ContainerStatus) -> bool:
        loop = asyncio.get_running_loop()
        ended = asyncio.Event()
        with _open(container) as pidfd:
            if pidfd is None:
                return False
            loop.add_reader(pidfd, ended.set)
            try:
                await ended.wait()
            finally:
                loop.remove_reader(pidfd)
        return True

    def send_signal(self, container: ContainerStatus, number: int) -> None:
        with _open(container) as pidfd, contextlib.suppress(ProcessLookupError):
            if pidfd is not None:
                syscalls.pidfd_send_signal(pidfd, number)

    async def read_exit_code(self, container: ContainerStatus) -> int | None:
        return await asyncio.to_thread(shim_client.read_exit_code, container.container_id)


@contextlib.contextmanager
def _open(container: ContainerStatus) -> Iterator[int | None]:
    """Yield a pidfd, or None if the pid is not in the container's cgroup. Other errors are raised."""
    with contextlib.ExitStack() as stack:
        try:
            pidfd = syscalls.pidfd_open(container.pid)
            stack.callback(os.close, pidfd)
            cgroups = Path(f"/proc/{container.pid}/cgroup").read_text()
        except (ProcessLookupError, FileNotFoundError):
            pidfd, cgroups = -1, ""
        yield pidfd if container.container_id in cgroups else None


def parse_signal(name: str) -> int:
    """Return the number of a stop signal in any of Docker's spellings; SIGTERM if it is empty or unknown."""
    word = name.upper().removeprefix("SIG")
    base, offset = (word[:5], word[5:]) if word.startswith("RTM") else (word, "")
    try:
        number = int(word) if word.isdigit() else signal.Signals[f"SIG{base}"] + int(offset or 0)
    except (KeyError, ValueError):
        return signal.SIGTERM
    return number if 0 < number <= signal.SIGRTMAX else signal.SIGTERM
