"""Takes digests of a task's local data before it starts and after it stops, to show that it wrote nothing.

Its slot may then leave that copy (``claims.is_unwritten``). Data without a digest counts as written.
"""

from __future__ import annotations

import contextlib
import logging
import posixpath
from collections.abc import Callable, Iterable
from http import HTTPStatus
from pathlib import Path

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError
from swarm_agent.core.agent.tasks.extensions import TaskContext
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.objects import volumes
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.system import slowness
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)

TIMEOUT_S = 2.0  # for all of a task's data, because its start or its replacement waits


class NodeWriteCheck(NodePart):
    def __init__(
        self, engine: Engine, folders: MountFolders, read_mounted: Callable[[], dict[str, str]]
    ) -> None:
        self._engine, self._folders, self._read_mounted = engine, folders, read_mounted
        self._empty: dict[str, set[str]] = {}  # by task id: the volumes that had no files before its creation

    async def prepare_mounts(self, context: TaskContext, mounts: list[Json]) -> list[Json]:
        names = [
            m["Source"] for m in mounts if m["Type"] == "volume" and m.get("Source") and not m["ReadOnly"]
        ]
        if names and not context.task.preset:
            digests = await self._digest_all(names, missing=volumes.EMPTY_DIGEST)
            self._empty[context.task.id] = {name for name in digests if digests[name] == volumes.EMPTY_DIGEST}
        return mounts

    async def digest_created(self, task: Task, inspection: Json) -> dict[str, str]:
        """Leave out the volumes that had files already, because those did not come from the image."""
        empty, names = self._empty.pop(task.id, set()), _list_writable(task, inspection)
        return await self._digest_all(name for name in names if name in empty or volumes.is_directory(name))

    async def digest_stopped(self, task: Task, inspection: Json) -> dict[str, str]:
        self._empty.pop(task.id, None)
        return await self._digest_all(_list_writable(task, inspection))

    async def _digest_all(self, names: Iterable[str], missing: str = "") -> dict[str, str]:
        """``missing``: the digest of a volume that does not exist."""
        found = {}
        with contextlib.suppress(TimeoutError):
            async with slowness.timeout(TIMEOUT_S):
                for name in names:
                    if digest := await self._digest(name, missing):
                        found[name] = digest
        return found

    async def _digest(self, name: str, missing: str) -> str:
        try:
            folder = await self._locate(name)
            return "" if folder is None else await self._folders.digest(folder)
        except SwarmError as error:
            log.debug("cannot take the digest of %s: %s", name, error)
            return missing if isinstance(error, EngineError) and error.status == HTTPStatus.NOT_FOUND else ""

    async def _locate(self, name: str) -> Path | None:
        """Return the folder of local data. That of a volume with options is empty while no task runs."""
        if volumes.is_directory(name):
            network = volumes.select_network_mounts(self._read_mounted())
            return None if volumes.is_network_path(network, name) else Path(name)
        volume = await self._engine.call("GET", f"/volumes/{name}")
        return (
            Path(volume["Mountpoint"]) if volume["Driver"] == "local" and not volume.get("Options") else None
        )


def _list_writable(task: Task, inspection: Json) -> list[str]:
    """Return the names of the data that a container can write. The task of a global service never moves."""
    mounts = [] if task.preset else [one for one in inspection.get("Mounts") or () if one.get("RW")]
    paths = (posixpath.normpath(one["Source"]) for one in mounts if one["Type"] == "bind")
    return [*(one["Name"] for one in mounts if one["Type"] == "volume"), *filter(volumes.is_data_path, paths)]
