"""Verifies a volume's backups, and records the damage that steps meet. Pure.

A verification reads only the repository. It is therefore kept apart from the volume's operations: none of
them waits for it, and it continues on its node through a move. ``health`` has the rules for damage,
and ``dump_loads`` those for loading a database's dump.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.stored.volume_records import (
    BackupHealth,
    BackupRepository,
    DumpLoad,
    ManagedVolume,
    VolumeOperation,
)
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups, dump_loads
from swarm_agent.data.backups.control import health as backup_health
from swarm_agent.data.engine.steps import compute_deadline
from swarm_agent.data.map import managed

LATEST = "latest"
CANCELLED = "cancelled"
REPAIR_DELAY = MINUTE  # the operator may want to restore another backup first
REPAIR_RETRY = 10 * MINUTE  # after a failure that came before the repair
REPAIR_INTERVAL = 6 * HOUR  # a repair downloads the whole repository


def get_health(volume: ManagedVolume, policy: BackupPolicy | None) -> BackupHealth:
    """Return what is known about the repository of this policy, which may not be that of the last backup."""
    known = volume.repository
    return known.health if known and policy and known.location == policy.repository else BackupHealth()


def _set_health(volume: ManagedVolume, policy: BackupPolicy, health: BackupHealth) -> ManagedVolume:
    known = volume.repository
    if known is None or known.location != policy.repository:
        known = BackupRepository(location=policy.repository)
    return replace(volume, repository=replace(known, health=health))


def make_step_id(operation: VolumeOperation) -> str:
    return f"{operation.id}-verify"


def begin(view: View, volume: ManagedVolume, operation: VolumeOperation, now: int) -> ManagedVolume:
    """Start a verification, on the owner if that is possible. Raises FailedPrecondition."""
    running, other = volume.verification, volume.operation
    if running is not None and not running.automatic:
        raise FailedPrecondition(
            f"a backup of {volume.id} is being verified: wait, or run swarmctl volume cancel {volume.id}"
        )
    if (
        other is not None
        and other.kind == "backup"
        and ("verify" in other.steps or other.steps == ("forget",))
    ):
        raise FailedPrecondition(f"a backup of volume {volume.id} is changing its repository: wait for it")
    nodes = [
        node
        for node in view.nodes.all()
        if managed.is_ready(node) and "restic" in node.description.volume_tools
    ]
    if not nodes:
        raise FailedPrecondition("no ready node has restic: start the volume's node")
    nodes = [node for node in nodes if not operation.load or dump_loads.may_run(view, volume, node)]
    if not nodes:
        raise FailedPrecondition(
            f"the node of {volume.id} is unavailable, and no other node meets its service's placement "
            "constraints: verify it without --load"
        )
    # as for a listing: the owner already has the credentials
    node = min(nodes, key=lambda n: (n.id != volume.owner, n.role != "manager", n.id))
    operation = replace(operation, kind="verify", target=node.id, steps=("verify",), started_at=now)
    return replace(volume, verification=replace(operation, deadline=compute_deadline(operation, now)))


def build_step(volume: ManagedVolume, operation: VolumeOperation) -> VolumeStep:
    """Return the step without its credentials. Once a week, it also checks a part of the older backups."""
    known = volume.repository or BackupRepository(location="")
    due = operation.backup_id == LATEST and operation.started_at >= known.checked_at + backups.CHECK_INTERVAL
    return VolumeStep(
        id=make_step_id(operation),
        action="verify",
        volume=volume.id,
        operation=operation.kind,
        operation_id=operation.id,
        backup_id=operation.backup_id,
        check_number=known.checks + 1 if due else 0,
    )


def complete_step(volume: ManagedVolume, step: VolumeStep) -> VolumeStep:
    """Add what is known about the repository of ``volume`` to a step that uses it."""
    health = get_health(volume, step.backup)
    step = backup_health.complete_step(health, step)
    if step.action != "forget" or step.backup is None:
        return step
    if health.damage or volume.verification:  # nothing may be pruned
        return replace(step, backup=replace(step.backup, keep=()), after_damage=False, damaged_backups=())
    return replace(step, after_damage=health.repaired_at >= step.started_at > 0)


def record_damage(
    view: View, volume: ManagedVolume, step: VolumeStep, report: VolumeReport, now: int
) -> ManagedVolume:
    """Record the damage that any step has met, if it was reading this volume's repository."""
    policy, known = managed.find_backup(view, volume.id), volume.repository
    locations = {policy and policy.repository, known and known.location} - {None}
    if step.backup is None:
        return volume
    if not report.damage or (locations and step.backup.repository not in locations):
        return volume
    health = backup_health.record_damage(get_health(volume, step.backup), step, report, now)
    return _set_health(volume, step.backup, health)


def apply_report(volume: ManagedVolume, node_id: str, report: VolumeReport, now: int) -> ManagedVolume:
    """End the verification with its result. Any other report is ignored."""
    operation = volume.verification
    if operation is None or (report.id, node_id) != (make_step_id(operation), operation.target):
        return volume
    if report.error or not report.backups:
        error = report.error or "no backup was read"
        return _finish(volume, operation, error, now, is_decided=bool(report.damage))
    known, policy = volume.repository, operation.backup
    if policy is not None and (known is None or known.location == policy.repository):
        health = before = get_health(volume, policy)
        if operation.backup_id == LATEST:  # whatever time a wrong clock gave the previous one
            health = replace(health, verified=None)
        health = backup_health.record_verified(health, report.backups[0], now)
        if report.backups[0].at < volume.replaced_at:  # it shows nothing about the present data
            health = replace(before, damaged_backups=health.damaged_backups)
        volume = _set_health(volume, policy, health)
        volume = backups.record_check(volume, report, operation.started_at)
    read = report.backups[0].id
    return _finish(volume, operation, "", now, is_decided=True, backup_id=read, load=report.load)


def _finish(
    volume: ManagedVolume,
    operation: VolumeOperation,
    error: str,
    now: int,
    *,
    is_decided: bool,
    backup_id: str = "",
    load: DumpLoad | None = None,
) -> ManagedVolume:
    """``is_decided``: it is not repeated before the next interval. ``load``: what the node has reported."""
    known, policy = volume.repository, operation.backup
    is_own = policy and (known.location == policy.repository if known else volume.last_backup)
    is_own = is_own and not volume.has_only_former_backups
    if policy and is_own and operation.backup_id == LATEST:
        health = backup_health.record_attempt(get_health(volume, policy), "" if is_decided else error, now)
        volume = _set_health(volume, policy, health)
    reason = f"the verification did not finish: {error}" if error else "the node has reported no load"
    load = operation.load and dump_loads.conclude(operation.load, load, reason, now)
    load = load and replace(load, backup_id=backup_id)
    is_newest = operation.backup_id == LATEST or (volume.last_backup and volume.last_backup.id == backup_id)
    if load and policy and is_own and is_newest:
        volume = _set_health(volume, policy, dump_loads.record(get_health(volume, policy), load))
    if load and load.state == "failed":
        error = f"backup {backup_id} is intact, but its dump does not load: {load.detail}"
    result = replace(
        operation,
        load=load,
        steps=(),
        error=error,
        finished_at=now,
        backup=None,
        backup_id=backup_id or operation.backup_id,
    )
    return replace(volume, verification=None, results={**volume.results, "verify": result})


def cancel(volume: ManagedVolume, now: int, reason: str = CANCELLED) -> ManagedVolume:
    operation = volume.verification
    return _finish(volume, operation, reason, now, is_decided=True) if operation else volume


def postpone(volume: ManagedVolume, step_id: str, period: int) -> ManagedVolume:
    """Move the deadline of a verification that has made progress during ``period``."""
    operation = volume.verification
    if operation is None or make_step_id(operation) != step_id:
        return volume
    return replace(volume, verification=replace(operation, deadline=operation.deadline + period))


def advance(tx: Transaction, volume: ManagedVolume) -> bool:
    """End a verification that its node will not complete. Returns whether there was one."""
    operation = volume.verification
    if operation is None:
        return False
    is_lost = lost_node(tx.view.nodes.get(operation.target))
    if not is_lost and tx.now < operation.deadline:
        tx.wake(Key(KeyKind.MANAGED_VOLUME, volume.id), operation.deadline)
        return False
    host = managed.get_hostname(tx.view, operation.target)
    error = f"node {host} is unavailable" if is_lost else f"node {host} has made no progress"
    if is_lost and operation.automatic:  # it is still due, and begins again
        tx.put(replace(volume, verification=None))
    else:
        tx.put(_finish(volume, operation, error, tx.now, is_decided=False))
    return True


def start_if_due(tx: Transaction, volume: ManagedVolume, id_: str, is_due: Callable[[int], bool]) -> None:
    """Start the scheduled verification of an idle volume. ``is_due`` sets a timer for a later time."""
    view, known = tx.view, volume.repository
    policy, owner = managed.find_backup(view, volume.id), view.nodes.get(volume.owner)
    if (
        policy is None
        or owner is None
        or volume.verification
        or (known and known.location != policy.repository)
    ):
        return
    if not managed.is_ready(owner) or "restic" not in owner.description.volume_tools:
        return
    health = get_health(volume, policy)
    at = backup_health.find_due_time(health, policy, volume.own_backup, volume.created_at)
    at = min(at, dump_loads.find_due_time(view, volume, health, tx.now) or at)
    if not at or not is_due(at):
        return
    if any(v.verification and v.verification.target == owner.id for v in view.volumes.all()):
        is_due(tx.now + MINUTE)  # one at a time, for the node's network and memory
        return
    operation = VolumeOperation(
        id=id_, kind="verify", target="", automatic=True, backup=policy, backup_id=LATEST
    )
    operation = replace(operation, load=dump_loads.plan_automatic(view, volume, health))
    tx.put(begin(view, volume, operation, tx.now))


def needs_repair(volume: ManagedVolume, policy: BackupPolicy) -> bool:
    return bool(get_health(volume, policy).damage)


def find_repair_time(volume: ManagedVolume, policy: BackupPolicy) -> int:
    """Return when to start a backup because of damage; 0: only the schedule or a request does."""
    if policy.consistency == "stop" or volume.verification or not needs_repair(volume, policy):
        return 0
    health, last = get_health(volume, policy), volume.results.get("backup")
    at = max(
        health.damaged_at + REPAIR_DELAY, health.repaired_at + REPAIR_INTERVAL if health.repaired_at else 0
    )
    if last is not None and last.error:
        return max(at, last.finished_at + (REPAIR_INTERVAL if last.error == CANCELLED else REPAIR_RETRY))
    return at


def is_skipped(volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Whether a backup has this step only because of another volume of its group."""
    if operation.steps[0] == "repair":
        return not get_health(volume, operation.backup).damage
    return operation.steps[0] == "verify" and not operation.backup_id


def apply_backup_report(
    volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport, now: int
) -> tuple[ManagedVolume, VolumeOperation]:
    """Record the result of a backup's step. After damage, the backup counts only once it is verified."""
    policy, step = operation.backup, operation.steps[0]
    if policy is None or operation.kind != "backup":
        return volume, operation
    if report.backups and step == "backup":  # a wrong clock may have dated the data after its backup
        volume = replace(volume, replaced_at=min(volume.replaced_at, operation.started_at))
    health = before = get_health(volume, policy)
    if step == "repair":  # if it has failed, the new backup may still be of use
        health = replace(health, repaired_at=now, error=report.error)
    elif step == "backup" and report.backups and "verify" in operation.steps and health.damage:
        operation = replace(operation, backup_id=report.backups[0].id)
    elif step == "verify" and report.backups:
        volume = replace(volume, last_backup=replace(report.backups[0], at=operation.started_at))
        if health.error or health.repaired_at < operation.started_at:
            cause = health.error or "the damage was found during this backup"
            error = f"the backup was stored and verified, but the repository was not repaired: {cause}"
            operation = replace(operation, error=error)
            health = backup_health.record_verified(health, report.backups[0], now)
        else:
            health = backup_health.record_recovery(health, report, now)
    elif step == "forget":
        health = backup_health.record_retention(health, report)
        health = replace(health, failed_load=backup_health.get_failed_load(health, policy))
    return volume if health == before else _set_health(volume, policy, health), operation
