"""Reports the empty volumes that no task uses, so that the leader offers none of them as a copy of data.

A volume is read when it appears, and again only while it is empty. One that is emptied later is therefore
not reported, but the node still refuses to restore from it.
"""

from __future__ import annotations

import asyncio
import logging
from pathlib import Path

from msgspec.structs import replace

from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.records import NodeDescription
from swarm_agent.core.system import ticks
from swarm_agent.core.system.supervision import LoopFunction
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)

INTERVAL_S = 10.0


class NodeEmptyVolumes(NodePart):
    def __init__(self, member: LocalMember, folders: MountFolders) -> None:
        self._engine, self._folders = member.context.engine, folders
        self._runners, self._on_change = member.workload.worker.runners, member.describer.report_change
        self._names: tuple[str, ...] = ()
        self._used: set[str] = set()  # the volumes that have had files or a task
        self._empty: dict[str, Path] = {}

    def list_loops(self) -> dict[str, LoopFunction]:
        return {"empty volumes": self._watch}

    def describe(self, description: NodeDescription) -> NodeDescription:
        self._names = description.volumes
        self._used.intersection_update(self._names)
        return description

    def add_status(self, description: NodeDescription) -> NodeDescription:
        return replace(description, empty_volumes=tuple(self._empty))

    async def _watch(self) -> None:
        while True:
            await asyncio.sleep(ticks.compute_delay(INTERVAL_S))
            if len(self._used) < len(self._names) or self._empty:
                await self._check()

    async def _check(self) -> None:
        inspections = (runner.controller.inspection for runner in self._runners.values())
        mounted = {mount.get("Name") for one in inspections for mount in one.get("Mounts") or ()}
        self._used.update(name for name in self._names if name in mounted)
        empty = {}
        for name in [name for name in self._names if name not in self._used]:
            try:
                folder = self._empty.get(name) or await self._locate(name)
                if folder is not None and await self._folders.is_empty(folder):
                    empty[name] = folder
                elif name in self._names:
                    self._used.add(name)
            except SwarmError as error:
                log.debug("cannot check whether volume %s is empty: %s", name, error)
        if empty != self._empty:
            self._empty = empty
            self._on_change()

    async def _locate(self, name: str) -> Path | None:
        """Return None for a volume with options, whose folder is empty while no container mounts it."""
        volume = await self._engine.call("GET", f"/volumes/{name}")
        return None if volume.get("Options") else Path(volume["Mountpoint"])
