"""Takes digests of a task's local data before, while and after it runs, to show that it has written nothing.

Its slot may then leave that copy (``claims.is_unwritten``). Data without a digest counts as written.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import logging
import posixpath
from collections.abc import Callable, Iterable
from http import HTTPStatus
from pathlib import Path

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.agent.tasks.extensions import TaskContext
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects import volumes
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.stored.records import NodeDescription, Task
from swarm_agent.core.system import slowness, ticks
from swarm_agent.core.system.supervision import LoopFunction
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)

TIMEOUT_S = 2.0  # for all of a task's data, because its start or its replacement waits
INTERVAL_S = 2.0  # a lost host may not have reported a first write of its last interval
_SETTINGS = "/etc"

_NetworkMounts = Callable[[], dict[str, bool]]


class NodeWriteCheck(NodePart):
    def __init__(
        self, member: LocalMember, folders: MountFolders, read_mounted: Callable[[], dict[str, str]]
    ) -> None:
        self._engine, self._folders, self._read_mounted = member.context.engine, folders, read_mounted
        self._runners, self._on_change = member.workload.worker.runners, member.describer.report_change
        self._state_dir = str(member.node_files.state_dir)
        self._empty: dict[str, set[str]] = {}  # by task id: the volumes that had no files before its creation
        self._watched: dict[str, dict[str, str]] = {}  # by task id: the first digests that still hold
        self._unwritten: dict[str, str] = {}

    def list_loops(self) -> dict[str, LoopFunction]:
        return {"unwritten data": self._watch}

    def add_status(self, description: NodeDescription) -> NodeDescription:
        return replace(description, unwritten_data=self._unwritten)

    async def _watch(self) -> None:
        """Report the data that is as it was before a task, and stop reading it after the first write.

        A task is first checked one interval after it was seen running, so that it has had time to write.
        """
        while True:
            await asyncio.sleep(ticks.compute_delay(INTERVAL_S))
            await self._compare()
            for id_ in self._runners.keys() - self._watched.keys():
                runner = self._runners[id_]
                if runner.status.state > TaskState.RUNNING:
                    self._watched[id_] = {}
                elif runner.status.state == TaskState.RUNNING:
                    names = _list_writable(runner.task, runner.controller.inspection, self._state_dir)
                    before = runner.status.digests_before
                    self._watched[id_] = {n: before.get(n, volumes.EMPTY_DIGEST) for n in names}

    async def _compare(self) -> None:
        watched = {id_: first for id_, first in self._watched.items() if id_ in self._runners}
        found: dict[str, str] = {}
        network = self._cache_network_mounts()
        for name in {name for first in watched.values() for name in first}:
            found |= await self._digest_all([name], network=network)
        self._watched = {
            id_: {name: digest for name, digest in first.items() if found.get(name) == digest}
            for id_, first in watched.items()
        }
        unwritten = {name: digest for first in self._watched.values() for name, digest in first.items()}
        if unwritten != self._unwritten:
            self._unwritten = unwritten
            self._on_change()

    async def prepare_mounts(self, context: TaskContext, mounts: list[Json]) -> list[Json]:
        names = [
            m["Source"] for m in mounts if m["Type"] == "volume" and m.get("Source") and not m["ReadOnly"]
        ]
        if names and not context.task.preset:
            digests = await self._digest_all(names, missing=volumes.EMPTY_DIGEST)
            self._empty[context.task.id] = {name for name in digests if digests[name] == volumes.EMPTY_DIGEST}
        return mounts

    async def digest_created(self, task: Task, inspection: Json) -> dict[str, str]:
        """Leave out the volumes and folders that had files already, which may be an application's data.

        A single file or a folder of settings is no such data: a node that lacks it cannot start the task.
        """
        empty, names = self._empty.pop(task.id, set()), _list_writable(task, inspection, self._state_dir)
        found = await self._digest_all(name for name in names if name in empty or volumes.is_directory(name))
        return {name: digest for name, digest in found.items() if not await self._has_data(name, digest)}

    async def _has_data(self, name: str, digest: str) -> bool:
        if (
            not volumes.is_directory(name)
            or digest == volumes.EMPTY_DIGEST
            or volumes.is_within(name, _SETTINGS)
        ):
            return False
        try:
            return await self._folders.is_folder(Path(name))
        except SwarmError:
            return True

    async def digest_stopped(self, task: Task, inspection: Json) -> dict[str, str]:
        self._empty.pop(task.id, None)
        return await self._digest_all(_list_writable(task, inspection, self._state_dir))

    def _cache_network_mounts(self) -> _NetworkMounts:
        """Return a function that lists the host's network mounts, and reads the mount table only once.

        The table grows with the containers, so reading it for each path is too slow on a full host.
        """
        return functools.cache(lambda: volumes.select_network_mounts(self._read_mounted()))

    async def _digest_all(
        self, names: Iterable[str], missing: str = "", network: _NetworkMounts | None = None
    ) -> dict[str, str]:
        """``missing``: the digest of a volume that does not exist."""
        found, network = {}, network or self._cache_network_mounts()
        with contextlib.suppress(TimeoutError):
            async with slowness.timeout(TIMEOUT_S):
                for name in names:
                    if digest := await self._digest(name, missing, network):
                        found[name] = digest
        return found

    async def _digest(self, name: str, missing: str, network: _NetworkMounts) -> str:
        try:
            folder = await self._locate(name, network)
            return "" if folder is None else await self._folders.digest(folder)
        except SwarmError as error:
            log.debug("cannot take the digest of %s: %s", name, error)
            return missing if isinstance(error, EngineError) and error.status == HTTPStatus.NOT_FOUND else ""

    async def _locate(self, name: str, network: _NetworkMounts) -> Path | None:
        """Return the folder of local data. That of a volume with options is empty while no task runs."""
        if volumes.is_directory(name):
            return None if volumes.is_network_path(network(), name) else Path(name)
        volume = await self._engine.call("GET", f"/volumes/{name}")
        return (
            Path(volume["Mountpoint"]) if volume["Driver"] == "local" and not volume.get("Options") else None
        )


def _list_writable(task: Task, inspection: Json, state_dir: str) -> list[str]:
    """Return the names of the data that a container can write. The task of a global service never moves.

    The agent's own files in ``state_dir``, such as the container's hosts file, are no data.
    """
    mounts = [] if task.preset else [one for one in inspection.get("Mounts") or () if one.get("RW")]
    paths = (posixpath.normpath(one["Source"]) for one in mounts if one["Type"] == "bind")
    data = (path for path in paths if volumes.is_data_path(path) and not volumes.is_within(path, state_dir))
    return [*(one["Name"] for one in mounts if one["Type"] == "volume"), *data]
