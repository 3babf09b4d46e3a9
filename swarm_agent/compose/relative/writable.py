"""Decides whether the client's files at a relative path without ``:ro`` are writable.

1. A folder that the stack mounts as a seeded volume stays one.
2. Every service that may write to the path must have writable files. Its label decides, then the label that
   it was deployed with, then the recommended defaults, unless it is being switched to them.
3. A folder becomes a seeded volume if none of its services has several tasks, which it would tie to one node.
4. A file becomes a copy for each task, unless the stack is restricted.
"""

from __future__ import annotations

from collections.abc import Container

from swarm_agent.compose.relative.paths import MountedPath, PathUse
from swarm_agent.objects.labels.options import PROJECT_FILES
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.specs import ServiceSpec
from swarm_agent.recommended.choice import is_recommended

WRITABLE, READ_ONLY = "writable", "read-only"


def get_stored(use: PathUse) -> ServiceSpec | None:
    return use.fields.reading.sources.deployed.get(use.service.name or "")


def choose_label(use: PathUse) -> str:
    """Return the value of the service's label; "" if it gets none."""
    stored = get_stored(use)
    value = use.service.labels.get(PROJECT_FILES) or (stored.labels.get(PROJECT_FILES, "") if stored else "")
    if value or not use.fields.reading.is_recommended:
        return value
    return WRITABLE if stored is None or is_recommended(stored) else READ_ONLY


def _is_wanted(path: MountedPath) -> bool:
    writers = [use for use in path.uses if not use.mount.read_only]
    return bool(writers) and all(choose_label(use) == WRITABLE for use in writers)


def recognize_seeded(path: MountedPath, mounted: Container[str], existing: Container[str]) -> MountedPath:
    """Return the path as seeded if its volume is in use, or was left by ``stack rm``."""
    seeded = path._replace(is_seeded=True)
    is_left = seeded.volume in existing and path.volume not in mounted and _is_wanted(path)
    return seeded if seeded.volume in mounted or is_left else path


def may_seed(path: MountedPath) -> bool:
    if path.is_seeded:
        return path.is_writable
    services = [use.service for use in path.uses]
    return _is_wanted(path) and not any(defaults.is_global(s) or defaults.replicas(s) > 1 for s in services)


def may_copy(path: MountedPath) -> bool:
    return _is_wanted(path) and path.stack not in path.uses[0].fields.reading.sources.policies
