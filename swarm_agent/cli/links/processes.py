"""Starts the programs of a link, and ends them with swarmctl, even if that is killed."""

from __future__ import annotations

import contextlib
import subprocess
import threading
from collections.abc import Sequence
from typing import IO

_EXIT_WAIT_S = 2.0
_END = """
end() {
    for child in $(cat /proc/"$1"/task/*/children || pgrep -P "$1"); do end "$child"; done
    kill "$1"
}
"""
# Each line of input lists the running processes, and the input ends with swarmctl. A process group would be
# simpler, but only the terminal's own group may prompt for a passphrase.
_REAPER = f"""{_END}
while read -r line; do running=$line; done
for process in $running; do end "$process"; done
[ -z "$1" ] || rm -rf -- "$1"
"""
# Control-C reaches the whole process group, but a command may need its link to clean up.
_WITHOUT_INTERRUPT = ("/bin/sh", "-c", 'trap "" INT; exec "$@"', "sh")

Stream = IO[bytes] | int | None


class LinkProcesses:
    """``folder``: a temporary one, which is removed with the processes. Any thread may call all methods."""

    def __init__(self, folder: str = "") -> None:
        self._lock = threading.Lock()
        self._running: list[subprocess.Popen[bytes]] = []
        self._reaper = subprocess.Popen(
            ["/bin/sh", "-c", _REAPER, "sh", folder],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        assert self._reaper.stdin is not None
        self._lifeline = self._reaper.stdin

    def start(self, command: Sequence[str], data: int, errors: Stream) -> subprocess.Popen[bytes]:
        """``data``: the standard input and output. Raises OSError."""
        with self._lock:
            if self._lifeline.closed:
                raise ConnectionAbortedError("swarmctl is exiting")
            process = subprocess.Popen(
                [*_WITHOUT_INTERRUPT, *command], stdin=data, stdout=data, stderr=errors
            )
            self._running.append(process)
            self._update_reaper()
            return process

    def end(self, process: subprocess.Popen[bytes]) -> None:
        """Signal a process and its children, such as the ssh of a ProxyJump."""
        with self._lock, contextlib.suppress(OSError, subprocess.TimeoutExpired):
            if process.poll() is None:
                command = ["/bin/sh", "-c", f'{_END}end "$1"', "sh", str(process.pid)]
                subprocess.run(command, capture_output=True, timeout=_EXIT_WAIT_S, check=False)

    def forget_ended(self) -> None:
        """Keep the reaper from signalling a process id that has been given to another program."""
        with self._lock:
            if not self._lifeline.closed:
                self._update_reaper()

    def _update_reaper(self) -> None:
        self._running = [process for process in self._running if process.poll() is None]
        self._lifeline.write(f"{' '.join(str(process.pid) for process in self._running)}\n".encode())

    def close(self) -> None:
        with contextlib.suppress(OSError):
            self.forget_ended()
        with self._lock:
            self._lifeline.close()
        for process in (self._reaper, *self._running):
            try:
                process.wait(_EXIT_WAIT_S)
            except subprocess.TimeoutExpired:
                process.kill()
                process.wait()
