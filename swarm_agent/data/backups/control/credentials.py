"""Reads and checks the secrets that open a repository. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.volume_options import PREFIX, BackupPolicy
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import View, rehearsal
from swarm_agent.data.backups.control import state_backups
from swarm_agent.data.map import managed


def read_secret(view: View, name: str) -> bytes | None:
    secret = next(view.secrets.by("name", name.lower()), None)
    content = secret and view.contents.get(f"{secret.id}.{secret.number}")
    return content.data if content else None


def check_secrets(view: View, backup: BackupPolicy) -> None:
    state_backups.check_secret_names(view, (backup.secret, backup.env_secret))
    for name in filter(None, (backup.secret, backup.env_secret)):
        if read_secret(view, name) is None:
            raise FailedPrecondition(f"secret {name} not found: see docker secret ls for its full name")


def require_backup(view: View, volume: ManagedVolume) -> BackupPolicy:
    """Return the settings of a volume's backups. Raises FailedPrecondition if they cannot be used."""
    rehearsal.refuse(view, "make, verify or change backups")
    backup = managed.find_backup(view, volume.id)
    if backup is None:
        if obstacle := managed.find_default_obstacle(view, volume.id):
            raise FailedPrecondition(f"volume {volume.id} has no backups, because {obstacle}")
        raise FailedPrecondition(
            f"no service configures backups of volume {volume.id}: set the labels {PREFIX}backup.*"
        )
    check_secrets(view, backup)
    return backup
