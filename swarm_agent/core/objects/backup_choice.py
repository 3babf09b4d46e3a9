"""Decides which backups in a repository are a swarm's own, and whether another swarm writes there. Pure.

A restored swarm keeps its id, and may keep its host names. Its *lineage* distinguishes it: ``0`` for a swarm
that was never restored, followed by ``.INDEX-ID-TIME`` for each restore. ``INDEX`` is the position of the
restored state in the Raft log. ``-default`` is appended if that state came from a restored swarm, and the
user did not choose it. Backups of early releases have only a history, which one swarm writes.

The latest backup is chosen by the first rule that applies:

1. The present history has backups: its last one.
2. This swarm has backups: its last one.
3. A swarm that this one was restored from has backups: the last one of the nearest such swarm. If another
   swarm has continued from the same state afterwards, the user must choose. The same applies if the
   nearest swarm's state was taken by default, and another swarm wrote after that swarm began.
4. The newest backup, preferably with this swarm's id. If another swarm wrote meanwhile, the user must choose.

Every listing is sorted oldest first.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import UTC, datetime
from typing import NamedTuple

import msgspec

from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.defaults import HOUR, SECOND
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.core.objects.units import format_shrinking

ORIGINAL = "0"
BY_DEFAULT = "-default"
UNSCHEDULED = "-changes"  # ends the history of the state's backups outside the schedule
WRITER_MEMORY = 25 * HOUR  # so that a swarm with nightly backups stays reported
MAX_NAMED = 5
BEFORE = "before:"  # with a time, in place of a backup's id


class BackupOwner(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a swarm knows about its own backups in a repository."""

    swarm: str = ""
    lineage: str = ""
    history: str = ""  # the present one
    last: VolumeBackup | None = None  # in its record, which a restored swarm has inherited


class AmbiguousBackup(FailedPrecondition):
    """Several swarms have a backup that may be the desired one."""


class _History(NamedTuple):
    swarm: str
    name: str
    lineage: str
    backups: list[VolumeBackup]
    start: int
    end: int


def extend_lineage(lineage: str, index: int, id_: str, now: int, *, by_default: bool) -> str:
    """Return the lineage of a swarm that is restored from the state at ``index``."""
    return f"{lineage or ORIGINAL}.{index}-{id_[:8]}-{now}{BY_DEFAULT if by_default else ''}"


def is_restored(lineage: str) -> bool:
    return is_ancestor(ORIGINAL, lineage)


def is_ancestor(lineage: str, descendant: str) -> bool:
    return descendant.startswith(f"{lineage}.")


def is_from_other_swarm(backup: VolumeBackup, owner: BackupOwner) -> bool:
    """Whether a backup is known to be neither this swarm's nor that of one that it was restored from."""
    if backup.swarm not in ("", owner.swarm):
        return True
    return bool(backup.lineage and owner.lineage) and not is_ancestor(backup.lineage, f"{owner.lineage}.")


def describe_sources(listing: Sequence[VolumeBackup], backup: VolumeBackup) -> str:
    """Name the last backup of each swarm that the writer of this backup descends from."""
    last = {one.lineage or ORIGINAL: one for one in listing if one.swarm == backup.swarm}
    sources = [one for lineage, one in last.items() if is_ancestor(lineage, backup.lineage)]
    return ", ".join(describe(one) + _describe_lineage(one.lineage) for one in sources[-MAX_NAMED:])


def describe(backup: VolumeBackup) -> str:
    """Return the id, time and host of a backup."""
    host = f" from host {backup.host}" if backup.host else ""
    return f"{backup.id} of {format_time(backup.at)}{host}"


def format_time(at: int) -> str:
    return f"{datetime.fromtimestamp(at // SECOND, UTC):%FT%TZ}"


def describe_shrinking(backup: VolumeBackup) -> str:
    """Compare a backup that has suddenly shrunk with the last one of normal size."""
    return format_shrinking(backup.id, backup.size, backup.shrunk_from, backup.former_size)


def check_default(name: str, backup: VolumeBackup) -> None:
    """Raise AmbiguousBackup if the backup that a restore would take by default has shrunk or is empty.

    Either choice could lose data: the backup may be incomplete, or the earlier one may be outdated.
    """
    if backup.shrunk_from:
        raise AmbiguousBackup(
            f"the latest backup of volume {name} may be incomplete: {describe_shrinking(backup)}. Choose a "
            f"backup by its id. For the earlier one, run swarmctl volume restore {name} --backup "
            f"{backup.shrunk_from}"
        )
    if backup.is_empty:
        raise AmbiguousBackup(
            f"the latest backup of volume {name}, {backup.id}, is a dump of only {backup.size} bytes, so its "
            f"command has probably failed. Choose one from swarmctl volume backups {name} with --backup"
        )


def list_preferred(listing: Sequence[VolumeBackup], owner: BackupOwner) -> list[VolumeBackup]:
    """Return the latest backup, after the earlier ones that may stand in for it. Raises AmbiguousBackup."""
    histories = _split(listing)
    if not histories:
        return []
    related = [one for one in histories if one.swarm == owner.swarm]
    chosen = _choose_own(related, owner) or _choose_newest(related or histories)
    return list_line(listing, chosen.backups[-1])


def list_line(listing: Sequence[VolumeBackup], backup: VolumeBackup) -> list[VolumeBackup]:
    """Return the backups that lead to this one, including it."""
    histories = _split(listing)
    own = next(one for one in histories if backup in one.backups)
    ids = {b.id for one in histories if one is own or _precedes(one, own) for b in one.backups}
    return [one for one in listing[: listing.index(backup) + 1] if one.id in ids]


def find_start(listing: Sequence[VolumeBackup], swarm: str, history: str) -> int:
    """Return the order of a history's first backup, even if retention has deleted it; 0: it has none."""
    found = _find(_split(listing), swarm, history)
    return found.start if found else 0


def find_other_writer(listing: Sequence[VolumeBackup], owner: BackupOwner, now: int) -> VolumeBackup | None:
    """Return the newest backup that another swarm has made beside this one.

    It no longer counts once it is older than both ``WRITER_MEMORY`` and this swarm's last backup.
    """
    histories = _split(listing)
    own = _find(histories, owner.swarm, owner.history)
    if own is None:  # a new history begins, and the previous one may be inherited
        previous = _find_recorded(histories, owner)
        own = previous if previous and (previous.lineage or ORIGINAL) == owner.lineage else None
    if own is None:
        return None
    for other in reversed(_list_rivals(histories, own)):
        if other.end > own.end or abs(now - other.backups[-1].at) < WRITER_MEMORY:
            return other.backups[-1]
    return None


def _split(listing: Sequence[VolumeBackup]) -> list[_History]:
    """Return the histories, sorted by their last backups."""
    groups: dict[tuple[str, str], list[VolumeBackup]] = {}
    for backup in listing:
        key = backup.swarm, backup.history.removesuffix(UNSCHEDULED)
        groups[key] = groups.pop(key, [])
        groups[key].append(backup)
    return [
        _History(
            *key,
            lineage=max(one.lineage for one in backups),  # those from before an upgrade have none
            backups=backups,
            start=min(one.since or one.order or one.at for one in backups),
            end=backups[-1].order or backups[-1].at,
        )
        for key, backups in groups.items()
    ]


def _find(histories: Iterable[_History], swarm: str, name: str) -> _History | None:
    key = swarm, name.removesuffix(UNSCHEDULED)
    return next((one for one in histories if name and (one.swarm, one.name) == key), None)


def _find_recorded(histories: Sequence[_History], owner: BackupOwner) -> _History | None:
    """Return the history of the last backup in the swarm's record."""
    if (last := owner.last) is None:
        return None
    holders = (one for one in histories if any(backup.id == last.id for backup in one.backups))
    return _find(histories, owner.swarm, last.history) or next(holders, None)


def _choose_own(histories: Sequence[_History], owner: BackupOwner) -> _History | None:
    """Apply rules 1 to 3 to the histories with the swarm's id."""
    if present := _find(histories, owner.swarm, owner.history):
        return present
    recorded = _find_recorded(histories, owner)
    if not owner.lineage:
        return recorded and _follow(histories, recorded, owner)
    if recorded and owner.lineage == (recorded.lineage or ORIGINAL):
        return recorded
    line = [one for one in histories if is_ancestor(one.lineage, f"{owner.lineage}.")]
    nearest = max(reversed(line), key=lambda one: len(one.lineage), default=None)
    if recorded and not recorded.lineage and (nearest is None or nearest.end < recorded.start):
        nearest = recorded
    elif recorded and nearest and nearest.lineage == recorded.lineage and nearest.start < recorded.end:
        nearest = recorded  # a restore by an earlier release has not changed the lineage
    if nearest is None and (untagged := [one for one in histories if not one.lineage]):
        nearest = _choose_newest(untagged)
    if nearest is None or nearest.lineage == owner.lineage:
        return nearest
    _check_default_state(histories, nearest, owner)
    return _follow(histories, nearest, owner)


def _check_default_state(histories: Sequence[_History], inherited: _History, owner: BackupOwner) -> None:
    """Raise AmbiguousBackup if nobody chose the inherited swarm, and it ran beside another one.

    The state's repository does not show that overlap if the other swarm has stored only volumes since.
    """
    restores = owner.lineage.removeprefix(f"{inherited.lineage}.").split(".")
    if not all(one.endswith(BY_DEFAULT) for one in restores):
        return
    overlapping = _list_rivals(histories, inherited)
    began = _read_time(inherited.lineage.rpartition(".")[2])
    others = (one for one in histories if not is_ancestor(inherited.lineage, f"{one.lineage}."))
    if rivals := [one for one in others if one in overlapping or 0 < began < one.backups[-1].at]:
        cause = (
            "this swarm may have been restored from a rehearsal's state, because another swarm stored "
            "backups at the same time"
        )
        raise AmbiguousBackup(
            f"{_refuse(cause, [*rivals, inherited])}, or restore the other swarm's state by its id "
            "(docs/recovery.md)"
        )


def _follow(histories: Sequence[_History], inherited: _History, owner: BackupOwner) -> _History:
    """Return an inherited history, or the one that has continued it. Raises AmbiguousBackup.

    Another swarm that has continued it may have been a recovery or a rehearsal. Without a lineage, a
    history on the same host counts as the same swarm's, as after a restore of the volume.
    """
    later = [one for one in histories if one.start > inherited.end and _may_continue(one, owner)]
    if not later:
        return inherited
    hosts = {backup.host for backup in inherited.backups}
    if inherited.lineage or any(one.lineage or one.backups[0].host not in hosts for one in later):
        raise _refuse(
            "another swarm has made newer backups than the swarm that this one was restored from",
            [inherited, *later],
        )
    return _choose_newest(later)


def _may_continue(other: _History, owner: BackupOwner) -> bool:
    """Whether a history may come from the state that ``owner`` was restored from, or from a later one."""
    if not other.lineage or not owner.lineage:
        return True
    for theirs, ours in zip(other.lineage.split("."), owner.lineage.split("."), strict=False):
        if theirs != ours:
            return _read_index(theirs) >= _read_index(ours)
    return False


def _read_index(restore: str) -> int:
    index = restore.partition("-")[0]
    return int(index[:20]) if index.isdecimal() else 0


def _read_time(restore: str) -> int:
    time = restore.removesuffix(BY_DEFAULT).rpartition("-")[2]
    return int(time[:20]) if time.isdecimal() else 0


def _choose_newest(histories: Sequence[_History]) -> _History:
    newest = histories[-1]
    if rivals := _list_rivals(histories, newest):
        raise _refuse("several swarms have made backups at the same time", [*rivals, newest])
    return newest


def _list_rivals(histories: Sequence[_History], own: _History) -> list[_History]:
    """Return the other swarms' histories that have a backup from after this swarm's first one.

    The histories of one swarm never overlap, so an overlap shows another swarm even without a lineage.
    """
    writer = own.swarm, own.lineage
    first = min(one.start for one in histories if (one.swarm, one.lineage) == writer)

    def overlaps(other: _History) -> bool:
        if other.swarm == own.swarm and not (other.name and own.name):
            return False  # the first releases stored no history
        is_foreign = other.swarm != own.swarm or (own.lineage and other.lineage not in ("", own.lineage))
        return other.end > (first if is_foreign else own.start)

    return [one for one in histories if one is not own and overlaps(one)]


def _precedes(other: _History, own: _History) -> bool:
    is_related = other.lineage in ("", own.lineage) or is_ancestor(other.lineage, own.lineage)
    return other.swarm == own.swarm and is_related and other.end <= own.start


def _refuse(cause: str, histories: Sequence[_History]) -> AmbiguousBackup:
    choices = (describe(one.backups[-1]) + _describe_lineage(one.lineage) for one in histories[-MAX_NAMED:])
    return AmbiguousBackup(f"{cause}: choose {' or '.join(choices)} with --backup ID")


def _describe_lineage(lineage: str) -> str:
    """Distinguish swarms whose hosts have the same name."""
    count = lineage.count(".")
    text = {0: "the original swarm", 1: "a restored swarm"}.get(count, f"a swarm restored {count} times")
    return f" ({text})" if lineage else ""
