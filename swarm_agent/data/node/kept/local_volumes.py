"""The engine's volumes and their folders, as the work on kept volumes needs them."""

from __future__ import annotations

from collections.abc import Mapping
from http import HTTPStatus
from pathlib import Path

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError, missing_is_fine
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.kept_volumes import ANONYMOUS_LABEL

COPY_S = 3600.0


def is_plain(volume: Json) -> bool:
    return volume["Driver"] == "local" and not volume.get("Options")


def is_named_by_node(volume: Json) -> bool:
    """Return whether a node has created the volume in place of an anonymous one, outside the pool."""
    return ANONYMOUS_LABEL in (volume.get("Labels") or {}) and is_plain(volume)


def get_folder(volume: Json) -> Path:
    return Path(volume["Mountpoint"])


async def find_volume(engine: Engine, name: str) -> Json | None:
    try:
        volume: Json = await engine.call("GET", f"/volumes/{name}")
    except EngineError as err:
        if err.status == HTTPStatus.NOT_FOUND:
            return None
        raise
    return volume


async def create_volume(engine: Engine, name: str, labels: Mapping[str, str]) -> Json:
    """Return an existing volume as it is."""
    volume: Json = await engine.call("POST", "/volumes/create", body={"Name": name, "Labels": labels})
    return volume


async def delete_volume(engine: Engine, name: str) -> None:
    """The engine refuses with status 409 while any container mounts the volume."""
    with missing_is_fine():
        await engine.call("DELETE", f"/volumes/{name}")


async def fill_volume(engine: Engine, name: str, path: str, image: str) -> Path:
    """Create a volume with an image's files at a path. The engine copies them when it creates a container."""
    volume = await create_volume(engine, name, {ANONYMOUS_LABEL: path})
    host = {"NetworkMode": "none", "Mounts": [{"Type": "volume", "Source": name, "Target": path}]}
    body = {"Image": image, "Entrypoint": ["never-started"], "HostConfig": host}
    await remove_filler(engine, name)  # of an interrupted attempt
    await engine.call("POST", "/containers/create", query={"name": name}, body=body, timeout_s=COPY_S)
    await remove_filler(engine, name)
    return get_folder(volume)


async def remove_filler(engine: Engine, name: str) -> None:
    with missing_is_fine():
        await engine.call("DELETE", f"/containers/{name}", query={"v": "1"})


async def list_users(engine: Engine, name: str) -> list[Json]:
    """Return the containers that mount a volume, including stopped ones."""
    listed = await engine.call("GET", "/containers/json", query={"all": "1"})
    return [one for one in listed if any(mount.get("Name") == name for mount in one["Mounts"] or ())]


def has_process(container: Json) -> bool:
    return container["State"] not in ("created", "exited", "dead")


def get_name(container: Json) -> str:
    return str(container["Names"][0]).lstrip("/")
