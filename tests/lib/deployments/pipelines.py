"""Runs two blocking clients at once in simulated time. Only one thread runs at any moment."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable
from typing import Any

from swarm_agent.cli.client import _key_sources
from tests.lib.deployments.swarm import Swarm


class Pipelines:
    """Each ``pause`` passes control to the pipeline that is due first, so a story stays repeatable."""

    def __init__(self, swarm: Swarm) -> None:
        self._swarm = swarm
        self._due: dict[threading.Semaphore, float] = {}
        self._own = threading.local()

    def run(self, here: tuple[float, Callable[[], Any]], other: tuple[float, Callable[[], Any]]) -> None:
        """Call each function after its delay. ``here`` stays in this thread, as a module must."""
        now, errors = self._swarm.sim.loop.time(), []
        self._own.turn, turn = threading.Semaphore(0), threading.Semaphore(0)
        self._due = {self._own.turn: now, turn: now + other[0]}
        streams = sys.stdout, sys.stderr

        def run_other() -> None:
            self._own.turn = turn
            turn.acquire()
            sys.stdout, sys.stderr = streams
            try:
                other[1]()
            except BaseException as error:  # noqa: BLE001 - it is raised in the test's thread
                errors.append(error)
            del self._due[turn]
            next(iter(self._due)).release()

        thread = threading.Thread(target=run_other, daemon=True)
        thread.start()
        try:
            self.pause(here[0])
            here[1]()
        finally:
            while turn in self._due:
                self.pause(1.0)
            thread.join()
        if errors:
            raise errors[0]

    def pause(self, seconds: float) -> None:
        """Also keep what each client would have for itself in a process of its own."""
        own, streams, keys = self._own.turn, (sys.stdout, sys.stderr), dict(_key_sources)
        self._due[own] = self._swarm.sim.loop.time() + seconds
        while True:
            first = min(self._due, key=self._due.__getitem__)
            self._swarm.sleep(max(0.0, self._due[first] - self._swarm.sim.loop.time()))
            if first is own:
                break
            first.release()
            own.acquire()
        sys.stdout, sys.stderr = streams
        _key_sources.clear()
        _key_sources.update(keys)
