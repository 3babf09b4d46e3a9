"""The engine's local volumes, and the containers that use them.

Engine 20.10 and early releases of 23 and 24 miscount a pool volume's mounts if they restart while a task uses
it. Until their next restart they neither unmount nor remove it.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.containers.state import ContainerPhase, ContainerState
from swarm_agent.core.agent.engine.engine_client import Engine, EngineError, missing_is_fine
from swarm_agent.core.agent.engine.inherited_labels import has_inherited_labels
from swarm_agent.core.objects.volumes import POOL_LABEL, is_in_pool
from swarm_agent.data.node.processes import VolumeError

REMOVAL_ATTEMPTS = 150
REMOVAL_POLL_S = 0.2
_SURVIVING = " (its process still runs, although the engine reports it as ended)"
_NAME = re.compile(r"[a-zA-Z0-9][a-zA-Z0-9_.-]*")


class EngineVolume(NamedTuple):
    name: str
    path: Path | None  # of the data; None if only the volume's driver can reach it
    mountpoint: Path
    labels: dict[str, str]
    in_pool: bool
    custom: bool  # the user chose a driver or options


class MountingContainer(NamedTuple):
    id: str
    name: str
    is_task: bool
    running: bool
    writable: bool
    started_at: str = ""
    is_surviving: bool = False  # it runs, although the engine reports its end


def check_name(name: str) -> str:
    if not _NAME.fullmatch(name):
        raise VolumeError(f"{name!r} is not a valid volume name")
    return name


def _parse(found: Mapping[str, Any]) -> EngineVolume:
    options = found.get("Options") or {}
    mountpoint = Path(found["Mountpoint"])
    local = found["Driver"] == "local"
    path = mountpoint if local and "device" not in options else None
    if local and "device" in options and {"bind", "rbind"} & set(options.get("o", "").split(",")):
        path = Path(options["device"])
    labels = {key: value for key, value in (found.get("Labels") or {}).items() if key != POOL_LABEL}
    custom = not is_in_pool(found) and (bool(options) or not local)
    return EngineVolume(found["Name"], path, mountpoint, labels, is_in_pool(found), custom)


class EngineVolumes:
    def __init__(self, engine: Engine, containers: HostContainers | None = None) -> None:
        self._engine = engine
        self._containers = containers or HostContainers(engine)

    async def find(self, name: str) -> EngineVolume | None:
        found = None
        with missing_is_fine():
            found = await self._engine.call("GET", f"/volumes/{check_name(name)}")
        return _parse(found) if found else None

    async def create(self, name: str, labels: Mapping[str, str], bind: Path | None = None) -> EngineVolume:
        """Create a volume unless it exists. ``bind``: its subvolume."""
        body: dict[str, Any] = {"Name": check_name(name), "Driver": "local", "Labels": dict(labels)}
        if bind is not None:
            body["Labels"][POOL_LABEL] = "true"
            body["DriverOpts"] = {"type": "none", "o": "bind", "device": str(bind)}
        volume = await self.find(name) or _parse(
            await self._engine.call("POST", "/volumes/create", body=body)
        )
        if volume.path != (bind or volume.mountpoint):
            raise VolumeError(f"a volume named {name} already exists with other options")
        return volume

    async def remove(self, volume: EngineVolume) -> None:
        await self.release(volume)
        try:
            with missing_is_fine():
                await self._engine.call("DELETE", f"/volumes/{volume.name}", timeout_s=None)
        except EngineError as error:
            if "has active mounts" not in str(error):
                raise
            raise VolumeError(
                f"Docker Engine has lost count of the mounts of volume {volume.name}, which is a bug of "
                "Engine 20.10 after a restart. Run systemctl restart docker on this node, which stops no "
                "container, and try again"
            ) from error

    async def release(self, volume: EngineVolume) -> None:
        """Remove the containers of ended tasks, for which the engine would refuse to remove the volume."""
        users = await self.list_users(volume)
        reject_users(volume, [user for user in users if user.running or not user.is_task], "remove")
        for user in users:
            await self._remove_container(user.id)

    async def _remove_container(self, id_: str) -> None:
        """Wait if it is being removed already, as by the step of the task's other volume."""
        for attempts_left in reversed(range(REMOVAL_ATTEMPTS)):
            try:
                with missing_is_fine():
                    await self._engine.call("DELETE", f"/containers/{id_}", query={"v": "1"})
            except EngineError as error:
                if "already in progress" not in str(error) or not attempts_left:
                    raise
                await asyncio.sleep(REMOVAL_POLL_S)
            else:
                return

    async def list_users(self, volume: EngineVolume) -> list[MountingContainer]:
        """The containers that mount the volume, by name or by its path."""
        users = []
        for listed in await self._containers.list_all():
            mounts = [mount for mount in listed.get("Mounts") or () if _is_mount_of(volume, mount)]
            if not mounts:
                continue
            # Unlike the list, this waits for a start that is in progress.
            state = await self._containers.read(listed["Id"], ContainerState(id=listed["Id"]))
            if state.phase is not ContainerPhase.MISSING:
                users.append(
                    MountingContainer(
                        id=state.id,
                        name=(state.inspection.get("Name") or listed["Names"][0]).lstrip("/"),
                        is_task="com.docker.swarm.task.id" in (listed.get("Labels") or {})
                        and not await has_inherited_labels(self._engine, listed),
                        running=state.is_alive,
                        writable=any(mount["RW"] for mount in mounts),
                        started_at=state.started_at,
                        is_surviving=state.phase is ContainerPhase.SURVIVING,
                    )
                )
        return users


def _is_mount_of(volume: EngineVolume, mount: Mapping[str, Any]) -> bool:
    if mount["Type"] == "bind":
        return any(Path(mount["Source"]).is_relative_to(p) for p in (volume.path, volume.mountpoint) if p)
    return bool(mount.get("Name") == volume.name)


def reject_users(volume: EngineVolume, users: list[MountingContainer], remedy: str) -> None:
    if users:
        names = ", ".join(sorted(user.name + _SURVIVING * user.is_surviving for user in users))
        raise VolumeError(f"volume {volume.name} is in use by container {names}: {remedy} it first")
