"""Finds the places where a volume's task stores data that is not in the volume."""

from __future__ import annotations

import asyncio
import os
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import Path, PurePosixPath
from typing import Any

from swarm_agent.core.agent.engine.engine_client import missing_is_fine
from swarm_agent.core.objects.spec.project_files import FILE_SUFFIX
from swarm_agent.core.objects.stored.volume_records import OutsideData
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.node.storage import VolumeStorage

MOUNT_TABLE = Path("/proc/self/mountinfo")
MAX_DIRECTORIES = 10_000  # a tree with more counts as data
_ANONYMOUS = re.compile(r"[0-9a-f]{64}")
_Mount = Mapping[str, Any]  # as the engine lists those of a container


async def inspect(step: VolumeStep, storage: VolumeStorage) -> tuple[OutsideData, ...] | None:
    """Return None if the step's container has ended, so that nothing can be known about its mounts."""
    container = None
    if step.container:
        with missing_is_fine():
            container = await storage.engine.call("GET", f"/containers/{step.container}/json")
    if container is None:
        return None
    root, mounts = await storage.locate(step.volume), _name_files(container["Mounts"] or ())
    return await asyncio.to_thread(lambda: tuple(_list_places(step.volume, root, mounts)))


def _name_files(mounts: Sequence[_Mount]) -> list[_Mount]:
    """Return the mounts with each project's file as its volume, although the node binds it."""
    names = {name for mount in mounts if (name := mount.get("Name") or "").endswith(FILE_SUFFIX)}
    named = []
    for mount in mounts:
        name = PurePosixPath(
            mount.get("Source") or ""
        ).parent.parent.name  # in the engine's folder or the pool
        is_file = mount["Type"] == "bind" and name in names
        named.append({**mount, "Type": "volume", "Name": name} if is_file else mount)
    return named


def _list_places(name: str, root: Path, mounts: Sequence[_Mount]) -> Iterator[OutsideData]:
    own = [_locate(mount) for mount in mounts if mount.get("Name") == name]
    if not own:
        return
    others = [_locate(m) for m in mounts if m.get("Name") not in (None, "", name) and not _is_anonymous(m)]
    is_empty = not _has_data(root, _list_nested(own[0], mounts))
    for mount in sorted(mounts, key=_locate):
        path = _locate(mount)
        relation = _relate(path, own)
        if not mount["RW"] or path in own or mount["Type"] not in ("bind", "volume"):
            continue
        if not _is_anonymous(mount):
            source = mount.get("Name") or mount["Source"]
            if relation == "inside" and not source.endswith(".sock"):
                yield OutsideData(path=str(path), kind=mount["Type"], source=source)
            continue
        has_data = _has_data(Path(mount["Source"]), _list_nested(path, mounts))
        if relation != "elsewhere" or (has_data and _relate(path, others) == "elsewhere"):
            yield OutsideData(
                path=str(path),
                kind="anonymous",
                relation=relation,
                source=mount["Name"],
                has_data=has_data,
                replaces=has_data and is_empty,
            )
    for point in list_mount_points(root):
        yield OutsideData(path=str(own[0] / point.relative_to(root)), kind="host", source=str(point))


def _locate(mount: _Mount) -> PurePosixPath:
    return PurePosixPath(mount["Destination"])


def _is_anonymous(mount: _Mount) -> bool:
    return mount["Type"] == "volume" and _ANONYMOUS.fullmatch(mount.get("Name") or "") is not None


def _relate(path: PurePosixPath, volumes: Sequence[PurePosixPath]) -> str:
    if any(path.is_relative_to(volume) for volume in volumes):
        return "inside"
    return "around" if any(volume.is_relative_to(path) for volume in volumes) else "elsewhere"


def _list_nested(path: PurePosixPath, mounts: Sequence[_Mount]) -> set[str]:
    """The mounts below a path, relative to it. The engine has created their mount points."""
    return {str(other.relative_to(path)) for other in map(_locate, mounts) if other.is_relative_to(path)}


def _has_data(root: Path, ignored: Collection[str]) -> bool:
    """Whether a tree has a file or a symbolic link. Directories and sockets are no data."""
    pending, count = [root], 0
    while pending:
        try:
            with os.scandir(pending.pop()) as entries:
                for entry in entries:
                    if os.path.relpath(entry.path, root) in ignored:
                        continue
                    if entry.is_dir(follow_symlinks=False):
                        pending.append(Path(entry.path))
                        count += 1
                    if entry.is_symlink() or entry.is_file() or count > MAX_DIRECTORIES:
                        return True
        except (FileNotFoundError, NotADirectoryError):
            continue  # the task has just removed it
    return False


def list_mount_points(root: Path) -> list[Path]:
    """What this node has mounted inside the volume. Snapshots and moves see only the directories beneath."""
    fields = (line.split(b" ")[4] for line in MOUNT_TABLE.read_bytes().splitlines())
    unescaped = (re.sub(rb"\\([0-7]{3})", lambda match: bytes([int(match[1], 8)]), one) for one in fields)
    points = {Path(one.decode(errors="replace")) for one in unescaped}
    return sorted(point for point in points if point != root and point.is_relative_to(root))
