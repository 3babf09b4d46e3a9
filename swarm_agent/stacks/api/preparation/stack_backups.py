"""Checks ``x-swarm-backup`` and ``x-swarm-standbys`` against the swarm, and resolves their relative paths."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from swarm_agent.core.objects.labels.volume_options import describe_unknown_target, list_targets
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import StackBackup
from swarm_agent.core.store import Store
from swarm_agent.core.store.policies import get_policy
from swarm_agent.data.backups.control import stack_labels
from swarm_agent.stacks.compose.backups import KEY
from swarm_agent.stacks.compose.relative.paths import MountedPath
from swarm_agent.stacks.compose.sources import Remark
from swarm_agent.stacks.compose.stack import BadProject, Project


def resolve_folders(project: Project, paths: list[MountedPath]) -> Project:
    """Replace each ``./folder`` by what it has become. ``paths``: as they were before that was decided."""
    backup, standbys = project.spec.backup, project.spec.standbys
    if backup is None and standbys is None:
        return project
    sources = {
        (service.name, mount.target): mount.source or ""
        for service in project.spec.services
        for mount in defaults.container(service.task_template).mounts or ()
    }
    found = {
        f"./{one.relative}": sources.get((one.uses[0].service.name, one.uses[0].mount.target))
        for one in paths
    }
    if backup is not None:
        backup = stack_labels.rename_entries(backup, found)
    if standbys is not None:
        standbys = replace(standbys, excluded=tuple(found.get(one) or one for one in standbys.excluded))
    return replace(project, spec=replace(project.spec, backup=backup, standbys=standbys))


def check_backup(store: Store, project: Project, *, is_admin: bool) -> Project:
    """Return the project with notes on its backups. Raises BadProject."""
    backup = project.spec.backup
    if backup is None:
        return project
    place = project.fields[KEY].place
    targets = list_targets(store.cluster.spec.labels if store.cluster else None)
    if error := _find_error(store, project.name, backup, targets, is_admin=is_admin):
        raise BadProject((Remark(*place, KEY, error),))
    if not is_admin or "schedule" in targets[backup.target]:
        return project
    note = f"target {backup.target} has no schedule, so backups run only on request"
    return replace(project, notes=(*project.notes, Remark(*place, KEY, note)))


def _find_error(
    store: Store, stack: str, backup: StackBackup, targets: Mapping[str, object], *, is_admin: bool
) -> str:
    if backup.host_paths and (not is_admin or get_policy(store, stack) is not None):
        return "only admins may back up host paths, in stacks without a policy"
    if is_admin and backup.target not in targets:  # the policy decides for others, who may not see targets
        return describe_unknown_target(backup.target, targets)
    return ""
