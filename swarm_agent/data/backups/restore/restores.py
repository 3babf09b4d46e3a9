"""Chooses the backups and the steps with which several volumes are restored together. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeBackup, VolumeOperation
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import outside_data
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.steps import compute_deadline
from swarm_agent.data.map import managed

MAX_SKEW = 15 * MINUTE  # between untagged backups that were made together
ALONE = "pass --alone to restore only this volume"


def list_companions(view: View, name: str) -> list[str]:
    """The other volumes that are backed up together with this one."""
    return sorted(managed.list_backup_group(view, name)[1:])


def align_steps(view: View, volumes: Sequence[ManagedVolume]) -> list[ManagedVolume]:
    """Return the records of one restore, so that all reach ``activate`` at once.

    ``check`` and ``image`` are optional.
    """
    volumes = _add_check(view, volumes)
    members = [(volume, volume.operation) for volume in volumes if volume.operation]
    if all("image" in operation.steps for _, operation in members):
        return list(volumes)
    return [
        operations.update(volume, replace(one, steps=tuple(step for step in one.steps if step != "image")))
        for volume, one in members
    ]


def _add_check(view: View, volumes: Sequence[ManagedVolume]) -> Sequence[ManagedVolume]:
    """Begin with an inspection of the tasks that may lose an anonymous volume. The other volumes wait."""
    inspected = {volume.id for volume in volumes if outside_data.list_endangered(view, volume)}
    if not inspected:
        return volumes
    changed = []
    for volume, one in ((volume, volume.operation) for volume in volumes if volume.operation):
        check = replace(one, steps=("check", *one.steps), done=volume.id not in inspected)
        changed.append(
            operations.update(volume, replace(check, deadline=compute_deadline(check, one.started_at)))
        )
    return changed


def judge_outcome(result: VolumeOperation) -> str:
    """Return how a restore has ended for a volume.

    ``abandoned``: no volume of the operation was replaced. ``failed``: others may have been.
    """
    if not result.error:
        return "restored"
    return "failed" if result.steps[:1] == ("activate",) else "abandoned"


def match_backups(
    name: str, wanted: str, listings: Mapping[str, Sequence[VolumeBackup]], owner: BackupOwner
) -> dict[str, str]:
    """A backup id for each volume of ``listings``, all from one backup. Raises FailedPrecondition.

    ``wanted``: the id of a backup of ``name``, or "latest" for the newest one that every volume is part of.
    """
    listed = listings[name]
    if wanted == "latest":
        candidates = backup_choice.list_preferred(listed, owner)
    else:
        candidates = [backup for backup in listed if backup.id.startswith(wanted[:8])]
    if not candidates or (wanted != "latest" and len(candidates) > 1):
        raise FailedPrecondition(
            f"volume {name} has {'more than one' if candidates else 'no'} backup {wanted!r}"
        )
    others = [other for other in listings if other != name]
    for backup in reversed(candidates):
        found = {other: _find_partner(backup, listed, listings[other]) for other in others}
        if all(found.values()):
            chosen = {name: backup.id, **found}
            if wanted == "latest":
                _check_defaults(chosen, listings)
            return chosen
    which = "no backup" if wanted == "latest" else f"no backup {wanted!r}"
    raise FailedPrecondition(
        f"volume {name} has {which} that was made together with {', '.join(others)}: {ALONE}"
    )


def match_before(
    name: str, at: int, listings: Mapping[str, Sequence[VolumeBackup]], owner: BackupOwner, timeout: int
) -> dict[str, str]:
    """Like ``match_backups``, for this swarm's last backup that all volumes had completed before a time.

    ``timeout``: how long a backup may take, which is the only bound on an end that is not recorded.
    """
    line = backup_choice.list_preferred(listings[name], owner)
    for backup in reversed(line):
        found = {one: _find_partner(backup, listings[name], listings[one]) for one in listings if one != name}
        chosen = {name: backup.id, **found}
        members = [other for one in chosen for other in listings[one] if other.id == chosen[one]]
        if all(found.values()) and all(max(one.at, one.ended_at) < at for one in members):
            _refuse_incomplete(name, members)
            for member in members:
                _refuse_unknown_end(name, member, at - timeout)
            return chosen
    others = ", ".join(one for one in listings if one != name)
    together = f" that was made together with {others}" if others else ""
    raise FailedPrecondition(
        f"volume {name} has no backup from before {backup_choice.format_time(at)}{together}: "
        f"see swarmctl volume backups {name}"
    )


def _refuse_unknown_end(name: str, backup: VolumeBackup, safe_start: int) -> None:
    """Refuse a backup that may have ended too late. The one before it may be much older than intended."""
    if not backup.ended_at and backup.at > safe_start:
        raise FailedPrecondition(
            f"backup {backup_choice.describe(backup)} may have been running at that time, because restic "
            "before 0.17 records no end. It may thus have later changes. Choose a backup by its id from "
            f"swarmctl volume backups {name}"
        )


def _refuse_incomplete(name: str, chosen: Sequence[VolumeBackup]) -> None:
    """Only an id selects a backup that may lack data, because an earlier one may be the better choice."""
    for backup in chosen:
        if backup.shrunk_from or backup.is_empty:
            raise FailedPrecondition(
                f"backup {backup_choice.describe(backup)} is the last one before that time, but so small "
                f"that it may be incomplete: choose one by its id from swarmctl volume backups {name}"
            )


def _check_defaults(chosen: Mapping[str, str], listings: Mapping[str, Sequence[VolumeBackup]]) -> None:
    for name, id_ in chosen.items():
        backup_choice.check_default(name, next(one for one in listings[name] if one.id == id_))


def _find_partner(backup: VolumeBackup, own: Sequence[VolumeBackup], theirs: Sequence[VolumeBackup]) -> str:
    """Earlier releases stored no group, so there two backups belong together if each is nearest the other."""
    same = [other for other in theirs if other.group == backup.group]
    nearest = min(same, key=lambda other: abs(other.at - backup.at), default=None)
    if nearest is None or backup.group:
        return nearest.id if nearest else ""
    mutual = min(own, key=lambda other: abs(other.at - nearest.at)) == backup
    return nearest.id if mutual and abs(nearest.at - backup.at) <= MAX_SKEW else ""
