"""Moves a staged PostgreSQL data directory to where ``layout`` expects it.

A container wrote the staged data, so no symbolic link in it is followed.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import os
import re
import stat
import tempfile
from collections.abc import Mapping
from pathlib import Path, PurePosixPath
from typing import Any

from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.agent.engine.images import Images
from swarm_agent.core.objects.databases.servers import get_subpath
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.spec.project_files import parse_user
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.system.waiting import defer_cancellation
from swarm_agent.data.backups.methods.probes import read_directory
from swarm_agent.data.backups.node.postgres import layout
from swarm_agent.data.backups.node.postgres.layout import ROOT, DatabaseMove, PostgresServer
from swarm_agent.data.node import files
from swarm_agent.data.node.engine_volumes import EngineVolumes
from swarm_agent.data.node.processes import VolumeError, run

log = logging.getLogger(__name__)

MAX_DEPTH = 6  # of a data directory below the volume's root
_DATA_MODES = (0o700, 0o750)  # PostgreSQL refuses all others
_TAR_BLOCK = 512
_ARCHIVE_END = re.compile(rb'"Manifest-Checksum": "[0-9a-f]{64}"\}\n\0{1024}\Z')


def pad_archive(dump: int) -> None:
    """Fill the last block of a complete archive from ``pg_basebackup``, and leave any other dump as it is.

    PostgreSQL 13 and 14 omit that padding, so BusyBox would reject the restore command ``tar -x``.
    """
    size = os.fstat(dump).st_size
    if _ARCHIVE_END.search(os.pread(dump, 3 * _TAR_BLOCK, max(0, size - 3 * _TAR_BLOCK))):
        os.ftruncate(dump, size + -size % _TAR_BLOCK)


async def place_database(
    step: VolumeStep,
    staged: Path,
    engine: Engine,
    images: Images,
    *,
    is_dump: bool = False,
    tags: Mapping[str, str] | None = None,
) -> None:
    """Raises VolumeError if the service is a PostgreSQL server that would not start on the staged data.

    ``tags``: those of the backup.
    """
    if step.writer is None:
        return
    is_trial = all(mount.source != step.volume for mount in step.writer.mounts or ())
    if is_trial and not is_dump:
        return
    name = step.backup_of if is_trial else step.volume
    volume = await EngineVolumes(engine).find(name)
    present = await asyncio.to_thread(find_databases, volume.path) if volume and volume.path else {}
    restored = await asyncio.to_thread(find_databases, staged)
    if not (restored or present or is_dump):
        return
    server = layout.describe_server(step.writer, await _read_image(step, engine, images, required=is_dump))
    server = server._replace(directory=read_directory(tags or {}, server.directory) or server.directory)
    try:
        move = layout.plan_move(server, name, restored, present, is_dump=is_dump)
    except VolumeError as error:
        if not is_trial:
            raise
        # No service starts on a trial, and it is the way to reach data that the service cannot use.
        log.warning("volume %s does not fit the service of volume %s: %s", step.volume, name, error)
        return
    if move is not None and (is_dump or not _is_in_place(staged, move)):
        await _apply(staged, move, server)
        if not is_trial:
            _check_subpaths(staged, server, name)


async def _read_image(
    step: VolumeStep, engine: Engine, images: Images, *, required: bool
) -> Mapping[str, Any]:
    """Return the image's ``Config``. Files are restored even if their service's image is lost."""
    try:
        image = await images.ensure(step.image, step.logins, refresh=False)
    except SwarmError as error:
        if required:
            raise
        log.warning("restoring volume %s without the settings of its image: %s", step.volume, error)
        return {}
    return (await engine.call("GET", f"/images/{image}/json")).get("Config") or {}


def find_databases(root: Path) -> dict[PurePosixPath, str]:
    """Return the major version of each data directory, by its path below ``root``."""
    folders = files.find_folders(root, "PG_VERSION", MAX_DEPTH)
    return {
        PurePosixPath(one.relative_to(root)): version for one in folders if (version := _read_version(one))
    }


def _read_version(folder: Path) -> str:
    file = folder / "PG_VERSION"
    with contextlib.suppress(OSError):  # a running task may remove it
        if os.path.lexists(folder / "global/pg_control") and stat.S_ISREG(file.lstat().st_mode):
            with open(os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as opened:
                version = re.fullmatch(rb"([0-9.]+)\s*", opened.read(16) or b"")
            return version[1].decode() if version else ""
    return ""


def _is_in_place(root: Path, move: DatabaseMove) -> bool:
    """A link on the way is the user's own arrangement, and only the container can resolve it."""
    steps = (move.target, *move.target.parents[:-1])
    return move.source == move.target or any((root / path).is_symlink() for path in steps)


async def _apply(root: Path, move: DatabaseMove, server: PostgresServer) -> None:
    status = (root / move.source / "PG_VERSION").lstat()
    uid, gid, target = status.st_uid, status.st_gid, root / move.target
    if move.source != move.target:
        await defer_cancellation(asyncio.to_thread(_move_directory, root, move))
        user = parse_user(server.user)
        if user and user[0] not in (0, uid):  # only as root can the entrypoint correct the owner
            uid, gid = user
            await run(["chown", "--recursive", "--no-dereference", f"+{uid}:+{gid}", target])
    os.chown(target, uid, gid)
    if stat.S_IMODE(target.stat().st_mode) not in _DATA_MODES:
        target.chmod(0o700)


def _move_directory(root: Path, move: DatabaseMove) -> None:
    """Move the entries, because either path may be the root, or lie inside the other."""
    entries = list((root / move.source).iterdir())
    scratch = Path(tempfile.mkdtemp(dir=root))
    for entry in entries:
        entry.rename(scratch / entry.name)
    if move.source != ROOT:
        (root / move.source).rmdir()
    target = root
    for part in move.target.parts:
        target.chmod(target.stat().st_mode | 0o011)  # the server's user may not be the owner
        target /= part
        if target.is_symlink() or not target.is_dir():
            _check_free(target, root)
            target.mkdir()
            target.chmod(0o755)
    for entry in entries:
        _check_free(target / entry.name, root)
        (scratch / entry.name).rename(target / entry.name)
    scratch.rmdir()


def _check_free(path: Path, root: Path) -> None:
    if os.path.lexists(path):
        raise VolumeError(
            f"cannot move the restored database to PGDATA, because {path.relative_to(root)} is in the way: "
            "deploy the service with the PGDATA and mounts that it had before, then restore again"
        )


def _check_subpaths(root: Path, server: PostgresServer, volume: str) -> None:
    for mount in server.mounts.values():
        if mount.source == volume and not os.path.lexists(root / get_subpath(mount)):
            raise VolumeError(
                f"the restored data lacks the subpath {get_subpath(mount)}, which the service mounts "
                f"at {mount.target}: remove that mount, then restore again"
            )
