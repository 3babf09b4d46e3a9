"""The advice for a managed volume that a task cannot use, and the rule for newer copies. Pure.

The remedy that loses least comes first. One of these may precede a failover:

- the return to a former owner's copy that has more writes (``former_owners``);
- backups of the whole group that are newer than the standby's snapshot;
- a move from a broken owner that can still send its data.

The other remedies for lost data come in this order:

1. A failover, if a reachable standby has snapshots of the whole group.
2. A reachable copy that may be newer than the last backup, such as a standby's snapshot of only this volume.
   For a copy without a record, the time at which its host joined counts.
3. The last backup.
4. An older copy.
5. An empty volume, once the task's other volumes are back, because they would start empty with it.

The API shows 1 and 2 as ``NewerCopy``, so that clients need no rule of their own.
"""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime

from swarm_agent.core.control.scheduler.usage import takes_tasks
from swarm_agent.core.control.tasks import at_work, lost_node
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.pool_records import NO_DATA
from swarm_agent.core.objects.stored.records import Node, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import (
    KeptCopy,
    ManagedVolume,
    VolumeStandby,
)
from swarm_agent.core.objects.volumes import TEMPLATED, describe_data, has_copy, list_volume_keys
from swarm_agent.core.store import View, rehearsal
from swarm_agent.core.store.tables import remember
from swarm_agent.data.backups.control import backups, replacements
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.failover import left_directories, owners, readiness, rules, standby_ranking, writes
from swarm_agent.data.kinds.failover import get_running_failover
from swarm_agent.data.map import claims, data_map, followers, managed, other_copies, task_data
from swarm_agent.data.map.groups import VolumeUser
from swarm_agent.data.operations import former_owners
from swarm_agent.data.placement import fit
from swarm_agent.data.placement.fit import MisfitKind
from swarm_agent.shared.durations import duration_text

UNKNOWN_BACKUP = "no backup of it is known; if swarmctl volume backups lists one"
MAX_UNRECORDED = 3  # copies that one message offers
FAILOVER_MARGIN = MINUTE  # a failover that has not begun so long after its time is not worth waiting for


def format_recovery(view: View, volume: ManagedVolume, now: int = 0) -> str:
    """Return how to continue without the owner's copy, and why earlier attempts failed.

    ``now`` is needed only for a broken owner, whose tasks may still write.
    """
    if leading := _find_leading(view, volume):
        return f"it has no standby, and follows {leading.id}: {format_recovery(view, leading)}"
    errors = (f"a failover failed ({s.error}); " for s in volume.standbys if managed.has_failed(volume, s))
    standbys = standby_ranking.rank_standbys(view, volume)
    if standbys and rules.find_outage(view, volume):
        better = _list_smaller_losses(view, volume, standbys[0], now)
        remedies = [*better, _format_standbys(view, volume, standbys[0], now)]
    elif owners.is_rewound(view, volume) and not managed.is_missing(view, volume):
        remedies = [*_list_absent_standbys(view, volume), *_list_restores(view, volume)]
        if owners.find_rewind(view, volume) == NO_DATA and not lost_node(view.nodes.get(volume.owner)):
            remedies.append(_format_empty_start(view, volume))
    else:
        returns = (*_list_owner_return(view, volume), *_list_absent_standbys(view, volume))
        remedies = [*returns, _format_restores(view, volume)]
    return "".join(errors) + "; ".join((*remedies, *_list_older_choice(view, volume)))


def _list_smaller_losses(view: View, volume: ManagedVolume, standby: VolumeStandby, now: int) -> list[str]:
    """Return the remedy that loses less than a failover to this standby, if there is one."""
    if copy := former_owners.find_newer(view, volume, standby.snapshot):
        return [_format_former(view, volume, copy)]
    if _is_overtaken(view, volume, standby):
        return [f"to continue from the last backup, which is newer, {format_backup_restore(view, volume)}"]
    if _can_move(view, volume, standby) and writes.estimate_loss(view, volume, standby, now):
        command = f"swarmctl volume move {volume.id} {name_node(view, standby.node_id)}"
        return [f"to keep all writes, run {command}"]
    return []


def _is_overtaken(view: View, volume: ManagedVolume, standby: VolumeStandby) -> bool:
    """Return whether the backups of a lost group may have writes that a standby lacks, and lack none."""
    is_later = all(_has_later_backup(view, one, standby.snapshot) for one in managed.list_unit(view, volume))
    return is_later and writes.estimate_loss(view, volume, standby, 0) > 0


def _has_later_backup(view: View, volume: ManagedVolume, snapshot: int) -> bool:
    """Return whether a lost volume has a complete backup of its present data from after a snapshot."""
    last = volume.last_backup
    if last is None or last.at <= snapshot or last.shrunk_from or replacements.describe_origin(volume, last):
        return False
    return managed.is_lost(view, volume) and managed.find_backup(view, volume.id) is not None


def _can_move(view: View, volume: ManagedVolume, standby: VolumeStandby) -> bool:
    """Return whether a broken owner has sent a snapshot despite its fault, and no move has failed since."""
    node, last = view.nodes.get(standby.node_id), volume.results.get("move")
    has_failed = standby.error or (last and last.error and last.finished_at > volume.broken_at)
    is_lost = any(one.lost_at for one in managed.list_unit(view, volume))
    if has_failed or is_lost or not 0 < volume.broken_at < standby.snapshot:
        return False
    return owners.can_send(view, volume) and node is not None and _can_take(view, volume, node)


def _format_former(view: View, volume: ManagedVolume, copy: KeptCopy) -> str:
    """Return how to continue the group from a copy that ``former_owners`` has found."""
    node, wish = view.nodes.get(copy.node_id), "to keep the writes that the last failover has lost"
    assert node is not None
    if copy.reason == "moved":
        wish = f"to continue from the newer copy of the move at {_format_time(copy.at)}"
    names = data_map.list_group(view, volume.id)
    is_refused = fit.describe_move_refusal(view, None, data_map.list_group_users(view, names), node)
    pool = node.description.pool  # until it is checked, it may be an older one
    if is_refused or not _is_usable(node) or (pool and pool.is_unchecked):
        host = node.description.hostname
        return f"{wish}, " + (f"bring {host} back" if lost_node(node) else f"let {host} run the tasks again")
    run, force = _format_fencing(view, managed.list_unit(view, volume))
    options = f"{' --group' * (len(names) > 1)} --copy {copy.id} --node {name_node(view, node.id)}{force}"
    text = f"{wish}, {run} swarmctl volume restore {volume.id}{options}"
    if not _can_take(view, volume, node) and (other := _choose_escape(view, volume, view.nodes.all())):
        text += f", and then swarmctl volume move {volume.id} {name_node(view, other.id)}"
    return text


def format_moved_recovery(view: View, name: str, owner: Node) -> str:
    """Return how to continue from the copy that a move by hand has left, if the new owner is down."""
    volume = view.volumes.get(name)
    if volume is None or volume.owner != owner.id or not lost_node(owner):
        return ""
    has_copy_left = any(copy.at for copy in _list_offered(view, volume))
    is_only_user = data_map.list_claimed(view, name) == {owner.id}  # a restore would move other slots too
    return format_recovery(view, volume) if has_copy_left and is_only_user else ""


def _list_owner_return(view: View, volume: ManagedVolume) -> list[str]:
    """Offer to wait for an owner that is down, if every other choice would be older than its data."""
    owner = view.nodes.get(volume.owner)
    if owner is None or not lost_node(owner) or rehearsal.is_production_node(view, owner.id):
        return []
    if volume.standbys or managed.is_missing(view, volume):
        return []
    return [f"to keep its latest writes, bring {volume.hostname} back"]


def format_empty_use(view: View, name: str, node: Node | None, scope: str = "") -> str:
    """Return the command that starts a volume empty on a node, with the other data that it gives up."""
    quoted_node = name_node(view, node.id) if node else "NODE"
    siblings, directories = data_map.list_siblings(view, name), left_directories.list_claims(view, [name])
    lacking = [one for one in siblings if not has_copy(node, one)]
    lacking += sorted({one.volume for one in directories if not claims.may_have_data(node, one)})
    others = (c for one in siblings for own in task_data.map_claims(view, one).values() for c in own)
    losses = format_other_losses(view, node, lacking, [*others, *directories])
    return f"swarmctl volume use {shlex.quote(name)} {quoted_node}{scope} --allow-empty" + losses


def format_other_losses(
    view: View, node: Node | None, lacking: Sequence[str], others: Iterable[VolumeClaim]
) -> str:
    """Return what ``volume use`` gives up of the task's other data, which it switches to the node too.

    ``lacking``: the data of which the node has no copy. ``others``: the claims on all of that other data.
    """
    places: dict[str, set[str]] = {}
    for claim in others:
        holder = view.nodes.get(task_data.locate_claim(view, claim))
        places.setdefault(claim.volume, set()).add(
            holder.description.hostname if holder else claim.current.hostname
        )
    older = [
        f"the latest writes to {describe_data(name)}"
        for name, hosts in sorted(places.items())
        if node and name not in lacking and hosts != {node.description.hostname}
    ]
    losses = " and ".join([*map(describe_data, lacking), *older])
    return losses and f" (this also gives up {losses})"


def _format_empty_start(view: View, volume: ManagedVolume) -> str:
    """Return how to give up a volume that the owner's engine still lists, although its pool lacks it."""
    return (
        f"to start empty, remove its stopped containers and run docker volume rm {volume.id} on "
        f"{volume.hostname}, and then run {format_empty_use(view, volume.id, view.nodes.get(volume.owner))}"
    )


def _list_absent_standbys(view: View, volume: ManagedVolume) -> list[str]:
    newest = (s.node_id for s in volume.standbys if s.snapshot == owners.get_confirmed(volume) > 0)
    hosts = (managed.get_hostname(view, one) for one in newest if lost_node(view.nodes.get(one)))
    return [f"to continue with the newer data, bring {host} back" for host in hosts]


def _list_older_choice(view: View, volume: ManagedVolume) -> list[str]:
    """Offer the copy of an owner that has gone back in time, if it has all volumes of the group."""
    newest = owners.find_rewind(view, volume)
    if newest is None or lost_node(view.nodes.get(volume.owner)) or managed.is_missing(view, volume):
        return []
    if any(owners.find_rewind(view, one) == NO_DATA for one in managed.list_unit(view, volume)):
        return []
    age = f"of about {_format_time(newest)}" if newest > 0 else "of unknown age"
    command = f"swarmctl volume use {volume.id} {name_node(view, volume.owner)}"
    return [f"to continue with the older data {age}, and keep the standby's as a copy, run {command}"]


def describe_failed_start(view: View, volume: ManagedVolume) -> str:
    """Return why a healthy owner cannot start the volume's tasks, and the remedy; "" if it is not the cause.

    It is the cause if the same revision has come to it by a failover, or if a standby has a missing image.
    """
    owner, failover = view.nodes.get(volume.owner), volume.results.get("failover")
    if owner is None or volume.operation or not volume.replicated:
        return ""
    for user in data_map.list_users(view, volume.id):
        revision = view.revisions.get(user.service.revision_id)
        if revision is None or not (cause := _describe_rejection(view, user, owner)):
            continue
        is_earlier = failover and revision.created_at <= failover.finished_at
        if failover and is_earlier and former_owners.is_latest(volume, failover):
            remedy = _format_escape(view, volume, view.nodes.all())
            return f'volume "{volume.id}" has failed over to {volume.hostname}, but {cause}{remedy}'
        images = fit.list_images(view, user.service) if decoder.reports_missing_image(cause) else ()
        able = (node for node in view.nodes.all() if all(map(node.description.standby_needs.get, images)))
        if images and (remedy := _format_escape(view, volume, able)):
            return f'volume "{volume.id}" is on {volume.hostname}, but {cause}{remedy}'
    return ""


def _describe_rejection(view: View, user: VolumeUser, owner: Node) -> str:
    """Return why the owner has rejected a slot's last task or lacks its path, unless the slot is running."""
    tasks = data_map.list_slot_tasks(view, [user])
    if any(task.ready for task in tasks) or not tasks or not defaults.is_replicated(user.service.spec):
        return ""
    if user.service.stopped_at or not defaults.replicas(user.service.spec):
        return ""
    ended = (task for task in tasks if task.node_id == owner.id and task.status.state.terminal)
    last = max(ended, key=lambda task: task.created_at, default=None)
    is_starting = any(at_work(task) and task.status.state >= TaskState.READY for task in tasks)
    if last and last.status.state == TaskState.REJECTED and not is_starting:
        return f"{user.name} cannot start there ({last.status.err})"
    misfit = fit.find_misfit(view, None, [user], owner)
    return misfit.text if misfit and misfit.kind >= MisfitKind.PATH else ""


def _format_escape(view: View, volume: ManagedVolume, nodes: Iterable[Node]) -> str:
    """Return the way to the best of these nodes, or "". A move takes only the owner's data along."""
    node, copy = _choose_escape(view, volume, nodes), former_owners.find_unsent(view, volume)
    remedies = [_format_former(view, volume, copy)] if copy else []
    if node is not None and not (copy and copy.node_id == node.id):
        command = f"swarmctl volume move {volume.id} {name_node(view, node.id)}"
        remedies.append(
            f"to continue on {node.description.hostname}{' without them' if copy else ''}, run {command}"
        )
    return f": {'; '.join(remedies)}" if remedies else ""


def _choose_escape(view: View, volume: ManagedVolume, nodes: Iterable[Node]) -> Node | None:
    """Return the best node that can run the tasks. Former owners and standbys need the least data."""
    left_at = {copy.node_id: copy.at for copy in volume.copies if copy.name == volume.id}
    standbys = {one.node_id for one in volume.standbys}
    others = (node for node in nodes if node.id != volume.owner)
    ranked = sorted(others, key=lambda node: (-left_at.get(node.id, 0), node.id not in standbys, node.id))
    return next((node for node in ranked if _can_take(view, volume, node)), None)


def _is_usable(node: Node) -> bool:
    pool = node.description.pool
    has_pool = "btrfs" in node.description.volume_tools and not (pool and pool.fault)
    return has_pool and takes_tasks(node)


def _can_take(view: View, volume: ManagedVolume, node: Node) -> bool:
    users = data_map.list_group_users(view, data_map.list_group(view, volume.id))
    return _is_usable(node) and not fit.is_lacking(view, users, node)


def describe_due_failover(view: View, volume: ManagedVolume, now: int) -> str:
    """Return when a volume fails over automatically; "" if it needs an operator."""
    volume = _find_leading(view, volume) or volume
    verdict = rules.judge(view, volume)
    if verdict is None or verdict.obstacle or _describe_setback(view, volume):
        return ""
    if verdict.is_immediate or get_running_failover(volume):
        return "the automatic failover is in progress"
    is_pending = now < verdict.due + FAILOVER_MARGIN
    return f"the automatic failover begins at {_format_time(verdict.due)}" if is_pending else ""


def _describe_setback(view: View, volume: ManagedVolume) -> str:
    """Return what has become of an automatic failover that was due in this outage, or ""."""
    if any(managed.has_failed(volume, standby) for standby in managed.list_promotable(view, volume)):
        return "it is retried"
    last, outage = volume.results.get("failover"), rules.find_outage(view, volume)
    is_recent = last and outage and last.finished_at >= outage.since
    if last and is_recent and last.error and not last.steps and not volume.operation:
        return f"its automatic failover was refused: {last.error}"
    return ""


def _find_leading(view: View, volume: ManagedVolume) -> ManagedVolume | None:
    """Return a volume whose failover would take this one along, which has opted out of standbys."""
    names = data_map.list_group(view, volume.id)[1:] if managed.is_opted_out(view, volume.id) else ()
    lost = (one for one in map(view.volumes.get, names) if one and one.lost_at and one.owner == volume.owner)
    replicated = (one for one in lost if not managed.is_opted_out(view, one.id))
    return next((one for one in replicated if managed.list_promotable(view, one)), None)


def describe_newer_copy(view: View, volume: ManagedVolume) -> str:
    """Name the copies of a lost volume that may be newer than its backup, with their commands; "" if none."""
    if not volume.epoch or not managed.is_lost(view, volume):
        return ""
    standbys = standby_ranking.rank_standbys(view, volume)
    if standbys and not _is_overtaken(view, volume, standbys[0]):
        places = [standbys[0].node_id]
        since = f" with the snapshot of {_format_time(standbys[0].snapshot)}"
        former = former_owners.find_newer(view, volume, standbys[0].snapshot)
        remedies = [_format_former(view, volume, former)] if former else []
        remedies.append(_format_failover(view, volume, standbys[0]))
    else:
        copies = [copy for copy in _list_offered(view, volume) if _may_be_newer(view, volume, copy)]
        places, since = [copy.node_id for copy in copies], ""
        remedies = [_format_copy_restore(view, volume, copy) for copy in copies]
    if not places:
        return ""
    hosts = " or ".join(dict.fromkeys(managed.get_hostname(view, node_id) for node_id in places))
    last = volume.last_backup
    backup = f"the last backup, of {_format_time(last.at)}" if last else "any backup"
    backup += _note_origin(volume)
    return f"the copy on {hosts}{since} may be newer than {backup}: {'; '.join(remedies)}"


def _note_origin(volume: ManagedVolume) -> str:
    origin = replacements.describe_origin(volume, volume.last_backup)
    return origin and f" (that backup {origin})"


def format_backup_restore(view: View, volume: ManagedVolume) -> str:
    """Return the instruction that restores the backup of a lost volume, and replaces no healthy one."""
    group = _list_group(view, volume)
    run, force = _format_restore_fencing(view, group)
    command = f"{run} swarmctl volume restore {volume.id}{force}"
    if healthy := ", ".join(other.id for other in group[1:] if _is_healthy(view, other)):
        return f"{command} --alone (without --alone, it also replaces the data of {healthy})"
    if unsaved := ", ".join(_list_unsaved_companions(view, group)):
        return f"{command} --alone (that backup lacks {unsaved})"
    return command


def format_restore_options(view: View, volume: ManagedVolume) -> str:
    """Return the instruction of ``format_backup_restore`` with the options of the module."""
    group = _list_group(view, volume)
    is_alone = any(_is_healthy(view, one) for one in group[1:]) or _list_unsaved_companions(view, group)
    options = f"force: true, {'alone: true, ' if is_alone else ''}name: {volume.id} and replace: true"
    return f"make sure that {volume.hostname} does not use the volume, and set {options}"


def _list_unsaved_companions(view: View, group: list[ManagedVolume]) -> list[str]:
    """Return the volumes that have joined the first one's backups since the last of them."""
    return [one.id for one in group[1:] if group[0].last_backup and not _has_backup(view, one)]


def format_reunion(view: View, places: Mapping[str, str]) -> str:
    """Return the moves that bring a task's volumes to one node. ``places``: node ids by volume."""
    counts = Counter(places.values())
    is_reachable = not any(lost_node(view.nodes.get(node_id)) for node_id in counts)
    for target in sorted(counts, key=lambda node_id: (-counts[node_id], node_id)) if is_reachable else ():
        leaving = {name: source for name, source in places.items() if source != target}
        if not any(_has_namesake(view, name, target) for name in leaving):
            first = {source: name for name, source in reversed(leaving.items())}  # the others move with it
            moves = (
                f"swarmctl volume move {shlex.quote(name)} {name_node(view, target)}"
                for name in first.values()
            )
            return f"to bring them together, run {', and then '.join(moves)}"
    return "see swarmctl volume move"


def _has_namesake(view: View, name: str, node_id: str) -> bool:
    """Return whether the node has a volume of this name that a move would refuse to displace."""
    is_kept = node_id in other_copies.map_former(view.volumes.get(name))
    return has_copy(view.nodes.get(node_id), name) and not is_kept


def _format_time(at: int) -> str:
    return datetime.fromtimestamp(at // SECOND, UTC).strftime("%FT%TZ")


def _is_healthy(view: View, volume: ManagedVolume) -> bool:
    return bool(volume.epoch) and not managed.is_lost(view, volume)


def _list_group(view: View, volume: ManagedVolume) -> list[ManagedVolume]:
    return [volume, *filter(None, map(view.volumes.get, managed.list_backup_group(view, volume.id)[1:]))]


def _format_fencing(view: View, volumes: list[ManagedVolume]) -> tuple[str, str]:
    """Return the words before a command that replaces these volumes, and the option that it needs."""
    for volume in volumes:
        if lost_node(view.nodes.get(volume.owner)) and not managed.is_stopped(view, volume):
            if rehearsal.is_production_node(view, volume.owner):
                return f"leave production's {volume.hostname} as it is, and in this rehearsal run", " --force"
            return f"make sure that {volume.hostname} is off, and run", " --force"
    return "run", ""


def _format_restore_fencing(view: View, volumes: list[ManagedVolume]) -> tuple[str, str]:
    """Like ``_format_fencing``, for a backup. Only a forced restore passes over a standby."""
    run, force = _format_fencing(view, volumes)
    return run, " --force" if any(managed.find_last_standbys(view, one) for one in volumes) else force


def _format_failover(
    view: View, volume: ManagedVolume, standby: VolumeStandby, now: int = 0, known: str = ""
) -> str:
    """``known``: the text before the command, whose lacks are not repeated."""
    policy = data_map.find_policy(view, volume.id)
    is_automatic = policy is not None and policy.failover == "auto"
    will_be_fenced = is_automatic and not rules.describe_unleased(view, volume)
    run, force = _format_fencing(view, [] if will_be_fenced else managed.list_unit(view, volume))
    limit = writes.forecast_loss(view, volume, standby, now)
    loss, has_margin = duration_text(limit), limit != writes.estimate_loss(view, volume, standby, now)
    lost = f"the writes since {_format_time(standby.snapshot)}" if has_margin else f"up to {loss} of writes"
    emptied = "".join(f" and all of {one.id}" for one in followers.list_emptied(view, volume))
    more = f" (more if {volume.hostname} was only cut off)" if force else ""
    text = (
        f"to continue on {managed.get_hostname(view, standby.node_id)} and lose {lost}{more}{emptied}, "
        f"{run} swarmctl volume failover {volume.id} --accept-loss {loss}{force}"
    )
    if lacks := [one for one in _list_lacks(view, volume, standby) if one not in known]:
        text += f" (but {', and '.join(lacks)})"
    newer = _choose_copy(view, volume, [c for c in volume.copies if c.name and c.at > standby.snapshot])
    is_offered = former_owners.find_newer(view, volume, standby.snapshot)
    if newer and newer.reason == "diverged" and not (newer.may_be_older or is_offered):
        text += f"; {_format_copy_restore(view, volume, newer)}"
    return text


def _list_lacks(view: View, volume: ManagedVolume, standby: VolumeStandby) -> list[str]:
    lacks = (readiness.describe_lack(view, volume, standby), readiness.describe_directory(view, volume))
    return list(filter(None, lacks))


def _format_standbys(view: View, volume: ManagedVolume, standby: VolumeStandby, now: int) -> str:
    verdict = rules.judge(view, volume)
    obstacle = (verdict.obstacle or _describe_setback(view, volume)) if verdict else ""
    text = _format_failover(view, volume, standby, now, obstacle)
    if obstacle:
        return f"{obstacle}; {text}"
    if verdict is None or not verdict.due:
        return text
    due, grace = _format_time(verdict.due), duration_text(verdict.grace_period)
    return (
        f"it fails over automatically at {due}, after the grace period ({grace}). Wait for that, or, {text}"
    )


def _format_restores(view: View, volume: ManagedVolume) -> str:
    remedies = _list_restores(view, volume)
    is_owner_lost = lost_node(view.nodes.get(volume.owner))
    holders = data_map.list_holders(view, data_map.list_group(view, volume.id, "readers")[1:])
    node = next(iter(holders), None) if is_owner_lost else view.nodes.get(volume.owner)
    start_empty = format_empty_use(view, volume.id, node)
    if not remedies or (is_owner_lost and not _is_saved(view, volume)):
        give_up = describe_prerequisite(view, volume.id) or f"to continue without its data, run {start_empty}"
        return "; otherwise, ".join(filter(None, ("; ".join(remedies), give_up)))
    if is_owner_lost:
        return "; ".join(remedies)
    path = managed.find_host_path(view, volume.id)
    last_resort = f"create {path} on {volume.hostname}" if path else f"run {start_empty}"
    return "; ".join((*remedies, f"to start empty, {last_resort}"))


def _has_backup(view: View, volume: ManagedVolume) -> bool:
    """Return whether a backup is known, under the volume's name or a former one."""
    return volume.last_backup is not None or lookups.choose_source(view, volume.id) != volume.id


def _is_saved(view: View, volume: ManagedVolume) -> bool:
    return _has_backup(view, volume) or bool(_list_offered(view, volume))


def describe_prerequisite(view: View, name: str) -> str:
    """Return how to recover a lost volume that would start empty if this one were given up; "" if none."""
    for other in filter(None, map(view.volumes.get, data_map.list_siblings(view, name))):
        if (
            _is_saved(view, other)
            and managed.is_lost(view, other)
            and (remedies := _list_restores(view, other))
        ):
            return f"first recover {other.id}, which the same task uses: {remedies[0]}"
    return ""


def _list_restores(view: View, volume: ManagedVolume) -> list[str]:
    copies = _list_offered(view, volume)
    if not managed.find_backup(view, volume.id):
        return [_format_copy_restore(view, volume, copy) for copy in copies]
    newer = [describe_newer_copy(view, volume)]
    if not newer[0]:  # the backup would also replace the others of its group
        others = ((one.id, describe_newer_copy(view, one)) for one in _list_group(view, volume)[1:])
        newer = [f"it is backed up together with {name}, of which {text}" for name, text in others if text]
    # The record of a restored swarm can be older than the repository.
    wish = f"to continue from the last backup{_note_origin(volume)}" if volume.last_backup else UNKNOWN_BACKUP
    older = (
        _format_copy_restore(view, volume, copy) for copy in copies if not _may_be_newer(view, volume, copy)
    )
    return [*newer[:1], f"{wish}, {_format_lost_restore(view, volume)}", *older]


def _format_lost_restore(view: View, volume: ManagedVolume) -> str:
    """Prefer the one command for the whole stack, unless it would be refused."""
    group, text = _list_group(view, volume), format_backup_restore(view, volume)
    # Whoever may see one of its users reads this text, so it names only a stack that has them all.
    stacks = _list_stacks(view, volume.id)
    stack = stacks.pop() if len(stacks) == 1 else ""
    if not stack or any(_is_healthy(view, one) for one in group[1:]) or _has_newer_copy(view, stack, group):
        return text
    if _list_unsaved(view, stack) - {one.id for one in group} or _list_unsaved_companions(view, group):
        return text
    run, force = _format_restore_fencing(view, group)
    command = text.removeprefix(f"{run} ")
    return f"{run} swarmctl stack restore {stack} --lost{force} (or, for this volume: {command})"


def _list_stacks(view: View, name: str) -> set[str]:
    return {user.service.spec.labels.get(STACK_LABEL, "") for user in data_map.list_users(view, name)}


@remember
def _list_unsaved(view: View, stack: str) -> frozenset[str]:
    """Return the stack's lost volumes that have no known backup, and are not declared to need none."""
    users = (
        one for service in view.services.by("stack", stack) for one in data_map.list_slots(view, service)
    )
    return frozenset(name for user in users for name in user.mounts if _is_unsaved(view, user, name))


def _is_unsaved(view: View, user: VolumeUser, name: str) -> bool:
    volume, mount = view.volumes.get(name), user.mounts[name]
    if managed.find_backup(view, name):
        if volume and _has_backup(view, volume):
            return False
    elif mount.read_only or backups.is_excluded(user.service, name, mount):
        return False
    if volume and volume.epoch:
        return managed.is_lost(view, volume)
    places = data_map.locate(view, name, data_map.PlaceEvidence.STORED)
    return any(lost_node(view.nodes.get(node_id)) for node_id in places)


def _has_newer_copy(view: View, stack: str, group: list[ManagedVolume]) -> bool:
    """Return whether ``--lost`` refuses a volume of the stack. The cheap tests come first."""
    keys = {key for service in view.services.by("stack", stack) for key in list_volume_keys(service)}
    mounted = view.volumes.all() if TEMPLATED in keys else filter(None, map(view.volumes.get, sorted(keys)))
    suspects = (
        one
        for one in mounted
        if one.lost_at
        and (one.standbys or one.copies or one.id in _list_held(view))
        and stack in _list_stacks(view, one.id)
        and (one.standbys or any(_may_be_newer(view, one, copy) for copy in _list_reachable(view, one)))
    )
    if any(describe_newer_copy(view, one) for one in group):
        return True
    return any(managed.find_backup(view, one.id) and describe_newer_copy(view, one) for one in suspects)


@remember
def _list_held(view: View) -> frozenset[str]:
    """Return the names of the volumes on nodes that are up."""
    return frozenset().union(*(node.description.volumes for node in view.nodes.all() if not lost_node(node)))


def _may_be_newer(view: View, volume: ManagedVolume, copy: KeptCopy) -> bool:
    saved_at = other_copies.get_saved_at(copy) or other_copies.find_joined_at(view, volume.id, copy.node_id)
    return not saved_at or volume.last_backup is None or saved_at > volume.last_backup.at


def _list_reachable(view: View, volume: ManagedVolume) -> list[KeptCopy]:
    complete = (one.source for one in other_copies.list_all(view, volume.id) if one.kind != "partial")
    return [copy for copy in complete if other_copies.is_reachable(view, volume.id, copy)]


def _list_offered(view: View, volume: ManagedVolume) -> list[KeptCopy]:
    """Return the best kept snapshot, the best kept volume after it, and the copies without a record.

    The volume comes first if it is known to have more writes. Its time may be only that of a renaming.
    """
    snapshot = _choose_copy(
        view, volume, [c for c in other_copies.list_restorable(view, volume) if c.snapshot]
    )
    later = [c for c in volume.copies if c.name and (snapshot is None or c.at > snapshot.snapshot)]
    unrecorded = other_copies.list_unrecorded(view, volume)
    unrecorded.sort(key=lambda copy: not _may_be_newer(view, volume, copy))
    kept = _choose_copy(view, volume, later)
    is_newer = snapshot and kept == former_owners.find_newer(view, volume, snapshot.snapshot)
    return [*filter(None, (kept, snapshot) if is_newer else (snapshot, kept)), *unrecorded[:MAX_UNRECORDED]]


def _choose_copy(view: View, volume: ManagedVolume, copies: list[KeptCopy]) -> KeptCopy | None:
    """Return the newest reachable copy, but prefer one that has the task's other volumes beside it."""
    return max(
        (c for c in copies if other_copies.is_reachable(view, volume.id, c)),
        key=lambda c: (
            _may_be_newer(view, volume, c),
            bool(_list_partners(view, volume, c)),
            other_copies.get_saved_at(c),
        ),
        default=None,
    )


def _list_partners(view: View, volume: ManagedVolume, copy: KeptCopy) -> list[ManagedVolume]:
    """Return the task's other volumes if all of them are lost, and have a copy beside this one."""
    names = data_map.list_siblings(view, volume.id)
    found = [
        other
        for other in map(view.volumes.get, names)
        if other and not _is_healthy(view, other) and other_copies.find_partner(view, volume, copy, other)
    ]
    return found if len(found) == len(names) else []


def _find_holder(view: View, volume: ManagedVolume, copy: KeptCopy) -> str:
    """Return the id of a node, other than the copy's, with healthy data that the volume's tasks need."""
    for name in data_map.list_group(view, volume.id, "readers")[1:]:
        other = view.volumes.get(name)
        for node in data_map.list_holders(view, [name]):
            if node.id != copy.node_id and (_is_healthy(view, other) if other else has_copy(node, name)):
                return node.id
    return ""


def name_node(view: View, node_id: str) -> str:
    """Return a node as one word of a command. A rejoined host shares its name with its former node."""
    host = managed.get_hostname(view, node_id)
    return shlex.quote(host) if len(list(view.nodes.by("hostname", host.lower()))) == 1 else node_id


def _describe_copy(view: View, volume: ManagedVolume, copy: KeptCopy) -> str:
    host = managed.get_hostname(view, copy.node_id)
    if copy.snapshot:
        return f"the snapshot of {_format_time(copy.snapshot)} on {host}"
    if copy.at:
        return f"the data that was set aside at {_format_time(copy.at)} on {host}"
    move = volume.results.get("move")
    hint = (
        f"; the volume was last moved at {_format_time(move.finished_at)}" if move and not move.error else ""
    )
    return f"the data on {host} (look at it first, because its age is unknown{hint})"


def _format_copy_restore(view: View, volume: ManagedVolume, copy: KeptCopy) -> str:
    partners = _list_partners(view, volume, copy)
    run, force = _format_fencing(view, [volume, *partners])
    command = f"swarmctl volume restore {volume.id} --copy {copy.id}"
    if [one.node_id for one in other_copies.list_restorable(view, volume) if one.id == copy.id] != [
        copy.node_id
    ]:
        command += f" --node {name_node(view, copy.node_id)}"
    command += force + (" --alone" if not partners and data_map.list_siblings(view, volume.id) else "")
    if holder := _find_holder(view, volume, copy):
        command += f", and then swarmctl volume move {volume.id} {name_node(view, holder)}"
    together = f", also with {' and '.join(other.id for other in partners)}," if partners else ""
    return f"to continue{together} from {_describe_copy(view, volume, copy)}, {run} {command}"
