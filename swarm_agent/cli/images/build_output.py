"""Shows a build on a terminal as one line that is redrawn, and in full only if it fails."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import sys
import tempfile
import threading
from collections.abc import Iterator
from typing import IO

from swarm_agent.cli.images.transport import TerminalProgress
from swarm_agent.cli.terminal import escape_controls, plain
from swarm_agent.images.builds.errors import BuildFailed

_INTERVAL_S = 0.1
_TAIL_BYTES = 4096
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_ROUTINE = re.compile(r"\S+: (unchanged$|uploaded 0 of )")


class BuildDisplay(TerminalProgress):
    """``log``: receives the output of ``docker build``. Images that needed no upload get no line."""

    def __init__(self, log: IO[bytes]) -> None:
        super().__init__()
        self.log = log
        self._lock = threading.RLock()
        self._start = 0  # of the latest build's output
        self._shown = 0

    def note(self, text: str) -> None:
        with self._lock:
            self._shown = self._measure()
            if text.startswith("building "):
                self._start = self._shown
            if not _ROUTINE.match(text):
                super().note(text)

    def show_last_line(self) -> None:
        with self._lock:
            size = self._measure()
            if size == self._shown:
                return
            self._shown = size
            lines = self._read(max(self._start, size - _TAIL_BYTES))
            last = next((line for line in reversed(lines) if line.strip()), "")
            # Without line wrapping, so that wide characters cannot leave rows behind.
            text = plain(last)[: shutil.get_terminal_size().columns - 1]
            print(f"\r\x1b[K\x1b[?7l{text}\x1b[?7h", end="", file=sys.stderr, flush=True)

    def show_all(self) -> None:
        """Print the output of the build that has not finished."""
        for line in self._read(self._start):
            print(escape_controls(line), file=sys.stderr)

    def _measure(self) -> int:
        return os.fstat(self.log.fileno()).st_size

    def _read(self, start: int) -> list[str]:
        data = os.pread(self.log.fileno(), self._measure() - start, start)
        return _COLOUR.sub("", data.decode(errors="replace")).splitlines()


@contextlib.contextmanager
def fold_builds() -> Iterator[BuildDisplay]:
    done = threading.Event()

    def follow() -> None:
        while not done.wait(_INTERVAL_S):
            display.show_last_line()

    with tempfile.TemporaryFile() as log:
        display = BuildDisplay(log)
        thread = threading.Thread(target=follow, daemon=True)
        thread.start()
        try:
            try:
                yield display
            finally:
                done.set()
                thread.join()
                display.clear()
        except BuildFailed:
            display.show_all()
            raise
