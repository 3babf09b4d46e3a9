"""Chooses the method that backs up one volume of a service. The rules, in order:

1. The consistencies ``stop``, ``snapshot`` and ``dump`` are taken as they are.
2. With ``live``, or with the database ``sqlite`` or ``none``, the files are copied while they are in use.
3. The server is the one that the label ``database`` names, or else the one that the container runs.
4. A server that has no recipe, or a setup that its recipe cannot dump, gets a point-in-time copy. It needs
   ``stop`` if its vendor rules that out, or if its data is spread over several mounts.
5. The volume with the server's data directory gets the recipe's dump. So does the only volume of a server
   that the label names.
6. All other volumes are copied while they are in use.

A plan applies these rules to the service's spec, and the node applies them to the running container. Only the
node sees the files, so it can still find that they need a point-in-time copy.

Only the leader can stop a task, so it turns ``auto`` into ``stop`` beforehand if ``needs_stop`` is true. A
node refuses a server that needs a stop and that the spec has not revealed.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import PurePosixPath
from typing import Literal, NamedTuple

from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.databases.catalogue import PRODUCTS
from swarm_agent.core.objects.databases.servers import ContainerSettings, DatabaseServer, ImageConfig
from swarm_agent.core.objects.labels.volume_options import DATABASES, PREFIX, BackupPolicy
from swarm_agent.core.objects.spec.specs import ContainerSpec

STOP = f"set the label {PREFIX}backup.consistency to stop"
LIMIT_REMEDY = (
    f"give the volume a standby, so that its backups use snapshots and need no pause or copy; {STOP}; or "
    "leave paths out with backup.exclude"
)
WITH_SNAPSHOT = ("redis", "valkey")
_WITHOUT_DATA = ("/var/log", "/logs", "/data/configdb")  # only MongoDB's config servers use the last one
# Gitea's repositories and database match only after a shutdown.
_STOPPED_IMAGES = ("gitea",)
_STOPPED_PATHS = (
    "/var/lib/rabbitmq",
    *(path for one in PRODUCTS.values() if one.needs_stop for path in one.paths.split()),
)
_LABELLED = {
    "stop": "files, while the task is stopped",
    "snapshot": "files, from a snapshot",
    "dump": "the output of the service's backup command",
}


class BackupMethod(NamedTuple):
    # unsafe: there is no backup until the labels change
    kind: Literal["labels", "recipe", "instant", "live", "unsafe"]
    text: str  # the method for a user, or what an unsafe volume needs
    reason: str
    recipe: str = ""  # a key of ``recipes.RECIPES``
    server: DatabaseServer | None = None
    place: PurePosixPath | None = None  # of the recipe's data directory in the volume; None if unknown
    has_log: bool = False  # of Redis or Valkey: it has an append-only file


def choose_method(
    backup: BackupPolicy,
    volume: str,
    spec: ContainerSpec,
    image: ImageConfig | None,
    directory: PurePosixPath | None = None,
) -> BackupMethod:
    """``volume``: the source of one of the spec's mounts. ``image``: None if it is unknown.

    ``directory``: the data directory in the container, if the running server has reported one.
    """
    if backup.consistency in _LABELLED:
        return BackupMethod("labels", _LABELLED[backup.consistency], f"consistency is {backup.consistency}")
    if backup.database in ("sqlite", "none"):
        return _copy_live(f"database is {backup.database}")
    if backup.consistency == "live":
        return _copy_live("consistency is live")
    server = servers.recognize(spec, image)
    if backup.database:
        server = DatabaseServer(backup.database, server.arguments if server else ())
    if server is None:
        return _copy_live("the service runs no known database server")
    settings, title = servers.combine_settings(spec, image or {}), PRODUCTS[server.product].title
    if server.product in DATABASES and server.is_standard:
        server = server._replace(directory=directory)
        return _choose_for_recipe(server, settings, volume, is_labelled=bool(backup.database))
    if _may_have_data(server, settings, volume, image or {}):
        layout = " in this image" if server.product in DATABASES else ""
        if PRODUCTS[server.product].needs_stop:
            return _refuse(f"the documentation of {title} forbids copying its files while it runs")
        return _copy_instant(f"there is no built-in backup method for {title}{layout}")
    return _copy_live(f"{title} keeps its data elsewhere")


def needs_stop(volume: str, spec: ContainerSpec) -> bool:
    """Return whether the spec shows a program in the volume whose vendor requires a stop for a backup.

    An image of another name counts if it runs its own command, with the volume at such a program's path.
    """
    if servers.get_image_name(spec) in _STOPPED_IMAGES:
        return True
    if (server := servers.recognize(spec, None)) is not None:
        is_marked = PRODUCTS[server.product].needs_stop
        return is_marked and _may_have_data(server, servers.combine_settings(spec, {}), volume, {})
    targets = (servers.normalize(one.target or "") for one in spec.mounts or () if one.source == volume)
    is_usual = any(target.is_relative_to(path) for target in targets for path in _STOPPED_PATHS)
    return is_usual and not (spec.command or spec.args)


def combine_methods(found: Sequence[BackupMethod]) -> BackupMethod:
    """Return the method for a volume from those of its writers, of which the first runs a server.

    A dump could include a second server's files as they change, or leave them out.
    """
    own = [one for one in found if one.kind != "live" and not _is_stored_with(found[0], one)]
    if unsafe := next((one for one in own if one.kind == "unsafe"), None):
        return unsafe
    if len({(one.recipe, one.place) for one in (found[0], *own)}) > 1:
        return _copy_instant("it has the data of several database servers")
    return found[0]


def _is_stored_with(dump: BackupMethod, other: BackupMethod) -> bool:
    """Whether the other server has only a snapshot, which it replaces atomically, and the dump keeps that."""
    if dump.place is None or other.place is None or dump.kind != "recipe":
        return False
    is_kept = dump.recipe == "postgresql" or not other.place.is_relative_to(dump.place)
    return other.recipe in WITH_SNAPSHOT and not other.has_log and is_kept


def _copy_live(reason: str) -> BackupMethod:
    return BackupMethod("live", "files, while they are in use", reason)


def _copy_instant(reason: str) -> BackupMethod:
    return BackupMethod("instant", "files, from a point-in-time copy", reason)


def _refuse(reason: str) -> BackupMethod:
    return BackupMethod("unsafe", f"it cannot be backed up safely while it runs: {STOP}", reason)


def _may_have_data(
    server: DatabaseServer, settings: ContainerSettings, volume: str, image: ImageConfig
) -> bool:
    """Whether the volume is at, above or below one that the image declares.

    If it declares none, the product's usual paths count, provided that one is mounted. Otherwise any may be.
    """
    declared = [servers.normalize(path) for path in image.get("Volumes") or ()]
    usual = map(servers.normalize, PRODUCTS[server.product].paths.split())
    declared = declared or [path for path in usual if servers.locate(settings.mounts, path)[0]]
    targets = [target for target, mount in settings.mounts.items() if mount.source == volume]
    others = () if "--configsvr" in server.arguments else _WITHOUT_DATA
    targets = [target for target in targets if not any(map(target.is_relative_to, others))]
    if not declared:
        return bool(targets)
    return any(a.is_relative_to(b) or b.is_relative_to(a) for a in targets for b in declared)


def _choose_for_recipe(
    server: DatabaseServer, settings: ContainerSettings, volume: str, *, is_labelled: bool
) -> BackupMethod:
    title, directory = PRODUCTS[server.product].title, servers.find_directory(server, settings)
    store, place = servers.locate(settings.mounts, directory)
    written = {m.source for m in settings.mounts.values() if m.type == "volume" and not m.read_only}
    is_only = is_labelled and not store and written - {None} == {volume}
    parts = _list_other_stores(settings, directory) - {store}
    if parts and volume in (store, *parts):
        return _refuse(f"the data of {title} is spread over several mounts")
    if store != volume and not is_only:
        return _copy_live(f"{title} keeps its data in {directory}, outside this volume")
    if obstacle := _find_obstacle(server, settings):
        return _copy_instant(obstacle)._replace(server=server, place=None if is_only else place)
    reason = f"database is {server.product}" if is_labelled else f"the service runs {title}"
    place_in_volume = None if is_only else place
    method = BackupMethod("recipe", f"a dump of {title}", reason, server.product, server, place_in_volume)
    return method._replace(has_log=servers.find_option(server.arguments, "--appendonly") == "yes")


def _list_other_stores(settings: ContainerSettings, directory: PurePosixPath) -> set[str]:
    """Return the sources of the mounts that have a part of the database."""
    stores = {
        mount.source or ""
        for target, mount in settings.mounts.items()
        if directory in target.parents and not mount.read_only and not target.suffix  # not a single file
    }
    if log := settings.env.get("POSTGRES_INITDB_WALDIR"):
        stores.add(servers.locate(settings.mounts, servers.normalize(log))[0])
    return stores - {""}


def _find_obstacle(server: DatabaseServer, settings: ContainerSettings) -> str:
    if server.product == "postgresql":
        is_minimal = servers.find_option(server.arguments, "--wal[-_]level") == "minimal"
        if is_minimal or servers.find_option(server.arguments, "--max[-_]wal[-_]senders") == "0":
            return "pg_basebackup does not work with wal_level=minimal or max_wal_senders=0"
    is_locked = _is_set(settings, "ROOT_PASSWORD_HASH") or _is_set(settings, "RANDOM_ROOT_PASSWORD")
    if server.product in ("mariadb", "mysql") and is_locked:
        return f"the service has no password that can read all of {PRODUCTS[server.product].title}'s data"
    return ""


def _is_set(settings: ContainerSettings, name: str) -> bool:
    names = (f"{prefix}_{name}{suffix}" for prefix in ("MARIADB", "MYSQL") for suffix in ("", "_FILE"))
    return any(map(settings.env.get, names))
