"""Resolves a service's backup labels, and keeps the state of a volume's backups. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from swarm_agent.control.names import meant
from swarm_agent.objects import features
from swarm_agent.objects.options import options
from swarm_agent.objects.records import Service
from swarm_agent.objects.specs import Mount
from swarm_agent.objects.timetable import Timetable
from swarm_agent.objects.volume_options import PREFIX, BackupPolicy
from swarm_agent.objects.volume_records import BackupRepository, ManagedVolume, VolumeOperation
from swarm_agent.objects.volume_steps import VolumeReport, VolumeStep
from swarm_agent.store import View


def resolve_policy(view: View, service: Service) -> BackupPolicy | None:
    """With the full names of its secrets. One of the service's own stack takes precedence."""
    policy = options(service.spec.labels).volume if f"{PREFIX}backup.secret" in service.spec.labels else None
    if policy is None or policy.backup is None:
        return None

    def resolve(name: str) -> str:
        found = (secret for full in meant(service, name) for secret in view.secrets.by("name", full.lower()))
        return next((secret.spec.name or name for secret in found), name)

    backup = policy.backup
    return replace(backup, secret=resolve(backup.secret), env_secret=resolve(backup.env_secret))


def list_secrets(view: View, service: Service) -> list[str]:
    backup = resolve_policy(view, service)
    return list(filter(None, (backup.secret, backup.env_secret))) if backup else []


def is_selected(service: Service, selection: tuple[str, ...], name: str, mount: Mount) -> bool:
    return not selection or any(full in (name, mount.source) for n in selection for full in meant(service, n))


def find_problem(view: View, service: Service, backup: BackupPolicy, written: Mapping[str, Mount]) -> str:
    """Why the labels could never produce a backup; "" if they can."""
    for secret in list_secrets(view, service):
        if not any(view.secrets.by("name", secret.lower())):
            return f"secret not found: {secret}"
    for wanted in backup.volumes:
        if not any(is_selected(service, (wanted,), *item) for item in written.items()):
            return f"backup.volumes names {wanted}, but the service writes to {', '.join(written)}"
    if backup.command and sum(is_selected(service, backup.volumes, *item) for item in written.items()) > 1:
        return f"a dump belongs to one volume: set backup.volumes to one of {', '.join(written)}"
    return ""


def _has_level_6(view: View) -> bool:
    return view.cluster is not None and view.cluster.feature_level >= features.LEVEL_6


def assign_history(view: View, volume: ManagedVolume, operation_id: str) -> ManagedVolume:
    """Begin a history with the first backup of a volume's present data."""
    return replace(volume, history=volume.history or operation_id[:8]) if _has_level_6(view) else volume


def complete_step(
    view: View, volume: ManagedVolume, operation: VolumeOperation, step: VolumeStep
) -> VolumeStep:
    """Add what protects the repository's earlier backups."""
    node, backup = view.nodes.get(volume.owner), step.backup
    if operation.kind != "backup" or backup is None or not _has_level_6(view):
        return step
    if node is None or node.feature_level < features.LEVEL_6 or not volume.history:
        step = replace(step, backup=replace(backup, keep=()))  # retention would apply to all histories
    known = volume.repository
    # An earlier release did not record the location.
    exists = known.location == backup.repository if known else volume.last_backup is not None
    return replace(
        step,
        history=volume.history,
        repository_exists=exists and not operation.forced,
        started_at=operation.started_at,
    )


def apply_report(
    view: View, volume: ManagedVolume, operation: VolumeOperation, report: VolumeReport
) -> ManagedVolume:
    """Record what a successful step has stored."""
    if operation.backup is None or operation.steps[0] != "backup" or not report.backups:
        return volume
    volume = replace(volume, last_backup=replace(report.backups[0], at=operation.started_at))
    if _has_level_6(view):
        volume = replace(volume, repository=BackupRepository(location=operation.backup.repository))
    return volume


def get_error(volume: ManagedVolume) -> str:
    """The error of the last attempt."""
    result = volume.results.get("backup")
    return result.error if result else ""


def is_overdue(volume: ManagedVolume, backup: BackupPolicy, now: int) -> bool:
    """Whether a scheduled backup has not succeeded within its timeout."""
    if not backup.schedule:
        return False
    since = volume.last_backup.at if volume.last_backup else volume.created_at
    if not get_error(volume):
        since = max(since, volume.backup_due)  # the schedule may be newer than the last backup
    return now > Timetable.parse(backup.schedule, backup.timezone).after(since) + backup.timeout
