"""Prepares what a task mounts of its Compose project: archives of files, and the volumes of data folders."""

from __future__ import annotations

import posixpath
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from msgspec.structs import replace

from swarm_agent.agent.engine.engine_client import Engine
from swarm_agent.agent.tasks.tmpfs_files import File, Files
from swarm_agent.objects.errors import InvalidSpec
from swarm_agent.objects.spec import project_files
from swarm_agent.objects.spec.specs import Mount, TaskTemplate


async def join_archives(files: dict[str, File], mounts: Sequence[Mount], host: Files) -> dict[str, File]:
    """Replace the parts of each archive with its entries. The keys are targets. Raises InvalidSpec."""
    joined: dict[str, File] = {}
    parts: defaultdict[str, dict[int, File]] = defaultdict(dict)
    for target, file in files.items():
        if part := project_files.parse_part(target):
            parts[part[1]][part[0]] = file
        else:
            joined[target] = file
    inner = []
    for mount in mounts:
        target = posixpath.normpath(mount.target or "")
        if any(target.startswith(root + "/") for root in parts):
            is_bind = (mount.type or "bind") == "bind"
            inner.append((target, not is_bind or await host.is_folder(Path(mount.source or ""))))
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
        for root in parts:
            entries = project_files.add_mount_points(joined[root].entries, root, inner)
            joined[root] = joined[root]._replace(entries=tuple(entries))
    except InvalidSpec as error:
        raise InvalidSpec(f"project files for {root}: {error}") from error
    return joined


def _unpack(parts: Sequence[File]) -> File:
    first, entries = parts[0], project_files.unpack([part.data for part in parts])
    if first.uid:  # the service's numeric user
        entries = [replace(one, uid=first.uid, gid=first.gid) for one in entries]
    return first._replace(data=b"", entries=tuple(entries))


async def open_data_volumes(engine: Engine, container: str, template: TaskTemplate, host: Files) -> None:
    """Let the user of a created container write to its data folders. The image may name that user."""
    names = project_files.list_data_volumes(template)
    if not names:
        return
    found = await engine.call("GET", f"/containers/{container}/json")
    owner = project_files.parse_user(found["Config"].get("User") or "")
    for name in names:
        volume = await engine.call("GET", f"/volumes/{name}")
        options = volume.get("Options") or {}
        if volume["Driver"] == "local" and (not options or options.get("o") == "bind"):  # as in the pool
            await host.make_writable(Path(options.get("device") or volume["Mountpoint"]), owner)
