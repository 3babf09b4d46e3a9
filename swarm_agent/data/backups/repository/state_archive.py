"""The swarm's state in a restic repository: a tar file with the two files of ``swarmctl backup``.

The key is stored with the archive, so that the repository's password is enough. Both stay in memory
until restic has encrypted them, because a locked manager keeps no readable state on its disk.
"""

from __future__ import annotations

import asyncio
import io
import os
import tarfile
import time
from pathlib import Path
from typing import IO

import msgspec

from swarm_agent.core.agent.engine.engine_client import EngineClient
from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.backup_key import new_backup_key, shown
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.system import syscalls
from swarm_agent.core.system.waiting import defer_cancellation
from swarm_agent.data.backups.repository.restic import (
    DUMP,
    RepositoryDamaged,
    RepositoryShared,
    ResticRepository,
    ResticSnapshot,
    list_earlier,
)
from swarm_agent.data.node.processes import VolumeError

FILES = ("swarm.backup", "swarm.key")
MAX_SUGGESTED = 5
_IN_PLAYBOOK = "or with cluster_backup_id=ID in the playbook swarm.cluster.restore"


def open_buffer() -> IO[bytes]:
    return open(syscalls.memfd_create("swarm-state"), "w+b")


async def write(api: EngineClient, output: IO[bytes]) -> None:
    """Request a backup from this node's API, and write it with a new key."""
    key = shown(new_backup_key(os.urandom))
    response = await api.forward("POST", "/swarm-agent/backup", msgspec.json.encode({"Key": key}))
    if response.status != 200:
        raise VolumeError(response.json()["message"])
    await defer_cancellation(asyncio.to_thread(_pack, output, response.body, f"{key}\n".encode()))


def _pack(output: IO[bytes], *contents: bytes) -> None:
    with tarfile.open(fileobj=output, mode="w") as archive:
        for name, data in zip(FILES, contents, strict=True):
            entry = tarfile.TarInfo(name)
            entry.size, entry.mode = len(data), 0o600
            archive.addfile(entry, io.BytesIO(data))
    output.flush()
    os.lseek(output.fileno(), 0, os.SEEK_SET)


async def fetch(
    repository: ResticRepository, wanted: str, directory: Path, own: str = ""
) -> tuple[ResticSnapshot, list[VolumeBackup]]:
    """Write the two files of a backup into a directory. Return that backup, and the list of all backups.

    ``wanted``: the beginning of an id, or "latest". ``own``: the id of a backup of this host's swarm.
    """
    snapshots = await repository.list_snapshots()
    latest = {snapshot.tags.get("swarm"): snapshot for snapshot in snapshots}
    if wanted == "latest" and len(latest) > 1:
        choices = ", ".join(
            f"{one.id[:8]} of swarm {swarm} ({format_time(one)}, host {one.host})"
            for swarm, one in latest.items()
        )
        raise RepositoryShared(
            f"repository {repository.location} has backups of several swarms: "
            f"choose {choices} with --backup ID, {_IN_PLAYBOOK}"
        )
    known = [*(one.id for one in snapshots), *repository.unreadable]
    if wanted != "latest" and snapshots and not any(id_.startswith(wanted[:8]) for id_ in known):
        raise VolumeError(
            f"repository {repository.location} has no backup {wanted!r} of the state. "
            f"Its newest backups: {_list_backups(list_earlier(snapshots, None))}"
        )
    last = next((one.describe() for one in snapshots if one.id[:8] == own), None)
    owner = BackupOwner(swarm=last.swarm, history=last.history) if last else None
    snapshot = None
    with open_buffer() as buffer:
        try:
            snapshot = await repository.find_snapshot(wanted, owner)
            await repository.read("dump", "--quiet", snapshot.id, f"/{DUMP}", stdout=buffer.fileno())
        except RepositoryShared as error:
            raise RepositoryShared(f"{error}, {_IN_PLAYBOOK}") from None
        except RepositoryDamaged as error:
            raise RepositoryDamaged(f"{error}. {_suggest_earlier(snapshots, snapshot)}") from None
        await asyncio.to_thread(_unpack, buffer, directory)
    return snapshot, [one.describe() for one in snapshots]


def format_time(snapshot: ResticSnapshot) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(snapshot.at // 10**9))


def _suggest_earlier(snapshots: list[ResticSnapshot], damaged: ResticSnapshot | None) -> str:
    """``damaged``: None if not even its time and swarm can be read."""
    earlier = list_earlier(snapshots, damaged)
    if not earlier:
        return "There is no earlier backup"
    return f"Choose an earlier backup with --backup ID, {_IN_PLAYBOOK}: {_list_backups(earlier)}"


def _list_backups(backups: list[VolumeBackup]) -> str:
    return join_names(map(backup_choice.describe, backups), MAX_SUGGESTED)


def _unpack(source: IO[bytes], directory: Path) -> None:
    source.seek(0)
    try:
        with tarfile.open(fileobj=source, mode="r:") as archive:
            contents = [entry.read() for entry in map(archive.extractfile, FILES) if entry]
    except (tarfile.TarError, KeyError):
        raise VolumeError("the snapshot is not a backup of a swarm's state") from None
    wanted = {directory / name: data for name, data in zip(FILES, contents, strict=True)}
    existing = list(filter(os.path.lexists, wanted))
    if not all(path.is_file() and path.read_bytes() == wanted[path] for path in existing):
        _set_aside(existing, directory)
    for path, data in wanted.items():
        path.unlink(missing_ok=True)  # it may be a link, or readable by others
        with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
            file.write(data)


def _set_aside(paths: list[Path], directory: Path) -> None:
    """Give the files one new suffix. The key may be the only one for many other backups."""
    number = 1
    while any(os.path.lexists(directory / f"{name}.~{number}~") for name in FILES):
        number += 1
    for path in paths:
        path.rename(f"{path}.~{number}~")


def list_set_aside(directory: Path) -> set[str]:
    return {path.name for name in FILES for path in directory.glob(f"{name}.~*~")}
