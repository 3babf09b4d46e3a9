"""Findings about managed volumes: a lost owner, a blocked drain, weak replication, diverged copies. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.feasibility import state_of
from swarm_agent.core.control.tasks import live, lost_node
from swarm_agent.core.objects import backup_choice
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.findings import INFO, WARNING, Severity
from swarm_agent.core.objects.labels.volume_options import VolumePolicy
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.stored.pool_records import FULL
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.objects.stored.volume_records import DumpLoad, KeptCopy, ManagedVolume
from swarm_agent.core.objects.volumes import has_copy, uses_volumes
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View, rehearsal
from swarm_agent.data.backups.control import backups, first_backups, state_backups, verification
from swarm_agent.data.backups.control import health as backup_health
from swarm_agent.data.backups.control import schedule as backup_schedule
from swarm_agent.data.backups.methods.instant_limits import describe_approach
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.engine import operations
from swarm_agent.data.failover import leasing, owners, readiness, standby_needs
from swarm_agent.data.findings import failovers
from swarm_agent.data.map import data_map, managed, other_copies
from swarm_agent.data.operations import advice, former_owners
from swarm_agent.shared.durations import duration_text
from swarm_agent.status.findings import CODES, Finding, finding

_WAITS = "an automatic failover would wait, because"
_DIRECTORY_REMEDY = (
    "turn the host path into a named volume, or mount it with :ro. If the service can start without its "
    "files, list it as false under x-swarm-standbys, or in the label swarm-agent.no-standby"
)


class ReplicationGap(NamedTuple):
    """What a volume's replication lacks."""

    text: str
    is_first: bool = False  # a standby awaits its first snapshot
    remedy: str = ""  # if the pools are not the cause
    is_current: bool = False  # the standbys have all that they can have


def list_written(view: View, service: Service) -> list[ManagedVolume]:
    if not len(view.volumes) or not uses_volumes(service, service.spec.task_template):
        return []
    names = dict.fromkeys(name for user in data_map.list_slots(view, service) for name in user.written)
    return list(filter(None, map(view.volumes.get, names)))


def list_reported(view: View, service: Service) -> list[ManagedVolume]:
    """The volumes whose findings name this service, of several that write to them."""
    return [one for one in list_written(view, service) if managed.is_first_writer(view, service, one.id)]


def find_problems(view: View, service: Service, now: int) -> Iterator[Finding]:
    for volume in list_reported(view, service):
        for code, text in (*_check_target(view, service, volume), *_list_problems(view, volume, now)):
            found = finding(
                code,
                volume.hostname,
                f"volume {volume.id}",
                text,
                severity=INFO if _is_first_replication(view, volume, code, now) else None,
                hosts=_list_hosts(view, volume, code),
                service=service.spec.name or "",
                name=volume.id,
            )
            if code == "VOLUME_UNAVAILABLE" and rehearsal.is_production_node(view, volume.owner):
                found = replace(found, do="run one of the commands in this finding")
            elif code == "VOLUME_UNAVAILABLE" and (due := advice.describe_due_failover(view, volume, now)):
                found = replace(found, do=f"wait: {due}")
            elif code == "VOLUME_UNAVAILABLE" and (
                not volume.lost_at or volume.broken_at or owners.is_rewound(view, volume)
            ):
                other = ", or run one of the commands in this finding" if "swarmctl" in text else ""
                found = replace(found, do=f"repair {volume.hostname}{other}")
                if text == advice.describe_failed_start(view, volume):
                    remedy = _format_provision(view, volume, other)
                    found = replace(found, means="its task cannot start beside its data", do=remedy)
            elif code == "VOLUME_COPY_DIVERGED":
                found = replace(found, do=_format_diverged(view, volume))
            elif code == "VOLUME_REPLICATION_DEGRADED":
                remedies = (gap.remedy or found.do for gap in _list_own_gaps(view, volume, now))
                found = replace(found, do="; ".join(dict.fromkeys(remedies)))
            yield found


def _format_provision(view: View, volume: ManagedVolume, other: str) -> str:
    """Return what to do about a task that cannot start beside its data."""
    remedy = f"provide what is missing on {volume.hostname}"
    if former_owners.find_unsent(view, volume):
        return (
            f"follow the first remedy in this finding. If you {remedy}, the task starts without those writes"
        )
    return remedy + other


def describe_due_failovers(view: View, node_id: str, now: int) -> str:
    """Return which volumes of a lost node fail over automatically, and when; "" if none does."""
    names: dict[str, list[str]] = {}
    for volume in sorted(managed.list_owned_by(view, [node_id]), key=lambda one: one.id):
        if due := advice.describe_due_failover(view, volume, now):
            names.setdefault(due, []).append(volume.id)
    return "; ".join(f"for {join_names(ids)}, {due}" for due, ids in names.items())


def _is_first_replication(view: View, volume: ManagedVolume, code: str, now: int) -> bool:
    """Whether new standbys are all that is missing, which is part of an ordinary deployment."""
    if code != "VOLUME_REPLICATION_DEGRADED":
        return False
    return all(gap.is_first for gap in _list_own_gaps(view, volume, now))


def _list_own_gaps(view: View, volume: ManagedVolume, now: int) -> list[ReplicationGap]:
    policy = data_map.find_policy(view, volume.id) or VolumePolicy()
    return list_group_gaps(view, _list_members(view, volume, policy), policy, now)


def _list_members(view: View, volume: ManagedVolume, policy: VolumePolicy) -> list[ManagedVolume]:
    """The volumes that share one finding about their replication, which belongs to the first."""
    if not policy.group:
        return [volume]
    unit = managed.list_unit(view, volume)
    return [one for one in unit if one.id == volume.id or not (one.lost_at or lookups.is_waiting(one))]


def _describe_replication(view: View, volume: ManagedVolume, policy: VolumePolicy, now: int) -> str:
    members = _list_members(view, volume, policy)
    gaps = list_group_gaps(view, members, policy, now) if members[0].id == volume.id else []
    if not gaps:
        return ""
    names = join_names([f'"{one.id}"' for one in members])
    subject = f"the group of volumes {names}" if members[1:] else f"volume {names}"
    return f"{subject} is not fully replicated: {'; '.join(gap.text for gap in gaps)}"


def list_group_gaps(
    view: View, members: Sequence[ManagedVolume], policy: VolumePolicy, now: int
) -> list[ReplicationGap]:
    """Return what keeps volumes that are replicated together from a failover, each cause once."""
    gaps = [gap for volume in members for gap in _list_replication_gaps(view, volume, policy, now)]
    if unleased := next(filter(None, (leasing.describe_unleased(view, volume) for volume in members)), ""):
        gaps.append(ReplicationGap(f"it cannot fail over by itself, as {unleased}"))
    if members and policy.failover == "auto" and (left := readiness.describe_directory(view, members[0])):
        gaps.append(ReplicationGap(f"{_WAITS} {left}", remedy=_DIRECTORY_REMEDY, is_current=True))
    managers = standby_needs.count_managers(view.nodes.all())
    if policy.group and policy.failover == "auto" and managers < standby_needs.MANAGERS:
        text = f"a failover needs {standby_needs.MANAGERS} managers, and the swarm has {managers}"
        gaps.append(
            ReplicationGap(
                text,
                remedy="add hosts to the inventory's group managers, and run the playbook swarm.cluster.site",
            )
        )
    return list(dict.fromkeys(gaps))


def _list_hosts(view: View, volume: ManagedVolume, code: str) -> list[str]:
    """Lost standbys explain a degraded replication; everything else happens on the owner."""
    lost = [s.node_id for s in volume.standbys if lost_node(view.nodes.get(s.node_id))]
    if code == "VOLUME_REPLICATION_DEGRADED" and lost:
        return [managed.get_hostname(view, node_id) for node_id in lost]
    return [volume.hostname]


def find_state_problems(view: View) -> Iterator[Finding]:
    policy = state_backups.resolve_policy(view)
    if rehearsal.is_active(view):
        yield finding("REHEARSAL", "", "swarm", rehearsal.describe(view))
    if policy is None or rehearsal.is_active(view):
        return
    status = state_backups.load_status(view, policy)
    health, text = status.health, ""
    if status.error:
        text = f"the last backup of the swarm's state failed: {status.error}"
    elif health.error and (policy.verify or health.damage):
        verb = "repaired" if health.damage else "verified"
        text = f"the backups of the swarm's state could not be {verb}: {health.error}"
    if text:
        yield finding("STATE_BACKUP_FAILED", "", "state backup", text)
    if health.damage:
        text = f"the backups of the swarm's state have damage: {health.damage}"
        yield finding("STATE_BACKUP_DAMAGED", "", "state backup", text)
    if other := status.other_writer:
        text = f"another swarm has stored its state in the target, as backup {backup_choice.describe(other)}"
        yield finding("BACKUP_SECOND_WRITER", "", "state backup", text)


def list_notes(view: View, service: Service, now: int) -> list[str]:
    """For ``why``: operations in progress, and problems."""
    notes = []
    for volume in list_written(view, service):
        if operation := volume.operation:
            host = managed.get_hostname(view, operation.target)
            note = f'volume "{volume.id}": {operation.kind} ({host}) is at step {operation.steps[0]}'
            if operation.holds and not operations.is_irrevocable(volume, operation):
                note += f"; to start the task now, run swarmctl volume cancel {volume.id}"
            notes.append(note)
        # a pending task has the same text as its reason
        notes += [text for code, text in _list_problems(view, volume, now) if code != "VOLUME_UNAVAILABLE"]
    return notes


def _list_problems(view: View, volume: ManagedVolume, now: int) -> Iterator[tuple[str, str]]:
    policy = data_map.find_policy(view, volume.id) or VolumePolicy()
    name, move = f'volume "{volume.id}"', volume.results.get("move")
    if lookups.is_waiting(volume) or data_map.is_unplaced(view, volume):
        return  # it has no data yet
    yield from () if rehearsal.is_active(view) else _list_backup_problems(view, volume, now)
    if text := _find_stuck_installation(view, volume, now):
        yield "VOLUME_OPERATION_STUCK", text
    if diverged := list_diverged(view, volume):
        yield "VOLUME_COPY_DIVERGED", _describe_diverged(view, volume, diverged)
    if volume.lost_at:
        if data_map.is_pinned(view, volume):
            yield (
                "VOLUME_UNAVAILABLE",
                f"{managed.format_location(view, volume)}: {advice.format_recovery(view, volume)}",
            )
        return
    yield from _check_owner(view, volume, now)
    if (
        policy.on_drain == "move"
        and managed.is_evacuating(view.nodes.get(volume.owner))
        and move
        and move.error
    ):
        yield "VOLUME_DRAIN_BLOCKED", f"{name} cannot leave drained node {volume.hostname}: {move.error}"
    if policy.standbys and (text := _describe_replication(view, volume, policy, now)):
        yield "VOLUME_REPLICATION_DEGRADED", text
    if data_map.is_pinned(view, volume) and (tasks := managed.list_misplaced(view, volume)):
        where = ", ".join(
            f"{t.service_name}.{t.slot} on {managed.get_hostname(view, t.node_id)}" for t in tasks[:10]
        )
        yield "VOLUME_READER_MISPLACED", f"{name} is on {volume.hostname}, but {where} reads another copy"


def _check_owner(view: View, volume: ManagedVolume, now: int) -> Iterator[tuple[str, str]]:
    if is_broken(view, volume):
        text = (
            f'volume "{volume.id}" is unusable on {volume.hostname} ({owners.describe_fault(view, volume)})'
        )
        has_standby = managed.list_promotable(view, volume)
        remedy = advice.format_recovery(view, volume, now) if has_standby else "no standby can take over"
        yield "VOLUME_UNAVAILABLE", f"{text}: {remedy}"
    elif text := advice.describe_failed_start(view, volume):
        yield "VOLUME_UNAVAILABLE", text


def is_broken(view: View, volume: ManagedVolume) -> bool:
    """Return whether the owner is broken, and a writer of the volume does not serve."""
    return bool(volume.broken_at and owners.describe_fault(view, volume) and _list_failing(view, volume))


def _list_failing(view: View, volume: ManagedVolume) -> list[str]:
    """Return the writing services that have a slot whose task is not running, or has just been restarted."""
    return [
        user.service.spec.name or ""
        for user in data_map.list_writers(view, volume.id)
        if (tasks := list(filter(live, data_map.list_slot_tasks(view, [user]))))
        and all(not t.ready or (t.failures and t.created_at >= volume.broken_at) for t in tasks)
    ]


def find_pool_problems(view: View, node: Node) -> Iterator[Finding]:
    """Report a reachable node's unusable pool, with the services that fail on it."""
    if (pool := node.description.pool) is None or not pool.fault:
        return
    owned = [volume for volume in managed.list_owned_by(view, [node.id]) if volume.replicated]
    text = f"its volume pool is {pool.fault}"
    if names := sorted({name for volume in owned for name in _list_failing(view, volume)}):
        text += f", so the tasks of {join_names(names)} crash or cannot start"
    severity: Severity | None = None if owned or pool.fault == FULL else WARNING
    yield finding("VOLUME_POOL_UNUSABLE", node.description.hostname, "volume pool", text, severity=severity)


def list_diverged(view: View, volume: ManagedVolume) -> list[KeptCopy]:
    diverged = [
        c for c in volume.copies if c.reason == "diverged" and has_copy(view.nodes.get(c.node_id), c.name)
    ]
    # a restore marks older copies too, but the promoted snapshot had their writes
    failover = volume.results.get("failover")
    given_up = [c for c in diverged if failover and c.at >= (volume.diverged_since or failover.snapshot)]
    restored_at = max((end for _, end in volume.gaps), default=0)  # then the user has chosen the data
    ahead = [copy for copy in volume.copies if copy.is_ahead and copy.at > restored_at]
    return [copy for copy in given_up + ahead if not other_copies.is_absent(view, volume.id, copy)]


def _describe_diverged(view: View, volume: ManagedVolume, copies: Sequence[KeptCopy]) -> str:
    where = ", ".join(f"{_name_copy(c)} on {managed.get_hostname(view, c.node_id)}" for c in copies)
    if past := failovers.find_past(view, volume):
        origin = ", also from before it" if any(map(past.is_after, copies)) else ""
        return f'volume "{volume.id}" {past.describe()}. A kept copy may have further writes{origin}: {where}'
    if any(copy.is_ahead for copy in copies):
        return f'a standby has a newer snapshot of volume "{volume.id}" than the managers know of: {where}'
    return f'a kept copy may have writes that volume "{volume.id}" lacks: {where}'


def _format_diverged(view: View, volume: ManagedVolume) -> str:
    """Return the advice for the newest diverged copy. It is the same for all volumes of the group."""
    if volume.lost_at or volume.broken_at or _awaits_return(view, volume):
        return "keep the copy, and first bring the volume back: see swarmctl doctor"
    copy = max(list_diverged(view, volume), key=lambda one: one.at)
    if lost_node(view.nodes.get(copy.node_id)):
        return f"nothing until {managed.get_hostname(view, copy.node_id)} returns with the copy"
    prune = failovers.format_prune(view, volume.id, copy.node_id)
    unreported = [
        _name_copy(other)
        for member in failovers.list_records(view, volume.id)
        for other in member.copies
        if other.node_id == copy.node_id
        and other.reason == "diverged"
        and other not in list_diverged(view, member)
    ]
    also = f" together with those in {', '.join(unreported)}" if unreported else ""
    return f"{CODES['VOLUME_COPY_DIVERGED'].do}; to give them up{also}, run {prune} --force"


def _name_copy(copy: KeptCopy) -> str:
    return copy.name or f"snapshot {copy.id}"


def _awaits_return(view: View, volume: ManagedVolume) -> bool:
    """Return whether a task of the group cannot start, so that the data may yet return to a kept copy."""
    return any(advice.describe_failed_start(view, one) for one in failovers.list_records(view, volume.id))


def _find_stuck_installation(view: View, volume: ManagedVolume, now: int) -> str:
    operation = volume.operation
    if operation is None or operation.done or not operations.is_irrevocable(volume, operation):
        return ""
    if not operation.error and now < operation.deadline:
        return ""
    host = managed.get_hostname(view, operation.target)
    cause = operation.error or "the agent's log there has the cause"
    return f'node {host} has not installed the new data of volume "{volume.id}" ({operation.kind}): {cause}'


def _check_target(view: View, service: Service, volume: ManagedVolume) -> Iterator[tuple[str, str]]:
    """A target can be removed at the same moment as a service that uses it is created."""
    try:
        backups.build_policy(view, service)
    except InvalidSpec as error:
        yield "VOLUME_BACKUP_FAILED", f'volume "{volume.id}" is not backed up: {error}'


def _check_load(
    volume: ManagedVolume, failed: DumpLoad | None, last: DumpLoad | None
) -> Iterator[tuple[str, str]]:
    def explain(load: DumpLoad) -> str:
        # The output can quote rows, and notifications carry a finding out of the swarm.
        cause, has_output, _ = load.detail.partition("; output:")
        return cause + (f" (swarmctl volume inspect {volume.id} shows its output)" if has_output else "")

    if failed is not None:
        text = f'backup {failed.backup_id} of volume "{volume.id}" does not load: {explain(failed)}'
        if last is not None and last.state == "skipped":
            text += f"; the last load was skipped: {explain(last)}"
        yield "VOLUME_BACKUP_UNLOADABLE", text


def _check_size(volume: ManagedVolume) -> Iterator[tuple[str, str]]:
    if volume.own_backup and volume.own_backup.shrunk_from:
        sizes = backup_choice.describe_shrinking(volume.own_backup)
        yield "VOLUME_BACKUP_SHRUNK", f'the last backup of volume "{volume.id}" may be incomplete: {sizes}'
    copy = volume.own_backup.instant if volume.own_backup else None
    if copy and copy.is_skipped:
        text = f'the last backup of volume "{volume.id}" read its files while in use: {copy.reason}'
        yield "VOLUME_BACKUP_OVER_LIMIT", text
    elif copy and (near := describe_approach(copy)):
        yield "VOLUME_BACKUP_NEAR_LIMIT", f'the last backup of volume "{volume.id}" {near}'


def _list_backup_problems(view: View, volume: ManagedVolume, now: int) -> Iterator[tuple[str, str]]:
    backup = managed.find_backup(view, volume.id)
    if backup is None:
        return
    yield from _check_size(volume)
    if error := backups.get_error(volume):
        yield "VOLUME_BACKUP_FAILED", f'the last backup of volume "{volume.id}" failed: {error}'
    health = verification.get_health(volume, backup)
    yield from _check_load(volume, backup_health.get_failed_load(health, backup), health.load)
    if health.damage:
        yield "VOLUME_BACKUP_DAMAGED", f'the backups of volume "{volume.id}" have damage: {health.damage}'
    elif health.error and backup.verify:
        yield (
            "VOLUME_BACKUP_UNVERIFIED",
            f'the newest backup of volume "{volume.id}" was not verified: {health.error}',
        )
    if (
        (rekey := volume.results.get("rekey"))
        and rekey.error
        and backups.find_rekey_time(view, volume, backup)
    ):
        yield (
            "VOLUME_BACKUP_OLD_PASSWORD",
            f'the keys of the repository of volume "{volume.id}" were not updated: {rekey.error}',
        )
    known = volume.repository
    if known and known.other_writer and known.location == backup.repository:
        other = backup_choice.describe(known.other_writer)
        yield "BACKUP_SECOND_WRITER", f'another swarm has stored volume "{volume.id}", as backup {other}'
    if first_backups.is_missing(volume, backup):
        what = "of its present data" if volume.has_only_former_backups else "in its repository"
        yield "VOLUME_BACKUP_MISSING", f'volume "{volume.id}" has no backup {what} yet'
    is_suspended = backup_schedule.is_suspended(view, volume.id, backup, now)
    if not is_suspended and backup_schedule.is_overdue(volume, backup, now):
        last = volume.own_backup
        state = (
            f"the latest is {duration_text((now - last.at) // MINUTE * MINUTE)} old"
            if last
            else "it has none"
        )
        yield "VOLUME_BACKUP_OVERDUE", f'a backup of volume "{volume.id}" is overdue: {state}'


def _describe_absence(node: Node | None, policy: VolumePolicy) -> str:
    if node is None or lost_node(node):
        return "down"
    is_inactive = policy.group and node.spec.availability != "active"
    return f"{state_of(node)}, so it cannot take over" if is_inactive else ""


def _list_replication_gaps(
    view: View, volume: ManagedVolume, policy: VolumePolicy, now: int
) -> Iterator[ReplicationGap]:
    if not volume.replicated:
        if (adoption := volume.results.get("adopt")) and adoption.error:
            yield ReplicationGap(adoption.error)
        return
    if len(volume.standbys) < policy.standbys:
        count = f"{len(volume.standbys)} of {policy.standbys}"
        yield ReplicationGap(f"it has {count} standbys, as no other suitable node has a btrfs pool")
    limit = min(2 * policy.interval + MINUTE, policy.max_loss or now)
    for standby in volume.standbys:
        host = managed.get_hostname(view, standby.node_id)
        if state := _describe_absence(view.nodes.get(standby.node_id), policy):
            yield ReplicationGap(f"standby {host} is {state}")
        elif standby.error:
            yield ReplicationGap(standby.error)
        elif standby.epoch != volume.epoch or standby not in managed.list_current_standbys(view, volume):
            yield ReplicationGap(f"standby {host} has no complete snapshot yet", is_first=True)
        elif now - standby.snapshot > limit:
            yield ReplicationGap(
                f"standby {host} is {duration_text((now - standby.snapshot) // SECOND * SECOND)} behind"
            )
        elif lack := readiness.describe_lack(view, volume, standby):
            waits = policy.failover == "auto" and _lack_all(view, volume)
            text = f"{_WAITS} {lack}" if waits else f"after a failover, {lack}"
            yield ReplicationGap(text, remedy=f"provide what is missing on {host}")


def _lack_all(view: View, volume: ManagedVolume) -> bool:
    return all(readiness.describe_lack(view, volume, one) for one in managed.list_promotable(view, volume))
