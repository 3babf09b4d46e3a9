"""Observes whether the volumes of a project's files still equal what was written there.

The leader makes an unchanged one again on another node (``data.departures.project_files``).
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable
from pathlib import Path

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.spec.project_files import is_seeded
from swarm_agent.core.system import slowness, ticks
from swarm_agent.core.system.waiting import wait_for_event
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.project_files.project_mounts import require_folder
from swarm_agent.data.node.project_files.seeded_folders import SeedComparison

log = logging.getLogger(__name__)

INTERVAL_S = 5.0
ENGINE_TIMEOUT_S = 5.0


class SeedWatcher:
    """``unchanged`` has the result by volume. A volume that could not be read is left out."""

    def __init__(self, engine: Engine, files: MountFolders, on_change: Callable[[], None]) -> None:
        self._engine, self._files, self._on_change = engine, files, on_change
        self._names: list[str] = []
        self._folders: dict[str, Path] = {}
        self._found: dict[str, SeedComparison] = {}
        self._due = asyncio.Event()
        self.unchanged: dict[str, bool] = {}

    def set_volumes(self, volumes: Iterable[str]) -> None:
        names = list(filter(is_seeded, volumes))
        self._folders = {}  # a volume may have entered the pool
        if names != self._names:
            self._names = names
            self._due.set()

    async def run(self) -> None:
        while True:
            await wait_for_event(self._due, ticks.compute_delay(INTERVAL_S) if self._names else None)
            self._due.clear()
            self._found = {name: found for name in self._names if (found := await self._compare(name))}
            unchanged = {name: found.is_unchanged for name, found in self._found.items()}
            if unchanged != self.unchanged:
                self.unchanged = unchanged
                self._on_change()

    async def _compare(self, name: str) -> SeedComparison | None:
        try:
            async with slowness.timeout(ENGINE_TIMEOUT_S):
                folder = self._folders.get(name) or await require_folder(self._engine, name)
            self._folders[name] = folder
            return await self._files.compare_seed(folder, self._found.get(name))
        except (SwarmError, TimeoutError) as error:
            log.debug("cannot compare volume %s with its project's files: %s", name, error)
            return None
