"""Moves the data of a slot's anonymous volumes into the kept volumes that replace them.

The folder is renamed, so the move is atomic, needs no space, and does not disturb a task that still runs.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping
from pathlib import Path

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)


async def inherit_volumes(
    engine: Engine, files: MountFolders, task: Task, donor: str, kept: Mapping[str, Mount]
) -> None:
    """``donor``: a task's name. ``kept``: by path, with expanded names. Safe to repeat.

    Raises Unavailable, so that the task waits: failing tasks would push the data out of the task history.
    """
    try:
        for old in await _list_previous_mounts(engine, task, donor):
            mount = kept.get(kept_volumes.normalize(old.get("Destination")))
            if mount is not None and kept_volumes.ANONYMOUS_NAME.fullmatch(old.get("Name") or ""):
                await _move(engine, files, old["Name"], mount)
    except EngineError as err:
        raise Unavailable(f"cannot take over the previous task's anonymous volumes: {err}") from err


async def _list_previous_mounts(engine: Engine, task: Task, donor: str) -> list[Json]:
    """The leader names the donor, because a node's newest container may have failed, or be outdated."""
    filters = json.dumps({"label": [f"com.docker.swarm.service.id={task.service_id}"]})
    listed = await engine.call("GET", "/containers/json", query={"all": "1", "filters": filters})
    return next((one["Mounts"] or [] for one in listed if f"/{donor}" in one["Names"]), [])


async def _move(engine: Engine, files: MountFolders, anonymous: str, mount: Mount) -> None:
    async def create(name: str) -> Path:
        labels = (mount.volume_options and mount.volume_options.labels) or {}
        volume = await engine.call("POST", "/volumes/create", body={"Name": name, "Labels": labels})
        if volume.get("Options") or volume["Driver"] != "local":
            raise Unavailable(
                f"cannot move the data of {mount.target} from volume {anonymous} into volume {name}, which "
                "has driver options. Copy the data yourself, and remove the replica's stopped containers"
            )
        return Path(volume["Mountpoint"])

    source = Path((await engine.call("GET", f"/volumes/{anonymous}"))["Mountpoint"])
    target = await create(mount.source or "")
    if await files.move_folder(source, target):
        return
    aside = f"{mount.source}-replaced-{anonymous[:12]}"
    log.warning("volume %s has older data than the previous task: moving that to %s", mount.source, aside)
    if not (await files.move_folder(target, await create(aside)) and await files.move_folder(source, target)):
        raise Unavailable(f"cannot move the older data of volume {mount.source}: volume {aside} is not empty")
