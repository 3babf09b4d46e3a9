"""Chooses the backups that a retention policy deletes, and deletes them.

A backup stays if one of these rules keeps it:

1. It is the latest, or the step protects it or another backup of its group.
2. It is from the last two days, and the policy has a calendar count or the backup is unscheduled.
3. The counts select it among the scheduled backups. So an unscheduled backup displaces none of those.
4. The counts select it among all backups except the unscheduled ones of the last two days.
5. Rule 3 or 4 keeps it if only complete groups count. So what failed attempts left displaces none of those.
6. Rule 3 or 4 keeps it if only intact backups count. So neither a damaged one nor one that has suddenly
   shrunk displaces any of those.
7. The latest backup has suddenly shrunk, or that of another volume of its group has.
8. Rule 6 keeps it if the backups that fell back to plain files do not count either, because they may be torn.
9. It is a recipe's last dump, or its last intact one. Later backups may have only the files of a database
   that is down, and no tag marks those.
10. It is the largest or the newest intact one with more than ten times the latest one's size, or another
    backup of its group is. So data that shrinks without a report, such as a small volume, can be restored.

The counts mean what restic's ``--keep-*`` options do. restic cannot apply them itself, because it
knows only the clock of the node.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterator, Mapping, Sequence
from datetime import datetime
from zoneinfo import ZoneInfo

from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import DAY, SECOND
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.data.backups.repository.restic import ResticRepository, ResticSnapshot
from swarm_agent.data.backups.repository.shrinking import ACCEPTED, REPLACEMENT, SHRUNK_FROM, list_much_larger

log = logging.getLogger(__name__)

RECENT = 2 * DAY
MAX_DELETED = 5000  # at once, because their ids are restic's arguments
_UNSCHEDULED = "unscheduled"
_PERIODS = {"hourly": "%F %H", "daily": "%F", "weekly": "%G %V", "monthly": "%Y %m", "yearly": "%Y"}


def build_tags(step: VolumeStep) -> dict[str, str]:
    """Return the tags of a new backup that retention and restores depend on."""
    lineage = {"lineage": step.owner.lineage} if step.owner else {}
    flags = {ACCEPTED: step.accepts_size, REPLACEMENT: step.is_replacement, _UNSCHEDULED: step.unscheduled}
    return _get_scope(step) | lineage | {name: "true" for name, is_set in flags.items() if is_set}


def _get_scope(step: VolumeStep) -> dict[str, str]:
    """Return the tags of the backups that a new one may displace."""
    return {"swarm": step.cluster_id} | ({"history": step.history} if step.history else {})


async def delete_expired(repository: ResticRepository, step: VolumeStep) -> tuple[VolumeBackup, ...]:
    """Apply the step's policy to the backups of its history, and return the deleted ones, oldest first."""
    if step.backup is None or not step.backup.keep:
        return ()
    scope = _get_scope(step).items()
    own = [one for one in await repository.list_snapshots() if scope <= one.tags.items()]
    companions = [await repository.open_sibling(name).list_snapshots() for name in step.companions]
    expired = choose_expired(own, step.backup, step.protected_backups, companions, step.damaged_backups or ())
    del expired[MAX_DELETED:]
    for one in expired:  # beforehand, because restic can fail after the deletion
        at = datetime.fromtimestamp(one.at // SECOND, ZoneInfo("UTC"))
        log.info("deleting backup %s of %s from %s", one.id[:8], f"{at:%FT%TZ}", repository.location)
    await repository.forget([one.id for one in expired], prune=not step.damaged_backups)
    return tuple(VolumeBackup(id=one.id[:8], at=one.at) for one in expired)


def choose_expired(
    backups: Sequence[ResticSnapshot],
    policy: BackupPolicy,
    protected: Collection[str] = (),
    companions: Sequence[Sequence[ResticSnapshot]] = (),
    damaged: Collection[str] = (),
) -> list[ResticSnapshot]:
    """Return the backups that no rule keeps. ``backups`` and the result are oldest first.

    ``protected``, ``damaged``: the beginnings of ids. ``companions``: the backups of each volume that is
    backed up together with this one.
    """
    if not backups or not policy.keep:
        return []
    everything = [one for listing in (backups, *companions) for one in listing]
    shrunken = {_get_group(one) for one in everything if SHRUNK_FROM in one.tags}
    if _get_group(backups[-1]) in shrunken:
        return []
    pinned = {_get_group(one) for one in everything if one.id.startswith(tuple(protected))}
    groups = [set(map(_get_group, listing)) for listing in companions]
    complete = [one for one in backups if all(_get_group(one) in theirs for theirs in groups)]
    kept = {backups[-1].id, *(one.id for one in backups if _get_group(one) in pinned)}
    intact = [one for one in complete if not one.id.startswith(tuple(damaged))]
    intact = [one for one in intact if _get_group(one) not in shrunken]
    kept |= _select(backups, policy) | _select(complete, policy) | _select(intact, policy)
    torn = {_get_group(one) for one in everything if one.tags.get("fallback") == "files"}
    kept |= _select([one for one in intact if _get_group(one) not in torn], policy)
    for series in (backups, intact):
        kept.update([one.id for one in series if "recipe" in one.tags][-1:])
    larger = _list_larger_groups(
        [one for one in backups if not one.id.startswith(tuple(damaged))], companions
    )
    return [one for one in backups if one.id not in kept and _get_group(one) not in larger]


def _list_larger_groups(
    backups: Sequence[ResticSnapshot], companions: Sequence[Sequence[ResticSnapshot]]
) -> set[str]:
    """Return the groups that rule 10 keeps. The listings of ``companions`` have other histories too."""
    own = set(map(_get_group, backups))
    found: set[str] = set()
    for listing in (backups, *companions):
        ids = list_much_larger({one.id: one.tags for one in listing if _get_group(one) in own})
        found.update(_get_group(one) for one in listing if one.id in ids)
    return found


def _get_group(backup: ResticSnapshot) -> str:
    return backup.tags.get("group") or backup.id


def _is_scheduled(backup: ResticSnapshot, policy: BackupPolicy) -> bool:
    """Earlier releases did not mark backups. Without a schedule, no new backup would displace theirs."""
    return bool(policy.schedule) and _UNSCHEDULED not in backup.tags


def _has_calendar(policy: BackupPolicy) -> bool:
    return any(period in _PERIODS for period, _ in policy.keep)


def _select(backups: Sequence[ResticSnapshot], policy: BackupPolicy) -> set[str]:
    """Return the ids that rules 2 to 4 keep."""
    if not backups:
        return set()
    recent = list(_list_recent(backups, policy))
    uncounted = {one.id for one in recent if not _is_scheduled(one, policy)}
    kept = {one.id for one in recent} if _has_calendar(policy) else set(uncounted)
    scheduled = [one for one in backups if _is_scheduled(one, policy)]
    for series in (scheduled, [one for one in backups if one.id not in uncounted]):
        kept |= _apply_counts(series, policy, backups[-1].at)
    return kept


def _list_recent(backups: Sequence[ResticSnapshot], policy: BackupPolicy) -> Iterator[ResticSnapshot]:
    """Yield the backups of the last two days, newest first.

    A pause between two backups counts as one day at most, so neither downtime nor a jump of the clock
    ends that period at once. Where ``last`` alone has deleted the backups in between, it is no pause.
    """
    age, later = 0, backups[-1]
    for one in reversed(backups):
        gap = max(later.at - one.at, 0)
        age += gap if _is_scheduled(later, policy) and not _has_calendar(policy) else min(gap, DAY)
        if age >= RECENT:
            return
        yield one
        later = one


def _apply_counts(backups: Sequence[ResticSnapshot], policy: BackupPolicy, now: int) -> set[str]:
    """Return the ids that the counts select.

    Backups that are dated after ``now`` have calendar counts of their own: either their clock or the
    present one is wrong, and neither side may displace the other.
    """
    kept: set[str] = set()
    for period, count in policy.keep:
        if period == "last":  # a step that was repeated has stored its group twice
            groups = {_get_group(one): one.id for one in backups}
            kept.update(list(groups.values())[-count:])
            continue
        for is_ahead in (False, True):
            series = [one for one in backups if (one.at > now) == is_ahead]
            latest = _index_by_period(series, _PERIODS[period], ZoneInfo(policy.timezone))
            kept.update(latest[key] for key in sorted(latest)[-count:])
            if 0 < len(latest) < count:  # as in current releases of restic
                kept.add(series[0].id)
    return kept


def _index_by_period(backups: Sequence[ResticSnapshot], pattern: str, zone: ZoneInfo) -> Mapping[str, str]:
    """Return the id of the latest backup of each period."""
    return {datetime.fromtimestamp(one.at // SECOND, zone).strftime(pattern): one.id for one in backups}
