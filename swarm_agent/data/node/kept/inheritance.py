"""Moves the data of anonymous volumes into the kept volumes that replace them.

The folder is renamed, so the move is atomic, needs no space, and does not disturb a task that still runs.

An anonymous volume cannot be mounted by name instead, because the engine deletes it with its first container.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping
from pathlib import Path

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount, VolumeOptions
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.data.node.kept import local_volumes
from swarm_agent.data.node.project_files.mount_folders import MountFolders

log = logging.getLogger(__name__)


async def inherit_from_task(
    engine: Engine, files: MountFolders, task: Task, donor: str, kept: Mapping[str, Mount]
) -> None:
    """``donor``: a task's name. ``kept``: by path, with expanded names. Safe to repeat.

    The leader names the donor, because a node's newest container may have failed, or be outdated.
    """
    for container in await _list_containers(engine, f"com.docker.swarm.service.id={task.service_id}"):
        if f"/{donor}" in container["Names"]:
            for anonymous, mount in _match(container, kept):
                await move_data(engine, files, anonymous, mount)


async def inherit_from_compose(
    engine: Engine, files: MountFolders, task: Task, new: Mapping[str, Mount]
) -> None:
    """Fill new volumes from the replica's container in the Compose project that has the stack's name.

    Their data was not the service's to begin with, so they lack the label that lets a node set them aside.
    """
    if not new or not (stack := task.service_labels.get(STACK_LABEL)):
        return
    labels = (
        f"com.docker.compose.project={stack}",
        f"com.docker.compose.service={task.service_name.removeprefix(f'{stack}_')}",
        f"com.docker.compose.container-number={task.slot or 1}",
        "com.docker.compose.oneoff=False",
    )
    for container in await _list_containers(engine, *labels):
        # A task has these labels too if its image was committed from such a container.
        for anonymous, mount in () if _is_task(container) else _match(container, new):
            if not await _is_empty(engine, files, mount.source or ""):
                continue
            if local_volumes.has_process(container):
                raise Unavailable(
                    f"container {local_volumes.get_name(container)} of the Compose project still uses the "
                    f"data of {mount.target}: run docker compose stop"
                )
            lasting = replace(mount, volume_options=VolumeOptions(labels={STACK_LABEL: stack}))
            await move_data(engine, files, anonymous, lasting)


async def list_compose_replicas(engine: Engine) -> tuple[str, ...]:
    """Return the replicas, such as ``shop_db.1``, for which ``inherit_from_compose`` has a container."""
    found = set()
    for container in await _list_containers(engine, "com.docker.compose.oneoff=False"):
        names = (one.get("Name") or "" for one in container["Mounts"] or ())
        if any(map(kept_volumes.ANONYMOUS_NAME.fullmatch, names)) and not _is_task(container):
            project, service, number = (
                container["Labels"].get(f"com.docker.compose.{key}", "")
                for key in ("project", "service", "container-number")
            )
            found.add(f"{project}_{service}.{number}")
    return tuple(sorted(found))


async def _is_empty(engine: Engine, files: MountFolders, name: str) -> bool:
    """Return whether a volume is missing, or is as empty as an interrupted move leaves it."""
    if (volume := await local_volumes.find_volume(engine, name)) is None:
        return True
    folder = local_volumes.get_folder(volume)
    return local_volumes.is_plain(volume) and await files.is_empty(folder)


def _is_task(container: Json) -> bool:
    return "com.docker.swarm.task.id" in container["Labels"]


async def _list_containers(engine: Engine, *labels: str) -> list[Json]:
    query = {"all": "1", "filters": json.dumps({"label": labels})}
    try:
        listed: list[Json] = await engine.call("GET", "/containers/json", query=query)
    except EngineError as err:
        raise Unavailable(f"cannot look for the anonymous volumes of an earlier container: {err}") from err
    return listed


def _match(container: Json, kept: Mapping[str, Mount]) -> list[tuple[str, Mount]]:
    found = {kept_volumes.normalize(one.get("Destination")): one for one in container["Mounts"] or ()}
    names = ((found[path].get("Name") or "", mount) for path, mount in kept.items() if path in found)
    return [(name, mount) for name, mount in names if kept_volumes.ANONYMOUS_NAME.fullmatch(name)]


async def move_data(engine: Engine, files: MountFolders, anonymous: str, mount: Mount) -> None:
    """Raises Unavailable, so that the task waits: failing tasks would push the data out of the history."""
    try:
        await _move(engine, files, anonymous, mount, anonymous)
    except EngineError as err:
        raise Unavailable(f"cannot take over the anonymous volume at {mount.target}: {err}") from err


async def copy_files(engine: Engine, files: MountFolders, container_id: str, mount: Mount) -> None:
    """Fill a volume with what a container has written into its own files at that path. Raises Unavailable.

    They pass through an image, because the engine's other ways to read them need the container's secrets.
    """
    name, image = f"{mount.source}-copy", f"swarm-agent-copy:{container_id[:12]}"
    query = dict(zip(("container", "repo", "tag"), (container_id, *image.split(":")), strict=True))
    try:
        await local_volumes.remove_filler(engine, name)
        await local_volumes.delete_volume(engine, name)  # an interrupted attempt has filled only a part
        await engine.call("POST", "/commit", query=query, body={}, timeout_s=local_volumes.COPY_S)
        await local_volumes.fill_volume(engine, name, mount.target or "", image)
        await engine.call("DELETE", f"/images/{image}")
        await _move(engine, files, name, mount, container_id)
        await local_volumes.delete_volume(engine, name)
    except EngineError as err:
        raise Unavailable(f"cannot copy the previous task's files in {mount.target}: {err}") from err


async def _move(engine: Engine, files: MountFolders, anonymous: str, mount: Mount, suffix: str) -> None:
    async def create(name: str) -> Path:
        labels = (mount.volume_options and mount.volume_options.labels) or {}
        volume = await local_volumes.create_volume(engine, name, labels)
        if not local_volumes.is_plain(volume):
            raise Unavailable(
                f"cannot move the data of {mount.target} from volume {anonymous} into volume {name}, which "
                "has driver options. Copy the data yourself, and remove the replica's stopped containers"
            )
        return local_volumes.get_folder(volume)

    found = await local_volumes.find_volume(engine, anonymous)
    if found is None or await files.is_moved(source := local_volumes.get_folder(found)):
        return
    target = await create(mount.source or "")
    if await files.move_folder(source, target):
        return
    aside = f"{mount.source}-replaced-{suffix[:12]}"
    log.warning("volume %s has older data than the previous task: moving that to %s", mount.source, aside)
    if not (await files.move_folder(target, await create(aside)) and await files.move_folder(source, target)):
        raise Unavailable(f"cannot move the older data of volume {mount.source}: volume {aside} is not empty")
