"""Decides which volumes a restore takes, and what it refuses or warns of. Pure.

Of a stack's data:

1. The scope ``lost`` takes what is missing, is on a lost node, or is new and has backups.
2. The scope ``all`` takes everything, except read-only paths that are not lost. They belong to a checkout.
3. The scope ``auto`` is ``lost`` if some data is on a lost node and other data is healthy, and else ``all``.

Of volumes that are restored together, a restore of only what is lost refuses:

4. a healthy volume;
5. a volume of which another node may have a newer copy than the backup.

Any restore warns:

6. of such a newer copy;
7. of a healthy volume, if it is forced or other data is lost, because then only that may be meant;
8. of an anonymous cache inside a restored volume, if it is forced. Otherwise ``outside_data`` refuses it;
9. of a backup whose usual method was impossible;
10. that it splits a group, if available volumes stay on another node, or do not return to their kept copies;
11. of each migration that it would undo;
12. of a backup that is of other data than the volume's, or has writes that an earlier restore has undone.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Mapping, Sequence
from typing import Literal, NamedTuple

import msgspec

from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.backup_choice import BackupOwner
from swarm_agent.core.objects.errors import FailedPrecondition, NotFound
from swarm_agent.core.objects.labels.backup_scope import is_path_volume
from swarm_agent.core.objects.remedies import get_syntax
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeBackup
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import coverage, migrations, replacements
from swarm_agent.data.backups.control.coverage import DataStore
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.map import data_map, managed, other_copies
from swarm_agent.data.map.data_map import PlaceEvidence
from swarm_agent.data.operations import advice

SCOPES = ("auto", "lost", "all")
_FALLBACKS = {
    "instant": "a point-in-time copy instead of a dump, so the database starts as after a crash",
    "files": "a copy of files that were in use, so its database may be inconsistent",
}
Presence = Literal["none", "lost", "healthy"]


class RestoreRemark(msgspec.Struct, frozen=True, rename="pascal"):
    """A warning or refusal. ``Advice`` has commands of swarmctl; other clients choose theirs by ``Code``.

    ``Code``: healthy, healthy-companion, newer-copy, anonymous-volume, no-backup, no-default, uncovered,
    fallback, migration, other-data, split, excluded or read-only. ``Name``: of the volume or path.
    """

    code: str
    name: str
    message: str
    advice: str = ""


class RestoreSelection(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """The ``Volumes`` to restore, and the value of ``OnlyLost`` for their requests.

    ``Lost``, ``Healthy``: among all written volumes with backups. ``New``: those of ``Volumes`` for which no
    backups are expected. ``Uncovered``: data in the scope without a backup. ``Skipped``: read-only paths.
    """

    volumes: list[str]
    only_lost: bool
    lost: list[str]
    healthy: list[str]
    new: list[str]
    uncovered: list[RestoreRemark]
    skipped: list[RestoreRemark]
    warnings: list[RestoreRemark]


class ReplacedData(NamedTuple):
    """What a volume has before its restore."""

    state: Presence
    host: str = ""
    is_node_lost: bool = False


def describe_present(view: View, name: str) -> ReplacedData:
    """Return the state of a volume. One that waits for a decision about its backups has lost its data."""
    if not (places := data_map.locate(view, name)):
        return ReplacedData("none")
    volume, is_node_lost = view.volumes.get(name), any(lost_node(view.nodes.get(one)) for one in places)
    if _get_lookup(view, name) in lookups.MAY_HAVE_BACKUPS:
        is_lost = True
    elif volume and volume.epoch:
        is_lost = managed.is_lost(view, volume)
    elif is_path_volume(name):  # no engine reports it
        is_lost = is_node_lost
    else:
        is_lost = not _list_possible_holders(view, name)
    return ReplacedData("lost" if is_lost else "healthy", ", ".join(sorted(places.values())), is_node_lost)


def _list_possible_holders(view: View, name: str) -> list[Node]:
    """Return the reachable nodes that may have the data of a volume without a record.

    A copy that the tasks have left is not their data, and neither is an empty one that they have never used.
    """
    used = data_map.locate(view, name)
    previous = (copy for claim in view.volume_claims.by("volume", name) for copy in claim.previous)
    left = {copy.node_id for copy in previous if not copy.untracked}
    holders = filter(None, map(view.nodes.get, data_map.locate(view, name, PlaceEvidence.REPORT)))
    return [
        node
        for node in holders
        if not lost_node(node)
        and (node.id in used or not (node.id in left or name in node.description.empty_volumes))
    ]


def _get_lookup(view: View, name: str) -> str:
    volume = view.volumes.get(name)
    return lookups.get_state(volume) if volume else ""


def select_volumes(view: View, stack: str, scope: str) -> RestoreSelection:
    """Apply rules 1 to 3 to a stack, or without one to all volumes with backups. Raises UserError."""
    users = _list_stores(view, stack)
    present = {one.volume: describe_present(view, one.volume) for one in users}
    lost = [one for one in users if _is_lost(view, one, present[one.volume])]
    written = [one for one in users if not one.is_read_only]
    healthy = [name for name in _list_covered(written) if present[name].state == "healthy"]
    has_lost_node = any(present[name].is_node_lost for name in _list_covered(lost))
    only_lost = scope == "lost" or (scope == "auto" and has_lost_node and bool(healthy))
    chosen = lost if only_lost else [one for one in users if one in written or (one.method and one in lost)]
    names = _list_covered(chosen)
    warnings = [_note_excluded(one, present[one.volume], users[one]) for one in lost if one.is_excluded]
    if lost and not only_lost:
        warnings += [_note_healthy(view, name, present[name]) for name in healthy]
    return RestoreSelection(
        volumes=names,
        only_lost=only_lost,
        lost=_list_covered(lost),
        healthy=healthy,
        new=[name for name in names if not view.volumes.get(name) or _get_lookup(view, name) == "none"],
        uncovered=[_note_uncovered(one) for one in chosen if one.problem],
        skipped=[_note_read_only(one) for one in users if one.method and one not in chosen and not only_lost],
        warnings=warnings,
    )


def _list_stores(view: View, stack: str) -> dict[DataStore, str]:
    """Return the places with data in the order of their names, each with the first service that uses it."""
    if not stack:
        names = sorted(one.id for one in view.volumes.all() if managed.find_backup(view, one.id))
        return {DataStore("volume", name, name, method="its labels"): "" for name in names}
    services = sorted(list_services(view, stack), key=lambda one: one.spec.name or "", reverse=True)
    if not services:
        raise NotFound(f"stack {stack} not found")
    found = {store: one.spec.name or "" for one in services for store in coverage.list_stores(view, one)}
    if not any(store.method for store in found):
        raise FailedPrecondition(
            f"stack {stack} has no data with backups: add x-swarm-backup: TARGET to its file"
        )
    return dict(sorted(found.items(), key=lambda item: item[0].name))


def _list_covered(stores: Sequence[DataStore]) -> list[str]:
    return list(dict.fromkeys(one.volume for one in stores if one.method))


def _is_lost(view: View, store: DataStore, present: ReplacedData) -> bool:
    """A written volume that has no data yet counts, unless its repository is known to be empty."""
    if store.method and not store.is_read_only:
        return present.state != "healthy" and _get_lookup(view, store.volume) != "none"
    is_used = bool(data_map.locate(view, store.volume, PlaceEvidence.STORED))
    return is_used and (present.state == "lost" or present.is_node_lost)


def _note_uncovered(store: DataStore) -> RestoreRemark:
    return RestoreRemark(
        "uncovered", store.name, f"{store.kind} {store.name} has no backup, because {store.problem}"
    )


def _note_read_only(store: DataStore) -> RestoreRemark:
    text = f"{store.name} is read-only and stays as it is"
    return RestoreRemark("read-only", store.name, text, f"see swarmctl volume restore {store.volume}")


def _note_excluded(store: DataStore, present: ReplacedData, service: str) -> RestoreRemark:
    text = f"{store.name} was on {present.host} and is declared to need no backup"
    return RestoreRemark(
        "excluded", store.name, text, f"if its tasks wait for it, see swarmctl why {service}"
    )


def _note_healthy(view: View, name: str, present: ReplacedData) -> RestoreRemark:
    state = _describe_doubt(view, name, present) or f"{name} is healthy on {present.host}"
    return RestoreRemark("healthy", name, f"{state}, and the restore undoes its later writes")


def _describe_doubt(view: View, name: str, present: ReplacedData) -> str:
    """Return why a volume does not count as lost although none of its nodes is ready; "" if one is."""
    nodes = [view.nodes.get(one) for one in data_map.locate(view, name)]
    if any(map(managed.is_ready, nodes)):
        return ""
    if not all(map(lost_node, nodes)):
        return f"{name} is on {present.host}, which is not connected but does not count as down yet"
    others = ", ".join(node.description.hostname for node in _list_possible_holders(view, name))
    return f"{name} was on {present.host}, which is down, but the volume on {others} may be its data"


def find_refusal(view: View, names: Sequence[str], *, despite_kept: bool) -> RestoreRemark | None:
    """Apply rules 4 and 5. The first name is the requested one, and the others are restored with it.

    ``despite_kept``: a volume that the swarm has set aside as a kept copy is no obstacle.
    """
    name, healthy = names[0], [one for one in names if describe_present(view, one).state == "healthy"]
    if name in healthy:
        doubt = _describe_doubt(view, name, describe_present(view, name))
        return RestoreRemark("healthy", name, doubt or f"the data of {name} is available again")
    for volume in filter(None, map(view.volumes.get, names)):
        if (newer := _describe_newer(view, volume.id)) and not (
            despite_kept and _has_only_kept(view, volume)
        ):
            relation = "" if volume.id == name else f"it is backed up together with {volume.id}, of which "
            word = advice.format_restore_options if get_syntax().is_ansible else advice.format_backup_restore
            instead = f"to continue from the last backup, {word(view, volume)}"
            return RestoreRemark("newer-copy", volume.id, relation + newer, instead)
    if not healthy:
        return None
    return RestoreRemark(
        "healthy-companion",
        name,
        f"it is backed up together with {', '.join(healthy)}, which is available",
        f"to restore only the lost volume, run swarmctl volume restore {name} --alone. Without --alone, the "
        "available data is replaced too",
    )


def _describe_newer(view: View, name: str) -> str:
    volume = view.volumes.get(name)
    return advice.describe_newer_copy(view, volume) if volume and not lookups.is_waiting(volume) else ""


def _has_only_kept(view: View, volume: ManagedVolume) -> bool:
    """Return whether no reachable node has a standby, a newer snapshot or an unrecorded copy."""
    saved_at = volume.last_backup.at if volume.last_backup else 0
    return not managed.list_promotable(view, volume) and not any(
        not one.is_recorded or one.source.snapshot > saved_at
        for one in other_copies.list_all(view, volume.id)
        if not lost_node(view.nodes.get(one.source.node_id))
    )


def list_warnings(view: View, names: Sequence[str], *, force: bool, is_copy: bool) -> Iterator[RestoreRemark]:
    """Apply rules 6 to 8 to volumes that are restored together. ``is_copy``: from kept copies."""
    present = {name: describe_present(view, name) for name in names}
    is_mixed = any(one.state != "healthy" for one in present.values())
    for name in names:
        if not is_copy and (newer := _describe_newer(view, name)):
            finding, _, remedies = newer.partition(": ")
            text = f"{name}: the restore takes the backup, although {finding}"
            yield RestoreRemark("newer-copy", name, text, remedies)
        if present[name].state == "healthy" and (force or is_mixed):
            yield _note_healthy(view, name, present[name])


def list_fallbacks(chosen: Mapping[str, VolumeBackup | RestoreRemark]) -> Iterator[RestoreRemark]:
    """Apply rule 9 to the result of ``choose_backup`` for each volume."""
    for name, backup in chosen.items():
        if isinstance(backup, VolumeBackup) and backup.fallback in _FALLBACKS:
            text = f"{name}: backup {backup.id} is {_FALLBACKS[backup.fallback]}"
            yield RestoreRemark("fallback", name, text, f"for others, see swarmctl volume backups {name}")


def list_migrations(
    view: View, chosen: Mapping[str, VolumeBackup | RestoreRemark]
) -> Iterator[RestoreRemark]:
    """Warn of each migration that completed after the chosen backup of its volume (rule 11)."""
    for name, backup in chosen.items():
        for job in migrations.list_later(view, name, backup.at) if isinstance(backup, VolumeBackup) else ():
            yield RestoreRemark("migration", name, f"{name}: the restore undoes migration {job}")


def list_other_data(
    view: View, chosen: Mapping[str, VolumeBackup | RestoreRemark]
) -> Iterator[RestoreRemark]:
    """Apply rule 12 to backups from the volumes' own repositories."""
    for name, backup in chosen.items():
        volume = view.volumes.get(name)
        if volume is None or not isinstance(backup, VolumeBackup):
            continue
        if origin := replacements.describe_origin(volume, backup):
            remedy = f"for others, see swarmctl volume backups {name}"
            yield RestoreRemark("other-data", name, f"{name}: backup {backup.id} {origin}", remedy)


def find_split(view: View, begun: Sequence[ManagedVolume]) -> RestoreRemark | None:
    """Apply rule 10 to the records that begin a restore. The first one is the requested volume."""
    name, operation = begun[0].id, begun[0].operation
    volume, names = view.volumes.get(name), {one.id for one in begun}
    if volume is None or operation is None:
        return None
    members = filter(None, map(view.volumes.get, sorted(set(data_map.list_group(view, name)) - names)))
    others = [one for one in members if describe_present(view, one.id).state == "healthy"]
    copy, quoted_node = operation.copy, advice.name_node(view, operation.target)
    partners = [one for one in others if copy and other_copies.find_partner(view, volume, copy, one)]
    if not (left := [one for one in others if one.owner != operation.target or one in partners]):
        return None
    text = (
        f"this splits the group of {name}, and leaves {', '.join(one.id for one in left)} "
        f"with the present data on {left[0].hostname}"
    )
    if copy is None:
        command = f"swarmctl volume move {shlex.quote(name)} {quoted_node}"
        remedy = f"to keep the group together, restore without --node, and run {command}"
    elif partners == others:
        command = f"swarmctl volume restore {name} --group --copy {copy.id} --node {quoted_node}"
        remedy = f"to restore the whole group, run {command}"
    elif partners:
        remedy = f"restore the kept copies of {', '.join(one.id for one in partners)} on {quoted_node} too"
    else:
        command = f"swarmctl volume move {shlex.quote(name)} {advice.name_node(view, left[0].owner)}"
        remedy = f"to reunite the group afterwards, run {command}"
    return RestoreRemark("split", name, text, remedy)


def choose_backup(
    name: str, wanted: str, listed: Sequence[VolumeBackup], owner: BackupOwner
) -> VolumeBackup | RestoreRemark:
    """Return the backup that a restore takes from a repository that has some, or why it takes none."""
    if wanted != "latest":
        missing = RestoreRemark("no-backup", name, f"the repository has no backup {wanted!r}")
        return next((one for one in listed if one.id.startswith(wanted[:8])), missing)
    try:
        latest = backup_choice.list_preferred(listed, owner)[-1]
    except backup_choice.AmbiguousBackup:
        cause = "several swarms have made backups"
    else:
        if latest.shrunk_from:
            cause = f"the latest backup is much smaller than the earlier backup {latest.shrunk_from}"
        elif latest.is_empty:
            cause = f"the latest backup is a dump of only {latest.size} bytes"
        else:
            return latest
    remedy = f"choose one from swarmctl volume backups {name}, and restore it with --backup"
    return RestoreRemark("no-default", name, cause, remedy)
