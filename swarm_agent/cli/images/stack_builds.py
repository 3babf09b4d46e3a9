"""The part of ``swarmctl stack plan`` and ``deploy`` that builds images."""

from __future__ import annotations

import argparse
import contextlib
import functools
import os
import re
import shutil
import sys
import tempfile
import threading
from collections.abc import Iterable, Iterator, Mapping
from typing import IO, Any

from swarm_agent.cli.client import Failed
from swarm_agent.cli.images.transport import TerminalProgress, find_engine, open_store
from swarm_agent.cli.projects.project_file import find_own_files
from swarm_agent.cli.terminal import draw, escape_controls, plain
from swarm_agent.images.builds.errors import BuildFailed, ImageRequestFailed
from swarm_agent.images.builds.project import ProjectBuilder, check_deployable
from swarm_agent.images.builds.store_client import ImageStoreClient

_STDERR = 2  # standard output stays free for the plan

_INTERVAL_S = 0.1
_EXIT_WAIT_S = 1.0
_TAIL_BYTES = 4096
_COLOUR = re.compile(r"\x1b\[[0-9;]*m")
_ROUTINE = re.compile(r"\S+: (unchanged$|uploaded 0 of )")


def build_images(
    path: str, arguments: argparse.Namespace, project: dict[str, Any], variables: Mapping[str, str]
) -> None:
    """Build the project's images and pin its services to them. Only a deployment uploads. Raises Failed."""
    if project.get("Builds"):
        with open_store(path) as (store, progress):
            try:
                check_deployable(store, project, prune=arguments.prune)
            except ImageRequestFailed as err:
                raise Failed(str(err)) from err  # keeps one line for each violation
            engine = find_engine(path, arguments.engine, progress)
            is_folded = progress.redraws and not arguments.verbose
            with fold_builds() if is_folded else contextlib.nullcontext() as display:
                output = display.log if display else _STDERR
                builder = ProjectBuilder(
                    store, engine, display or progress, variables, output, own=find_own_files()
                )
                builder.run(
                    project,
                    dry_run=arguments.verb != "deploy",
                    compares_inputs=arguments.resolve_image != "always",
                    prefetch=functools.partial(prefetch_stored, store),
                )


@contextlib.contextmanager
def prefetch_stored(store: ImageStoreClient, digests: Iterable[str]) -> Iterator[None]:
    """Read the stored images with these digests during the block.

    The store's client keeps their documents. A request that fails is repeated when its result is needed.
    """

    def read() -> None:
        with contextlib.suppress(ImageRequestFailed, Failed):
            for digest in digests:
                store.summarise(digest)

    thread = threading.Thread(target=read, daemon=True)
    thread.start()
    try:
        yield
        thread.join()
    finally:
        thread.join(_EXIT_WAIT_S)  # a request that the exit cuts off would log in again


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
            draw(sys.stderr, f"\r\x1b[K\x1b[?7l{text}\x1b[?7h")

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
    """Shows a build on a terminal as one line that is redrawn, and in full only if it fails."""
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
