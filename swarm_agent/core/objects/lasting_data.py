"""Decides whether a task has data: something that it writes, and that its slot's next task finds again. Pure.

Such a task keeps its host name, and gets time to start and to upgrade that data. The leader and the nodes
decide alike. Unlike the wait for a node, this also covers shared storage and caches.
"""

from __future__ import annotations

from collections.abc import Collection

from swarm_agent.core.objects import volumes
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.project_files import FILE_SUFFIX
from swarm_agent.core.objects.spec.specs import TaskTemplate


def has_data(template: TaskTemplate, kept_paths: Collection[str]) -> bool:
    """Return whether tasks have data. A single file of a project is configuration, even if it is writable.

    ``kept_paths``: where nodes keep volumes that the template does not name.
    """
    return bool(kept_paths) or any(not source.endswith(FILE_SUFFIX) for source in list_sources(template))


def list_sources(template: TaskTemplate) -> list[str]:
    """Return the template's writable volumes and host paths, except those of the system or of one task."""
    if not defaults.container(template).mounts:
        return []
    binds = (one for one in volumes.list_binds(template) if volumes.is_data_path(one.source or ""))
    sources = (one.source or "" for one in (*volumes.list_mounts(template), *binds) if not one.read_only)
    return [source for source in sources if ".Task.ID" not in source and ".Task.Name" not in source]
