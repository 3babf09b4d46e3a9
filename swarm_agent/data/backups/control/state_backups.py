"""Decides when and where the swarm's own state is backed up, and keeps that password from workers. Pure.

A backup is due at the earliest of these times:

1. At once for a new location, new credentials or a request, and after a repair.
2. At the target's scheduled time.
3. At the time of a retry, if the last attempt stored nothing, or lacks an image or the newest key.
4. ``CHANGE_DELAY`` after a change, but ``CHANGE_INTERVAL`` after the last attempt at the earliest.

The target's ``keep`` applies only to scheduled backups. The others have their own history and retention.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from swarm_agent.core.control.changes import SecretRemoval
from swarm_agent.core.control.references import references
from swarm_agent.core.objects.backup_choice import UNSCHEDULED
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.volume_options import (
    DEFAULT,
    PREFIX,
    STATE_REPOSITORY,
    STATE_SECRET,
    BackupPolicy,
    list_targets,
)
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.spec.specs import ClusterSpec
from swarm_agent.core.objects.stored.records import Secret, Service
from swarm_agent.core.objects.stored.volume_records import StateBackup, VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups, state_health
from swarm_agent.data.backups.control import health as backup_health
from swarm_agent.data.backups.control import retention as backup_retention
from swarm_agent.data.backups.control import schedule as backup_schedule
from swarm_agent.data.backups.control.schedule import FailedBackup
from swarm_agent.data.map import managed

CHANGE_DELAY = MINUTE  # combines a burst of changes
CHANGE_INTERVAL = 3 * MINUTE
MAX_LAG = 5 * MINUTE
LISTING_INTERVAL = 15 * MINUTE  # between two searches for another writer
UNSCHEDULED_KEEP = (("daily", 7),)  # and, as with every calendar count, all of the last two days
PRUNE_INTERVAL = 24 * HOUR


def _find_target(view: View, swarm_labels: Mapping[str, str] | None = None) -> dict[str, str]:
    if swarm_labels is None and view.cluster is not None:
        swarm_labels = view.cluster.spec.labels
    return next((target for target in list_targets(swarm_labels).values() if STATE_SECRET in target), {})


def resolve_policy(view: View) -> BackupPolicy | None:
    """Return the settings of the target that has a password for the state, with that password."""
    target = _find_target(view)
    if not target:
        return None
    target.pop(DEFAULT, None)
    target |= {"secret": target.pop(STATE_SECRET), "consistency": "stop"}
    policy = options({f"{PREFIX}backup.{key}": value for key, value in target.items()}).volume
    return replace(policy.backup, consistency="") if policy and policy.backup else None  # it stops no task


def load_status(view: View, policy: BackupPolicy) -> StateBackup:
    status = view.cluster.state_backup if view.cluster else None
    return (
        status if status and status.location == policy.repository else StateBackup(location=policy.repository)
    )


def is_requested(status: StateBackup) -> bool:
    return status.requested_index > status.attempted_index


def find_due_time(
    view: View, policy: BackupPolicy, now: int, changed_at: int = 0, failed: FailedBackup | None = None
) -> int:
    """Return when to back up next.

    ``changed_at``: of the first change since the last attempt began. ``failed``: that attempt, if this
    leader made it.
    """
    status = load_status(view, policy)
    secrets = (backups.list_versions(view, name) for name in (policy.secret, policy.env_secret))
    renewed = any(versions and versions[0].created_at > status.attempted_at for versions in secrets)
    if not status.attempted_at or renewed or is_requested(status) or state_health.needs_backup(status):
        return 0
    times = [backup_schedule.find_scheduled_time(policy, status.attempted_at)]
    if status.failures:
        failed = failed or FailedBackup(status.attempted_at, status.attempted_at, status.attempted_at)
        times.append(backup_schedule.compute_retry_time(policy, failed, now))
    if changed_at:
        times.append(max(changed_at + CHANGE_DELAY, status.attempted_at + CHANGE_INTERVAL))
    return min(times)


def build_step(policy: BackupPolicy, status: StateBackup, id_: str, now: int) -> VolumeStep:
    """Return the step without its credentials."""
    step = VolumeStep(
        id=id_,
        action="back-up-state",
        backup=policy,
        backup_of=STATE_REPOSITORY,
        history=status.history,
        repository_exists=status.last_backup is not None,
        started_at=now,
        protected_backups=backup_retention.list_protected(status.health, policy),
    )
    if now < backup_schedule.find_scheduled_time(policy, status.scheduled_at):
        keep = UNSCHEDULED_KEEP if now >= status.pruned_at + PRUNE_INTERVAL else ()
        history = status.history + UNSCHEDULED
        step = replace(step, unscheduled=True, history=history, backup=replace(policy, keep=keep))
    elif now >= status.checked_at + backups.CHECK_INTERVAL and not _is_checked_elsewhere(policy, status):
        step = replace(step, check_number=status.checks + 1)
    return backup_health.complete_step(status.health, step)


def _is_checked_elsewhere(policy: BackupPolicy, status: StateBackup) -> bool:
    """A verification includes the check, and delays no backup. Known damage would fail every check."""
    health = status.health
    return bool(policy.verify or health.damage or health.damaged_backups)


def record_attempt(
    status: StateBackup, step: VolumeStep, report: VolumeReport, index: int, digest: str
) -> StateBackup:
    """A report has a backup and an error if only the check or retention failed. That is not retried.

    ``index`` and ``digest``: of the state when the attempt began.
    """
    started_at = step.started_at
    status = replace(status, attempted_at=started_at, attempted_index=index, error=report.error)
    health = backup_health.record_damage(status.health, step, report, started_at)
    status = replace(status, health=backup_health.record_retention(health, report))
    is_incomplete = report.lacks_key or report.lacks_images
    failures = status.failures + 1 if is_incomplete or not report.backups else 0
    if not report.backups:
        return replace(status, failures=failures)
    status = replace(status, failures=failures, last_backup=replace(report.backups[0], at=started_at))
    status = replace(status, other_writer=report.other_writer)
    if report.check_number:
        status = replace(status, checks=status.checks + 1, checked_at=started_at)
    if step.backup is None:
        return status
    secret = status.secret if report.lacks_key else step.backup.secret
    status = replace(status, stored_index=index, digest=digest, secret=secret)
    if not step.unscheduled:
        return replace(status, scheduled_at=started_at, pruned_at=status.pruned_at or started_at)
    return replace(status, pruned_at=started_at) if step.backup.keep and not report.error else status


def record_other_writer(status: StateBackup, other: VolumeBackup | None, index: int) -> StateBackup:
    """Record the result of a listing, and request a backup if the other writer is new.

    Without that backup, a later restore would take the other swarm for this one's successor.
    """
    known = status.other_writer.history.removesuffix(UNSCHEDULED) if status.other_writer else None
    if other and other.history.removesuffix(UNSCHEDULED) != known:
        status = replace(status, requested_index=max(index, status.requested_index))
    return replace(status, other_writer=other)


def check_key_removal(view: View, policy: BackupPolicy, services: Iterable[Service]) -> None:
    """Raise FailedPrecondition unless a swarm restored from the target would use a volume's newest password.

    ``policy`` and ``services``: the volume's settings and writers.
    """
    own = resolve_policy(view)
    if own is None or view.cluster is None:
        return
    status = load_status(view, own)
    indexes = [view.cluster.spec_version, *(service.spec_version for service in services)]
    indexes += [content.version for content in backups.list_versions(view, policy.secret)]
    if status.stored_index < max(indexes):
        cause = (
            f"its last backup failed ({status.error}). Correct that error, and run"
            if status.failures
            else "run"
        )
        raise FailedPrecondition(
            "the old keys are still needed, because the backup of the swarm's state may lack the newest "
            f"version of secret {policy.secret}: {cause} swarmctl backup first"
        )


def find_secret_user(view: View, name: str) -> str:
    """Return which backups would be unreadable or fail without a secret; "" if none would."""
    policy = resolve_policy(view)
    needed = (policy.secret, policy.env_secret, load_status(view, policy).secret) if policy else ()
    if name.lower() in {one.lower() for one in needed}:
        return "the backups of the swarm's state"
    for target, settings in list_targets(view.cluster.spec.labels if view.cluster else None).items():
        if name.lower() in (settings.get(key, "").strip().lower() for key in ("secret", "env-secret")):
            return f"the backup target {target}"
    for volume in view.volumes.all():
        backup = managed.find_backup(view, volume.id) if volume.backup_secret == name else None
        if backup and backups.has_other_secret(volume, backup):
            return f"the backups of volume {volume.id}, until: swarmctl volume rekey {volume.id}"
    return ""


def check_secret_unused(view: View, removal: SecretRemoval) -> None:
    owner = removal.owner
    if isinstance(owner, Secret) and (user := find_secret_user(view, owner.spec.name or "")):
        raise InvalidSpec(f"secret '{owner.spec.name}' is in use by {user}").with_cause(Cause.IN_USE)


def find_password_problem(view: View, policy: BackupPolicy) -> str:
    """Return why the state must not be stored with this password; "" if it may."""
    for name in filter(None, (policy.secret, policy.env_secret)):
        if not backups.list_versions(view, name):
            return f"secret {name} not found"
    shared = _find_target(view)["secret"].strip()
    password = backups.list_versions(view, policy.secret)[0].data.strip()
    if any(version.data.strip() == password for version in backups.list_versions(view, shared)):
        return (
            f"secret {policy.secret} has the same password as {shared}, which is sent to workers: choose a "
            "different password"
        )
    return ""


def check_secret_names(
    view: View, names: Iterable[str], swarm_labels: Mapping[str, str] | None = None
) -> None:
    """Raise InvalidSpec if one of these secrets, which a worker could receive, protects the state."""
    reserved = _find_target(view, swarm_labels).get(STATE_SECRET, "").strip()
    if reserved and any(name.strip().lower() == reserved.lower() for name in names):
        raise InvalidSpec(
            f"secret {reserved} is the password of the swarm's state: no service or volume may use it"
        )


def check_service(view: View, service: Service, swarm_labels: Mapping[str, str] | None = None) -> None:
    if _find_target(view, swarm_labels):
        mounted = (
            r for r in references(defaults.container(service.spec.task_template)) if r.kind == "secret"
        )
        names = [secret.spec.name or "" for r in mounted if (secret := view.secrets.get(r.owner))]
        check_secret_names(view, names + backups.list_secrets(view, service), swarm_labels)


def check_swarm(view: View, spec: ClusterSpec) -> None:
    check_targets(view, spec.labels or {})


def check_targets(view: View, swarm_labels: Mapping[str, str]) -> None:
    """Raise InvalidSpec unless at most one target takes the state, with a secret of its own."""
    targets = list_targets(swarm_labels)
    names = sorted(name for name, target in targets.items() if STATE_SECRET in target)
    if len(names) > 1:
        raise InvalidSpec(f"only one backup target may have {STATE_SECRET}, not {' and '.join(names)}")
    shared = (target.get(key, "") for target in targets.values() for key in ("secret", "env-secret"))
    check_secret_names(view, shared, swarm_labels)
    for service in view.services.all() if names else ():
        check_service(view, service, swarm_labels)
