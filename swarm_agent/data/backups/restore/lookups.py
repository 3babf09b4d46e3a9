"""Keeps a task from starting on a new, empty volume whose repository has backups. Pure.

A new volume with backups gets its record before its first task. Its ``lookup`` has these states:

``due``
    The repository has not been read yet. The task waits.
``found``
    It has backups, or rejects the password. The task waits for a restore or for ``swarmctl volume use``.
``unmounted``
    Its directory is not mounted. The task waits, and the lookup is repeated.
``unreadable``
    It could not be read. The task waits, and the lookup is repeated.
``none``
    It has none, or an operator chose to start empty.
``failed``
    It could not be read, and an earlier release has started the task. The first backup repeats the lookup.
``late``
    That lookup found backups. Backups fail until a restore or ``swarmctl volume accept``.

The lookup of a project's folder covers each name that its volume can have.

Until a plain volume exists, its record's owner only runs the lookup, and the task is scheduled as usual.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.tasks import at_work, get_mounts, lost_node
from swarm_agent.core.objects.backup_credentials import locate_repository
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.sentences import VOLUME_HELD
from swarm_agent.core.objects.labels.volume_options import PREFIX
from swarm_agent.core.objects.spec.project_files import FILE_SUFFIX, list_other_names
from swarm_agent.core.objects.stored.records import Node, Service, Task
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.core.objects.volumes import is_shared
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups
from swarm_agent.data.map import claims, data_map, managed, sharing

MAY_HAVE_BACKUPS = ("found", "unmounted", "unreadable")
"""The states in which a new volume waits for a restore, or for the decision to start empty."""


def has_restic(node: Node | None) -> bool:
    return node is not None and "restic" in node.description.volume_tools


def list_searched(volume: ManagedVolume) -> tuple[str, ...]:
    """Return the other names whose repositories a lookup reads. A folder in use never becomes a file."""
    names = list_other_names(volume.id)
    return tuple(name for name in names if is_waiting(volume) or not name.endswith(FILE_SUFFIX))


def choose_source(view: View, name: str) -> str:
    """Return the name that has a volume's latest backup. A file's backup does not fit a folder."""
    if (volume := view.volumes.get(name)) is None:
        return name
    found = volume.lookup or (None if volume.last_backup else volume.results.get("restore"))
    other = found.backup_of if found else ""
    return other if other in list_other_names(name) and not other.endswith(FILE_SUFFIX) else name


def get_state(volume: ManagedVolume) -> str:
    return volume.lookup.state if volume.lookup else ""


def set_state(volume: ManagedVolume, state: str, error: str = "") -> ManagedVolume:
    """A volume that exists and displaces no backups needs no ``lookup`` any more."""
    if volume.lookup is None or (state == "none" and volume.epoch):
        return replace(volume, lookup=None)
    return replace(volume, lookup=replace(volume.lookup, state=state, error=error))


def is_waiting(volume: ManagedVolume) -> bool:
    return get_state(volume) in ("due", *MAY_HAVE_BACKUPS)


def has_placed_writer(view: View, name: str) -> bool:
    """A slot that has yet to inherit an anonymous volume counts too: its data is on that node."""
    writers = data_map.list_writers(view, name)
    tasks = data_map.list_slot_tasks(view, writers)
    if any(task.node_id and at_work(task) and name in get_mounts(view, task) for task in tasks):
        return True
    derived = (claims.derive_claims(view, slot_volumes.sketch_task(one.service, one.slot)) for one in writers)
    return any(c.volume == name and not view.volume_claims.get(c.id) for found in derived for c in found)


def is_needed(view: View, usage: ClusterUsage, name: str) -> bool:
    """Whether a volume without a record gets backups, and may be empty because no task has used it."""
    if managed.is_only_read(view, name):  # a new checkout is not an empty volume
        return False
    writers = data_map.list_writers(view, name)
    follows = all(slot_volumes.is_tracked(user.service) for user in writers)
    if not (follows or sharing.allows_several(writers)) or not managed.find_backup(view, name):
        return False
    if any(is_shared(node, name) for node in usage.rows.values()) or has_placed_writer(view, name):
        return False
    holders = [view.nodes.get(node_id) for node_id in usage.volumes.get(name, ())]
    claimed = data_map.list_claimed(view, name)
    if not holders:  # an empty subvolume would overrule the claim
        return not (claimed and data_map.wants_standbys(view, name))
    return not claimed and len(holders) == 1 and has_restic(holders[0]) and not lost_node(holders[0])


class VolumeObstacle(NamedTuple):
    """Why a task waits for a volume."""

    text: str
    cause_code: str = ""


def describe_hold(name: str, kind: str) -> VolumeObstacle:
    """Return the obstacle of a volume that an operation of this kind holds."""
    return VolumeObstacle(f'volume "{name}" {VOLUME_HELD} ({kind})', Cause.VOLUME_HELD)


def find_obstacle(
    view: View, committed: View, usage: ClusterUsage, service: Service, task: Task
) -> VolumeObstacle | None:
    """Why a task has to wait for a lookup or a decision, if it does."""
    for name in get_mounts(view, task):
        volume = committed.volumes.get(name)
        if volume is None:
            users = (service, *view.services.by("volume", name))
            labelled = any(label.startswith(PREFIX) for user in users for label in user.spec.labels)
            # The same pass records the volume of an image and replaces the task that has reported it.
            known = committed if committed.services.get(service.id) is service else view
            if (labelled or backups.has_default(committed)) and is_needed(known, usage, name):
                return VolumeObstacle(_describe_due(name))
        elif is_waiting(volume):
            if volume.operation is not None and data_map.is_busy(volume):
                return describe_hold(name, volume.operation.kind)
            return VolumeObstacle(describe(volume) or _describe_due(name))
    return None


def _describe_due(name: str) -> str:
    return f'volume "{name}" is new, so its repository is being checked for backups'


def describe(volume: ManagedVolume) -> str:
    """The problem that the lookup has met, with the commands that resolve it; "" if there is none."""
    lookup, name = volume.lookup, volume.id
    if lookup is None or lookup.state in ("due", "none"):
        return ""
    if lookup.state == "failed":
        return (
            f'volume "{name}" starts empty, although its repository could not be checked for earlier '
            f"backups ({lookup.error}). Its first backup checks again. To check now, run swarmctl volume "
            f"backup {name}"
        )
    command = f"swarmctl volume use {shlex.quote(name)} {shlex.quote(volume.hostname)} --allow-empty"
    start_empty = f"to start the task's new volumes empty, run {command}"
    if lookup.state == "unmounted":
        return (
            f'volume "{name}" is new and may have backups, but {lookup.error}. Mount it on node '
            f"{volume.hostname}, and the check is repeated within a minute. Or, {start_empty}"
        )
    if lookup.state == "unreadable":
        return (
            f'volume "{name}" is new and may have backups, but its repository cannot be read '
            f"({lookup.error}). Correct that, and the check is repeated within a minute. Or, {start_empty}"
        )
    repository = f"its repository {locate_repository(lookup.location, lookup.backup_of or name)}"
    found = f"{repository} exists ({lookup.error})" if lookup.error else f"{repository} has backups"
    restore = f"to continue from the last backup, run swarmctl volume restore {name}"
    if lookup.backup_of.endswith(FILE_SUFFIX):
        restore = (
            "they are backups of a single file. To continue from the last one, create that file in the "
            "checkout, and remove the stack but not its volumes. Then deploy it again, and run swarmctl "
            f"volume restore {lookup.backup_of}"
        )
    if lookup.state == "late":
        return (
            f'volume "{name}" started empty and is not backed up, because {found}. Choose its data: '
            f"{restore}, which replaces the present data. To keep the present data, run swarmctl volume "
            f"accept {shlex.quote(name)}"
        )
    return f'volume "{name}" is new and empty, but {found}: {restore}; {start_empty}'


def list_problems(volume: ManagedVolume) -> Iterator[tuple[str, str]]:
    """Finding codes and texts."""
    if text := describe(volume):
        codes = {
            "failed": "VOLUME_BACKUPS_UNKNOWN",
            "unmounted": "VOLUME_BACKUPS_UNMOUNTED",
            "unreadable": "VOLUME_BACKUPS_UNREADABLE",
        }
        yield codes.get(get_state(volume), "VOLUME_HAS_BACKUPS"), text


def list_first_steps(members: list[ManagedVolume]) -> tuple[str, ...]:
    """What a backup of these volumes has to begin with."""
    return ("lookup",) if any(member.lookup for member in members) else ()


def apply_report(
    volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport
) -> tuple[ManagedVolume, str]:
    """Return the record after a successful step, and the error that the found backups are to a new one."""
    step, backup = operation.steps[0], operation.backup
    if volume.lookup is None or backup is None or step not in ("lookup", "backup"):
        return volume, ""
    if step == "backup":
        return replace(volume, lookup=None), ""
    if report.unmounted:
        error = f"backup directory {backup.repository} is not mounted, or has lost its repositories"
        is_retried = is_waiting(volume) or volume.lookup.retry_at
        return set_state(volume, "unmounted" if is_retried else "failed", error), ""
    if not report.backups and not report.inaccessible:
        return set_state(volume, "none"), ""
    error = f"it rejects the password in secret {backup.secret}" if report.inaccessible else ""
    other = report.backup_of if report.backup_of in list_other_names(volume.id) else ""
    volume = replace(volume, lookup=replace(volume.lookup, location=backup.repository, backup_of=other))
    volume = set_state(volume, "found" if is_waiting(volume) else "late", error)
    return volume, describe(volume)


def note_failure(view: View, volume: ManagedVolume, error: str) -> ManagedVolume:
    """The record after the operation ``lookup`` has failed. One whose node was lost is repeated."""
    if get_state(volume) not in ("due", "unreadable") or lost_node(view.nodes.get(volume.owner)):
        return volume
    return set_state(volume, "unreadable", error)
