"""Decides whether the client's files at a relative path without ``:ro`` are writable.

1. A path that the stack mounts as a seeded volume stays one. A data folder becomes one on request.
2. Every service that may write to the path must have writable files. Its label decides, then the label that
   it was deployed with. Without one, they are writable, unless the service runs with a read-only copy there
   that no ``:ro`` has asked for: an unchanged file must not replace its tasks.
3. A path becomes a seeded volume if none of its services has several tasks, which it would tie to one node.
4. A single file never does in a restricted stack, whose policy refuses such a mount.

Rules 2 and 3 do not apply to a path that is declared as data.
"""

from __future__ import annotations

from collections.abc import Container

from swarm_agent.core.objects.labels.options import PROJECT_FILES
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.project_files import (
    FILE_SUFFIX,
    FOLDER_SUFFIX,
    list_writable_archives,
    parse_part,
)
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.stacks.compose.relative.paths import MountedPath, PathUse

WRITABLE, READ_ONLY = "writable", "read-only"


def get_stored(use: PathUse) -> ServiceSpec | None:
    return use.fields.reading.sources.deployed.get(use.service.name or "")


def choose_label(use: PathUse) -> str:
    """Return the value of the service's label; "" if it gets none."""
    stored = get_stored(use)
    return use.service.labels.get(PROJECT_FILES) or (stored.labels.get(PROJECT_FILES, "") if stored else "")


def _may_write(path: MountedPath, use: PathUse) -> bool:
    if label := choose_label(use):
        return label == WRITABLE
    inputs = use.fields.reading.sources.inputs.get(path.stack)
    was_stated = inputs is not None and path.relative in inputs.read_only_paths
    return was_stated or not _has_read_only_copy(use)


def _has_read_only_copy(use: PathUse) -> bool:
    stored = get_stored(use)
    if stored is None or use.target in list_writable_archives(stored.task_template):
        return False
    files = (
        one.file.name or "" for one in defaults.container(stored.task_template).configs or () if one.file
    )
    return use.target in (part[1] if (part := parse_part(name)) else name for name in files)


def is_wanted(path: MountedPath) -> bool:
    writers = [use for use in path.uses if not use.mount.read_only]
    return bool(writers) and (path.is_declared or all(_may_write(path, use) for use in writers))


def recognize_seeded(path: MountedPath, mounted: Container[str], existing: Container[str]) -> MountedPath:
    """Return the path as seeded if its volume is in use, or was left by ``stack rm``."""
    forms = [path._replace(suffix=suffix) for suffix in (FOLDER_SUFFIX, FILE_SUFFIX)]
    used = [one for one in (*forms, path) if one.volume in mounted]
    left = [one for one in forms if one.volume in existing and is_wanted(one) and _is_allowed(one)]
    return (*used, *left, path)[0]


def choose_seeded(path: MountedPath, *, is_folder: bool) -> MountedPath | None:
    """Return the path with the volume that receives its files; None if they are read-only."""
    seeded = path._replace(suffix=FOLDER_SUFFIX if is_folder else FILE_SUFFIX, is_filled=False)
    if path.suffix == seeded.suffix or (path.is_filled and is_folder):
        return path if path.is_writable else None
    is_single = path.is_declared or not list_replicated(path)
    return seeded if is_single and is_wanted(path) and _is_allowed(seeded) else None


def list_replicated(path: MountedPath) -> list[str]:
    """Return the names of the path's services that have several tasks."""
    services = (use.service for use in path.uses)
    return sorted({s.name or "" for s in services if defaults.is_global(s) or defaults.replicas(s) > 1})


def is_stated_read_only(path: MountedPath) -> bool:
    return any(use.service.labels.get(PROJECT_FILES) == READ_ONLY for use in path.uses)


def may_seed_file(path: MountedPath) -> bool:
    return path.stack not in path.uses[0].fields.reading.sources.policies


def _is_allowed(path: MountedPath) -> bool:
    return not path.is_file or may_seed_file(path)
