"""Applies the recipes on a node: finds a volume's database among the running tasks, and places its dump."""

from __future__ import annotations

import asyncio
import os
import re
import stat
import tempfile
from collections.abc import Mapping
from pathlib import Path, PurePosixPath
from typing import Any, NamedTuple
from urllib.parse import quote, unquote

from swarm_agent.core.agent.engine.engine_client import EngineClient, missing_is_fine
from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.databases.catalogue import PRODUCTS, get_origin
from swarm_agent.core.objects.databases.servers import DatabaseServer, ImageConfig
from swarm_agent.core.objects.labels.volume_options import PREFIX, BackupPolicy
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount, VolumeOptions
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.methods import probes, recipes
from swarm_agent.data.backups.methods.exclusions import PathExclusion, compile_test
from swarm_agent.data.backups.methods.methods import (
    STOP,
    WITH_SNAPSHOT,
    BackupMethod,
    choose_method,
    combine_methods,
)
from swarm_agent.data.backups.methods.probes import ServerReport
from swarm_agent.data.backups.methods.recipes import RECIPES, DatabaseRecipe
from swarm_agent.data.backups.node.live import open_files, table_files
from swarm_agent.data.node import files, processes
from swarm_agent.data.node.processes import VolumeError
from swarm_agent.data.node.storage import VolumeStorage

MAX_DEPTH = 4  # of a data directory that only its files reveal
PROBE_TIMEOUT_S = 30.0
_NO_DATA = frozenset(("log", "logs", "tmp", "run", "backup", "backups"))  # parts of mount targets


class RunningDatabase(NamedTuple):
    container: str
    recipe: str
    place: PurePosixPath  # of the data directory in the volume
    owner: os.stat_result
    variables: Mapping[str, str]  # for the dump; they may have a password
    tags: Mapping[str, str] = {}
    is_root: bool = False  # the container's user, which may therefore be replaced by the data's owner

    def list_exclusions(self) -> list[PathExclusion]:
        return [PathExclusion(pattern, str(self.place)) for pattern in RECIPES[self.recipe].replaces]

    def build_tags(self) -> dict[str, str]:
        return {
            **self.tags,
            "consistency": "dump",
            "recipe": self.recipe,
            "place": quote(os.fsencode(self.place)),
            "root": f"{self.owner.st_uid}:{self.owner.st_gid}:700",
        }


class UndumpedDatabase(NamedTuple):
    """The whole volume has to be copied from one instant."""

    reason: str
    tags: Mapping[str, str]  # for the backup


class RecipeUnusable(VolumeError):
    """The dump would not be exact, or the server's container lacks a program or a permission for it."""


class _Writer(NamedTuple):
    id: str
    spec: ContainerSpec
    image: ImageConfig


class _Server(NamedTuple):
    """A writer whose server has data in the volume."""

    writer: _Writer
    method: BackupMethod
    report: ServerReport
    tags: Mapping[str, str]


async def find_database(
    step: VolumeStep, policy: BackupPolicy, storage: VolumeStorage, root: Path, refusal: str = ""
) -> RunningDatabase | UndumpedDatabase | None:
    """Return None if the volume has only files. Raises VolumeError if its tasks have to be stopped.

    ``refusal``: why an earlier attempt could not run the recipe.
    """
    if policy.consistency != "auto":
        return None
    found = await _list_servers(step, policy, storage, root)
    if not found:
        return None
    found[1:] = await asyncio.to_thread(_inspect_others, found[1:], policy, step.volume, root)
    writer, _, report, tags = found[0]
    method = combine_methods([one.method for one in found])
    if method.kind == "unsafe":
        raise VolumeError(f"{method.reason}, so {method.text}")
    if refusal and method.recipe in WITH_SNAPSHOT and not await asyncio.to_thread(_has_log, method, root):
        # An append-only file is no remedy: a server that restarts with it newly turned on starts empty.
        raise VolumeError(
            f"{PRODUCTS[method.recipe].title} cannot be dumped, and a copy of the volume would lack the data "
            f"that is only in memory. Correct the cause, or {STOP}. The cause: {refusal}"
        )
    refusal = refusal or report.refusal
    is_copied = bool(refusal) or method.kind != "recipe"
    for one in found:
        await asyncio.to_thread(_check_tables, one, policy, root, is_copied=is_copied)
    if is_copied:
        for one in found:
            await asyncio.to_thread(_check_whole, one, policy, step.volume)
        reason = method.reason
        if method.kind == "recipe" and method.server:
            reason = f"{PRODUCTS[method.server.product].title} cannot be dumped: {refusal}"
        has_recipe = found[0].method.server is not None
        return UndumpedDatabase(reason, {**tags, "fallback": "instant"} if has_recipe else tags)
    database = await asyncio.to_thread(_describe_database, writer, method, step.volume, root)
    _check_not_excluded(policy, database.place)
    return database._replace(tags=tags)


def _has_log(method: BackupMethod, root: Path) -> bool:
    """Whether Redis or Valkey writes an append-only file. A configuration file can turn that on."""
    if method.server and servers.find_option(method.server.arguments, "--appendonly"):
        return method.has_log
    folder = root / (method.place or "")
    return any(folder.glob("*.aof")) or any(folder.glob("*/*.aof"))


def _check_tables(server: _Server, policy: BackupPolicy, root: Path, *, is_copied: bool) -> None:
    """Refuse the tables that the backup would not restore. ``is_copied``: it gets no dump."""
    known = server.method.server or servers.recognize(server.writer.spec, server.writer.image)
    origin, place = get_origin(known.product) if known else "", server.method.place
    folder, depth = (root, MAX_DEPTH) if place is None else (root / place, 0)
    if origin == "postgresql" and not policy.database and table_files.has_unlogged_rows(folder, depth):
        raise VolumeError(
            "PostgreSQL has rows in unlogged tables (relpersistence 'u' in pg_class), which a backup of the "
            f"running server cannot restore. If they may be lost, set the label {PREFIX}backup.database to "
            f"postgresql. Otherwise make the tables LOGGED, or {STOP}"
        )
    if origin == "mysql" and is_copied and (table := table_files.find_not_crash_safe(folder, depth)):
        raise VolumeError(
            f"the database needs a point-in-time copy instead of a dump, but such a copy can damage the "
            f"table {table!r}, whose engine is not crash-safe. Convert the table to InnoDB, or {STOP}"
        )


async def _list_servers(
    step: VolumeStep, policy: BackupPolicy, storage: VolumeStorage, root: Path
) -> list[_Server]:
    writers = await _list_writers(step.volume, storage, root)
    writers.sort(key=lambda one: (servers.recognize(one.spec, one.image) is None, one.id != step.container))
    found = []
    for writer in writers:
        server = await _ask_server(writer, policy, step.volume, storage)
        if server.method.kind != "live":
            found.append(server)
            if policy.database:  # the label would make every other writer a server too
                break
    return found


def _inspect_others(others: list[_Server], policy: BackupPolicy, name: str, root: Path) -> list[_Server]:
    """Return the further servers whose files the backup has. Only their files show Redis's log for sure."""
    kept = []
    for server in (one for one in others if not _is_left_out(one, policy, name)):
        method = server.method
        if method.recipe in WITH_SNAPSHOT and method.place is not None:
            method = method._replace(has_log=_has_log(method, root))
        kept.append(server._replace(method=method))
    return kept


def _is_left_out(server: _Server, policy: BackupPolicy, name: str) -> bool:
    """Whether the exclusions cover the server's data directory, or else all files that it writes."""
    if not policy.exclude:
        return False
    places = [server.method.place]
    if server.method.place is None:
        mounts = servers.combine_settings(server.writer.spec, server.writer.image).mounts
        written = open_files.read_written([server.writer.id]).values()
        located = (servers.locate(mounts, PurePosixPath(file.path)) for file in written)
        places = [place for source, place in located if source == name]
    is_excluded = compile_test([PathExclusion(one) for one in policy.exclude])
    return bool(places) and all(place and place.parts and is_excluded(str(place)) for place in places)


async def _ask_server(writer: _Writer, policy: BackupPolicy, name: str, storage: VolumeStorage) -> _Server:
    """Correct the guess with the report of the writer's server, if that has a recipe and responds."""
    guess = choose_method(policy, name, writer.spec, writer.image)
    server = servers.recognize(writer.spec, writer.image)
    if policy.database:
        server = DatabaseServer(policy.database, server.arguments if server else ())
    if server is None or server.product not in probes.PROBES or not server.is_standard:
        return _Server(writer, guess, ServerReport(), {})
    settings = servers.combine_settings(writer.spec, writer.image)
    guessed = servers.find_directory(server, settings)
    variables = recipes.build_variables(server, settings.env, str(guessed))
    report = await run_probe(storage, writer.id, server.product, variables)
    method = choose_method(policy, name, writer.spec, writer.image, report.directory)
    is_unstored = report.directory and not servers.locate(settings.mounts, report.directory)[0]
    if is_unstored and guess.kind != "live" and guess.place is not None:
        raise VolumeError(
            f"{PRODUCTS[server.product].title} keeps its data in {report.directory}, outside every named "
            f"volume: mount {name} there, or configure the server to use {guessed}"
        )
    return _Server(writer, method, report, probes.build_tags(report, guessed))


async def run_probe(
    storage: VolumeStorage, container: str, product: str, variables: Mapping[str, str]
) -> ServerReport:
    """Return an empty report if the server does not respond. Its dump then fails with the cause."""
    assert isinstance(storage.engine, EngineClient)
    argv = ["docker", f"--host=unix://{storage.engine.socket_path}", "exec"]
    argv += [*(f"--env={name}" for name in variables), container]
    with tempfile.TemporaryFile(dir=storage.folder, buffering=0) as output:
        try:
            async with asyncio.timeout(PROBE_TIMEOUT_S):
                command = recipes.build_command(probes.PROBES[product])
                await processes.run([*argv, *command], stdout=output.fileno(), env=variables)
        except (VolumeError, TimeoutError):
            return ServerReport()
        return probes.parse_report(os.pread(output.fileno(), 1 << 16, 0).decode(errors="replace"))


def _check_whole(server: _Server, policy: BackupPolicy, name: str) -> None:
    """A copy of the volume must have all of the database."""
    mounts = servers.combine_settings(server.writer.spec, server.writer.image).mounts
    for part in server.report.parts:
        if servers.locate(mounts, part)[0] != name:
            raise VolumeError(f"a part of the database is in {part}, outside this volume: {STOP}")
    if server.method.place is not None:
        _check_not_excluded(policy, server.method.place)
    _check_not_spread(server.writer, name)


def _check_not_spread(writer: _Writer, name: str) -> None:
    """Each volume is copied at an instant of its own, so a server must write to only one, apart from logs."""
    mounts = servers.combine_settings(writer.spec, writer.image).mounts
    written = {}
    for file in open_files.read_written([writer.id]).values():
        target = next((one for one in PurePosixPath(file.path).parents if one in mounts), None)
        if target and mounts[target].type != "tmpfs":
            written[target] = mounts[target].source
    others = [str(at) for at, source in written.items() if source != name and _NO_DATA.isdisjoint(at.parts)]
    if others and any(source == name and _NO_DATA.isdisjoint(at.parts) for at, source in written.items()):
        raise VolumeError(
            f"the server also writes to {', '.join(sorted(others))}, which cannot be copied at the same "
            f"moment as this volume. Keep its data in one volume, or {STOP} or snapshot"
        )


def _check_not_excluded(policy: BackupPolicy, place: PurePosixPath) -> None:
    """A restore needs the directory, and a backup of the stopped server would lack the database."""
    if place.parts and compile_test([PathExclusion(one) for one in policy.exclude])(str(place)):
        raise VolumeError(
            f"backup.exclude lists the data directory {'/' + str(place)!r}, but the dump already takes that "
            "directory's place. Remove that pattern. To back up without the database, set the consistency "
            "to live"
        )


async def _list_writers(name: str, storage: VolumeStorage, root: Path) -> list[_Writer]:
    writers = []
    for user in await storage.volumes.list_users(await storage.get(name)):
        if user.is_task and user.running and user.writable:
            with missing_is_fine():
                found = await storage.engine.call("GET", f"/containers/{user.id}/json")
                image = (await storage.engine.call("GET", f"/images/{found['Image']}/json")).get("Config")
                writers.append(_Writer(user.id, build_spec(found, image or {}, name, root), image or {}))
    return writers


def build_spec(container: Mapping[str, Any], image: ImageConfig, name: str, root: Path) -> ContainerSpec:
    """Turn the inspection of a container back into the settings of its service."""
    config, mounts = container["Config"], []
    options = {m["Target"]: m.get("VolumeOptions") or {} for m in container["HostConfig"].get("Mounts") or ()}
    for mount in container.get("Mounts") or ():
        kind, source = mount["Type"], mount.get("Name") or mount.get("Source")
        subpath = options.get(mount["Destination"], {}).get("Subpath")
        if kind == "bind" and (path := Path(source).resolve()).is_relative_to(root):
            kind, source, subpath = "volume", name, str(path.relative_to(root))
        is_anonymous = source != name and re.fullmatch("[0-9a-f]{64}", source or "")
        mounts.append(
            Mount(
                type=kind,
                source=None if is_anonymous else source,
                target=mount["Destination"],
                read_only=not mount["RW"],
                volume_options=VolumeOptions(subpath=subpath),
            )
        )
    entrypoint, arguments = (tuple(config.get(key) or ()) for key in ("Entrypoint", "Cmd"))
    is_replaced = entrypoint != tuple(image.get("Entrypoint") or ())
    return ContainerSpec(
        image=config.get("Image"),
        command=entrypoint if is_replaced else None,
        args=arguments if is_replaced or arguments != tuple(image.get("Cmd") or ()) else None,
        env=tuple(config.get("Env") or ()),
        dir=config.get("WorkingDir"),
        user=config.get("User"),
        mounts=tuple(mounts),
    )


def _describe_database(writer: _Writer, method: BackupMethod, name: str, root: Path) -> RunningDatabase:
    assert method.server is not None
    recipe, settings = RECIPES[method.recipe], servers.combine_settings(writer.spec, writer.image)
    place, directory = method.place, servers.find_directory(method.server, settings)
    if place is None:
        target, mount = next(item for item in settings.mounts.items() if item[1].source == name)
        below = _search(open_place(root, servers.get_subpath(mount)), recipe.marker)
        place, directory = servers.get_subpath(mount) / below, target / below
    try:
        owner = (open_place(root, place) / recipe.marker).lstat()
    except FileNotFoundError:
        raise VolumeError(
            f"{method.reason}, but {directory} has no {recipe.marker}: wait until the server has started, or "
            "name its data directory in the service's command"
        ) from None
    variables = recipes.build_variables(method.server, settings.env, str(directory))
    is_root = (writer.spec.user or "").partition(":")[0] in ("", "0", "root")
    return RunningDatabase(writer.id, method.recipe, place, owner, variables, is_root=is_root)


def _search(root: Path, marker: str) -> PurePosixPath:
    found = next(files.find_folders(root, marker, MAX_DEPTH), root) if marker else root
    return PurePosixPath(found.relative_to(root))


def open_place(root: Path, place: PurePosixPath) -> Path:
    """Return a directory of the volume. A container wrote the path, so it must have no link."""
    path = root
    for part in place.parts:
        path /= part
        if part in ("/", "..") or not os.path.lexists(path) or not stat.S_ISDIR(path.lstat().st_mode):
            raise VolumeError(f"the data directory {str(place)!r} is missing, or is a symbolic link")
    return path


def read_tags(tags: Mapping[str, str]) -> tuple[DatabaseRecipe, PurePosixPath]:
    """Return the recipe that made a backup, and the place of its data directory."""
    if tags["recipe"] not in RECIPES:
        raise VolumeError(f"this node does not know the backup's recipe {tags['recipe']!r}: upgrade it")
    return RECIPES[tags["recipe"]], PurePosixPath(unquote(tags.get("place", ""), errors="surrogateescape"))


def check_place(step: VolumeStep, image: ImageConfig, place: PurePosixPath, tags: Mapping[str, str]) -> None:
    """Refuse a restore after which the server would start empty. PostgreSQL's data is moved instead."""
    if step.writer is None:
        return
    policy = BackupPolicy(repository="", secret="", consistency="auto")
    server = servers.recognize(step.writer, image)
    settings = servers.combine_settings(step.writer, image)
    guessed = servers.find_directory(server, settings) if server and server.product in RECIPES else None
    method = choose_method(policy, step.volume, step.writer, image, probes.read_directory(tags, guessed))
    if method.recipe != "postgresql" and method.place not in (None, place):
        raise VolumeError(
            f"the backup has its database in {str(place)!r} of the volume, but the service now expects it in "
            f"{str(method.place)!r}: deploy it with its former data directory, then restore again"
        )


def merge(loaded: Path, recipe: DatabaseRecipe) -> None:
    """Move a loaded dump up into the data directory, which has the files that the dump does not replace."""
    if recipe.marker and not os.path.lexists(loaded / recipe.marker):
        raise VolumeError(f"the backup's dump has no {recipe.marker}")
    _move_entries(loaded, loaded.parent)


def _move_entries(source: Path, folder: Path) -> None:
    """A database's folder can have the user's files too. Containers wrote both trees, so follow no link."""
    status = source.lstat()
    for entry in list(source.iterdir()):
        target = folder / entry.name
        if not stat.S_ISDIR(entry.lstat().st_mode) or not os.path.lexists(target):
            entry.replace(target)
        elif stat.S_ISDIR(target.lstat().st_mode):
            _move_entries(entry, target)
        else:
            target.unlink()
            entry.rename(target)
    source.rmdir()
    os.chown(folder, status.st_uid, status.st_gid)
