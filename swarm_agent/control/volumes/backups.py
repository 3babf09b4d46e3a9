"""Resolves a service's backup labels, and judges whether a volume's backups are on time. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from msgspec.structs import replace

from swarm_agent.control.names import meant
from swarm_agent.objects.options import options
from swarm_agent.objects.records import Service
from swarm_agent.objects.specs import Mount
from swarm_agent.objects.timetable import Timetable
from swarm_agent.objects.volume_options import PREFIX, BackupPolicy
from swarm_agent.objects.volume_records import ManagedVolume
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
