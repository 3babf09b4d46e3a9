"""Decides where in a volume a restored PostgreSQL data directory belongs. Pure.

``pg_basebackup`` archives the data directory, which need not be the volume's root. The official image creates
an empty database if it finds none in ``PGDATA``. The rules, in order:

1. The directory is the one that the server's arguments or ``PGDATA`` name. Without either, a dump goes where
   the volume has its only database now. If the server had another one at the backup, and these settings are
   unchanged, its configuration still overrides them.
2. An entrypoint other than the official one may ignore ``PGDATA``. Data that already has a place then keeps
   it, unless the volume's present database confirms ``PGDATA``.
3. The directory must be in the volume. Files are exempt if another mount stores the database.
4. The data must have a database in that directory, or exactly one elsewhere, of the image's major version.
"""

from __future__ import annotations

import posixpath
from collections.abc import Collection, Mapping, Sequence
from pathlib import PurePosixPath
from typing import Any, NamedTuple

from swarm_agent.core.objects.databases.servers import (
    combine_settings,
    find_option,
    find_postgres_directory,
    locate,
    normalize,
)
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount
from swarm_agent.data.node.processes import VolumeError

ROOT = PurePosixPath()


class PostgresServer(NamedTuple):
    directory: PurePosixPath | None  # in the container; None if unknown
    major: str
    user: str
    is_official: bool  # it starts through the official image's entrypoint
    mounts: Mapping[PurePosixPath, Mount]  # by target, with the image's anonymous volumes
    pgdata: PurePosixPath | None = None  # the variable's directory, if ``directory`` is from the option -D


class DatabaseMove(NamedTuple):
    """Both paths are relative to the volume's root, and may be equal."""

    source: PurePosixPath
    target: PurePosixPath


def describe_server(spec: ContainerSpec, image: Mapping[str, Any]) -> PostgresServer:
    """Combine a service's settings with its image's ``Config``, as the engine does."""
    settings = combine_settings(spec, image)
    env, words = settings.env, [*settings.entrypoint, *settings.arguments]
    programs = [posixpath.basename(word) if word[:1] != "-" else "postgres" for word in words[:2]]
    is_official = programs == ["docker-entrypoint.sh", "postgres"]
    option = find_postgres_directory(words, settings) if is_official or words[:1] == ["postgres"] else ""
    directory = option or env.get("PGDATA", "")
    is_given = bool(option) and option == find_option(words, "-D")
    return PostgresServer(
        directory=normalize(settings.workdir, directory) if directory else None,
        major=env.get("PG_MAJOR", ""),
        user=spec.user or image.get("User") or "",
        is_official=is_official,
        mounts=settings.mounts,
        pgdata=normalize(settings.workdir, env["PGDATA"]) if is_given and env.get("PGDATA") else None,
    )


def plan_move(
    server: PostgresServer,
    volume: str,
    restored: Mapping[PurePosixPath, str],
    present: Collection[PurePosixPath],
    *,
    is_dump: bool,
) -> DatabaseMove | None:
    """Return None if the data stays as it is. Raises VolumeError if the server would not start on it.

    ``restored``: the major version of each database in the new data. ``present``: the volume's databases now.
    """
    is_unplaced = is_dump and ROOT in restored
    if server.directory is None:
        if is_unplaced and len(present) == 1:
            target = next(iter(present))
            return DatabaseMove(_choose_source(server, restored, target), target)
        return None
    store, target = locate(server.mounts, server.directory)
    if store != volume and not is_dump and server.pgdata:
        own, place = locate(server.mounts, server.pgdata)
        if own == volume and place in restored:  # -D names the settings, which name PGDATA
            store, target = own, place
    if not (server.is_official or is_unplaced or (store == volume and target in present)):
        return None
    if store != volume:
        if store and not is_unplaced:
            return None
        raise VolumeError(
            f"PostgreSQL would not find the restored data, because {server.directory} is not in volume "
            f"{volume}: mount the volume there or correct PGDATA, then restore again"
        )
    if is_unplaced and server.directory / "pg_wal" in server.mounts:
        raise VolumeError(
            f"the mount at {server.directory}/pg_wal would hide the backup's write-ahead log: "
            "remove that mount from the service, then restore again"
        )
    return DatabaseMove(_choose_source(server, restored, target), target)


def _choose_source(
    server: PostgresServer, restored: Mapping[PurePosixPath, str], target: PurePosixPath
) -> PurePosixPath:
    candidates: Sequence[PurePosixPath] = [target] if target in restored else sorted(restored)
    if not candidates:
        raise VolumeError(
            "the restored data has no PostgreSQL data directory (PG_VERSION and global/pg_control), so the "
            "service would start empty: choose another backup or, for a dump, correct the restore-command"
        )
    usable = [path for path in candidates if server.major in ("", restored[path])]
    if not usable:
        version = restored[candidates[-1]]
        raise VolumeError(
            f"the restored data is from PostgreSQL {version}, but the service's image has {server.major}: "
            f"deploy the service with an image of version {version} and 0 replicas, then restore again"
        )
    if len(usable) > 1:
        raise VolumeError(
            f"the restored data has several PostgreSQL data directories ({', '.join(map(str, usable))}), "
            f"but none at {server.directory}: set PGDATA to one of them, then restore again"
        )
    return usable[0]
