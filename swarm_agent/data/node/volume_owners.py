"""Keeps a running task's access to an empty volume while another container is created with that volume.

An engine gives an empty volume the owner of the image's directory at each creation, which is often root. An
entrypoint then passes it to the server's user. The next task is created while the old one runs, so a Redis
that has not saved yet could no longer save when it stops.
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from swarm_agent.core.agent.tasks.extensions import TaskContext
from swarm_agent.core.agent.tasks.runner import Runner
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.objects.json_types import Json
from swarm_agent.data.node.project_files.mount_folders import MountFolders


class NodeVolumeOwners(NodePart):
    def __init__(self, runners: Mapping[str, Runner], folders: MountFolders) -> None:
        self._runners, self._folders = runners, folders
        self._owners: dict[str, dict[Path, tuple[int, int]]] = {}  # by the id of a task that is being created

    async def prepare_mounts(self, context: TaskContext, mounts: list[Json]) -> list[Json]:
        names = {one.get("Source") for one in mounts if one["Type"] == "volume"} - {None, ""}
        running = (one.controller for one in self._runners.values() if names and one.controller.container.pid)
        mounted = (mount for one in running for mount in one.inspection.get("Mounts") or ())
        for folder in {Path(one["Source"]) for one in mounted if one.get("Name") in names and _is_local(one)}:
            if owner := await self._folders.read_owner(folder):
                self._owners.setdefault(context.task.id, {})[folder] = owner
        return mounts

    async def finish_create(self, context: TaskContext, mounts: list[Json]) -> None:  # noqa: ARG002
        for folder, owner in self._owners.pop(context.task.id, {}).items():
            await self._folders.take_from_root(folder, owner)


def _is_local(mount: Json) -> bool:
    return bool(mount.get("RW") and mount.get("Driver") == "local" and mount.get("Source"))
