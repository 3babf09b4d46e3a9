"""Prepares what a task mounts of its Compose project: archives of files, and the volumes of data folders."""

from __future__ import annotations

import posixpath
from collections import defaultdict
from collections.abc import Mapping, Sequence
from http import HTTPStatus
from pathlib import Path
from typing import Any, NamedTuple

from msgspec.structs import replace

from swarm_agent.core.agent.engine.engine_client import Engine, EngineError
from swarm_agent.core.agent.tasks.extensions import TaskFiles
from swarm_agent.core.agent.tasks.tmpfs_files import File
from swarm_agent.core.objects.data_surveys import SeedPreview, SeedTarget
from swarm_agent.core.objects.errors import InvalidSpec, SwarmError
from swarm_agent.core.objects.spec import defaults, project_files
from swarm_agent.core.objects.spec.contents import content_ids
from swarm_agent.core.objects.spec.project_files import ArchiveEntry
from swarm_agent.core.objects.spec.specs import TaskTemplate
from swarm_agent.core.objects.stored.records import Revision, Task
from swarm_agent.data.node.project_files.mount_folders import MountFolders
from swarm_agent.data.node.project_files.seeded_folders import VolumeSeed

_FILE_VOLUMES = "/.swarm-agent-volumes"  # in a container


class JoinedFiles(NamedTuple):
    mounted: dict[str, File]  # by target
    seeds: list[VolumeSeed]


async def arrange_files(
    engine: Engine, host: MountFolders, task: Task, revision: Revision, files: TaskFiles
) -> TaskFiles:
    """Mount the read-only archives, and have the writable ones installed in their volumes."""
    joined = await join_archives(files.mounted, revision.template, host)

    async def install(container: str, *, is_rollback: bool) -> None:
        seeds = complete_seeds(joined.seeds, task, revision, is_rollback=is_rollback)
        await seed_volumes(engine, seeds, revision.template, host)
        await open_data_volumes(engine, container, revision.template, host)

    return TaskFiles(joined.mounted, (*files.installers, install))


async def join_archives(files: dict[str, File], template: TaskTemplate, host: MountFolders) -> JoinedFiles:
    """Replace the parts of each archive with its entries. The keys are targets. Raises InvalidSpec."""
    joined: dict[str, File] = {}
    parts: defaultdict[str, dict[int, File]] = defaultdict(dict)
    for target, file in files.items():
        if part := project_files.parse_part(target):
            parts[part[1]][part[0]] = file
        else:
            joined[target] = file
    inner, file_volumes = [], project_files.list_file_volumes(template)
    for mount in defaults.container(template).mounts or ():
        target = posixpath.normpath(mount.target or "")
        if any(target.startswith(root + "/") for root in parts):
            is_bind = (mount.type or "bind") == "bind"
            source = mount.source or ""
            inner.append(
                (target, await host.is_folder(Path(source)) if is_bind else source not in file_volumes)
            )
    try:
        count = 0
        for root, numbered in parts.items():
            joined[root] = _unpack([numbered[number] for number in sorted(numbered)])
            count += len(joined[root].entries)
            if count > 4 * project_files.MAX_ENTRIES:  # a service may mount one folder several times
                raise InvalidSpec("the task mounts too many files")
        inner += [
            (path, bool(one.entries) and one.entries[0].kind == "folder") for path, one in joined.items()
        ]
        result, writable = JoinedFiles(joined, []), project_files.list_writable_archives(template)
        for root in parts:
            _place(result, root, project_files.add_mount_points(joined[root].entries, root, inner), writable)
    except InvalidSpec as error:
        raise InvalidSpec(f"project files for {root}: {error}") from error
    return result


def _place(files: JoinedFiles, root: str, entries: list[ArchiveEntry], writable: Mapping[str, str]) -> None:
    """``entries``: those of the archive, followed by its mount points."""
    archive, volume = files.mounted[root], writable.get(root)
    if volume is None:
        files.mounted[root] = archive._replace(entries=tuple(entries))
        return
    first, content = entries[0], project_files.place_in_volume(archive.entries)
    if not volume or volume.endswith(project_files.FILE_SUFFIX) != (first.kind == "file"):
        raise InvalidSpec(f"the task has no volume to hold this writable {first.kind}")
    del files.mounted[root]
    files.seeds.append(VolumeSeed(volume, content, entries[len(archive.entries) :]))


def _unpack(parts: Sequence[File]) -> File:
    first, entries = parts[0], project_files.unpack([part.data for part in parts])
    if first.uid:  # the service's numeric user
        entries = [replace(one, uid=first.uid, gid=first.gid) for one in entries]
    return first._replace(data=b"", entries=tuple(entries))


async def open_data_volumes(
    engine: Engine, container: str, template: TaskTemplate, host: MountFolders
) -> None:
    """Let the user of a created container write to its data folders. The image may name that user."""
    names = project_files.list_data_volumes(template)
    if not names:
        return
    found = await engine.call("GET", f"/containers/{container}/json")
    owner = project_files.parse_user(found["Config"].get("User") or "")
    for name in names:
        if folder := await _locate(engine, name):
            await host.make_writable(folder, owner)


def complete_seeds(
    seeds: Sequence[VolumeSeed], task: Task, revision: Revision, *, is_rollback: bool
) -> list[VolumeSeed]:
    """Return the seeds with their versions, and an empty one for each other volume of the project."""
    template, data = revision.template, project_files.list_declared_data(task.service_labels)
    parts = project_files.list_archive_parts(template, content_ids(revision))
    versions = {name: parts[at][0] for at, name in project_files.list_writable_archives(template).items()}
    others = [VolumeSeed(name, (), ()) for name in project_files.list_data_volumes(template)]
    return [
        one._replace(
            version=versions.get(one.volume, project_files.NO_ARCHIVE),
            is_rollback=is_rollback,
            is_data=one.volume in data,
        )
        for one in (*seeds, *(one for one in others if one.volume not in versions))
    ]


async def seed_volumes(
    engine: Engine, seeds: Sequence[VolumeSeed], template: TaskTemplate, host: MountFolders
) -> None:
    """Write the project's files into the volumes of a created container."""
    for name in project_files.list_file_volumes(template):  # a restore may have followed the creation
        await host.ensure_file(await require_folder(engine, name))
    for seed in seeds:
        if folder := await (require_folder if seed.entries else _locate)(engine, seed.volume):
            await host.seed(folder, seed)


async def preview_seeds(
    engine: Engine, targets: Mapping[str, SeedTarget], host: MountFolders
) -> dict[str, SeedPreview]:
    """Return what each archive would do to its volume. A volume that this node lacks has no files."""
    found = {}
    for name, target in targets.items():
        try:
            found[name] = SeedPreview(
                fates=await host.preview_seed(await require_folder(engine, name), target)
            )
        except SwarmError as error:
            is_missing = isinstance(error, EngineError) and error.status == HTTPStatus.NOT_FOUND
            found[name] = SeedPreview(error="" if is_missing else str(error))
    return found


async def bind_files(
    engine: Engine, mounts: Sequence[dict[str, Any]], template: TaskTemplate, host: MountFolders
) -> list[dict[str, Any]]:
    """Return the mounts of a create call with a bind mount of the file in each single file's volume.

    The volume stays mounted elsewhere, so that the engine counts it as used. That mount is read-only, so that
    the container cannot replace the file with a link. ``template`` is not expanded, as policies have seen it.
    """
    names, result = project_files.list_file_volumes(template), []
    for number, mount in enumerate(mounts):
        name = mount.get("Source", "")
        if mount["Type"] != "volume" or name not in names:
            result.append(mount)
            continue
        # The engine needs the source of a bind mount before it creates a container's volumes.
        body = {"Name": name, "Labels": mount["VolumeOptions"]["Labels"]}
        await engine.call("POST", "/volumes/create", body=body)
        folder = await require_folder(engine, name)
        await host.ensure_file(folder)
        source = str(folder / project_files.FILE_NAME)
        result += [
            {**mount, "Target": f"{_FILE_VOLUMES}/{number}", "ReadOnly": True},
            {"Type": "bind", "Source": source, "Target": mount["Target"], "ReadOnly": mount["ReadOnly"]},
        ]
    return result


async def require_folder(engine: Engine, name: str) -> Path:
    folder = await _locate(engine, name)
    if folder is None:
        raise InvalidSpec(f"volume {name} is not local, so it cannot receive the project's files")
    return folder


async def _locate(engine: Engine, name: str) -> Path | None:
    volume = await engine.call("GET", f"/volumes/{name}")
    options = volume.get("Options") or {}
    if volume["Driver"] == "local" and (not options or options.get("o") == "bind"):  # as in the pool
        return Path(options.get("device") or volume["Mountpoint"])
    return None
