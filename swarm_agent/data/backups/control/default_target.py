"""Decides which volumes the default backup target covers. Pure.

``managed.find_backup_writer`` applies it, unless a writer's labels name a target or a repository for the
volume. A writer without backup labels then counts as if it named the default, except if:

1. It has opted out, or the volume is a cache, for which its tasks do not wait.
2. The data is a host path, which is backed up only on request.
3. Its stack has a policy that does not list the target, or that restricts it while others write there too.

Unlike labels, the default pins no volume, so it changes no placement. It therefore leaves out a volume whose
writers do not follow one copy. It also stops no task, unless a label sets that consistency.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.objects.labels.backup_scope import is_path_volume
from swarm_agent.core.objects.labels.volume_options import PREFIX, TARGET_LABEL, BackupPolicy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import find_policy
from swarm_agent.data.backups.control import backups
from swarm_agent.data.backups.methods.methods import STOP
from swarm_agent.data.map import sharing
from swarm_agent.data.map.groups import VolumeUser


def may_cover(view: View, service: Service) -> bool:
    """Return whether the default may apply to volumes of this service that are not known yet."""
    is_lasting = slot_volumes.is_tracked(service) and not defaults.is_job(service.spec)
    return bool(backups.find_default(view, service)) and is_lasting and not backups.is_cache(service.spec)


def list_covered(
    view: View, name: str, writers: Sequence[VolumeUser]
) -> Iterator[tuple[VolumeUser, BackupPolicy]]:
    """Yield the writers that count as if they named the default, each with the volume's settings."""
    if is_path_volume(name):
        return
    is_shared = len({user.service.spec.labels.get(STACK_LABEL) for user in writers}) > 1
    for user in writers:
        service, mount = user.service, user.mounts[name]
        if not (target := backups.find_default(view, service)) or backups.has_labels(service.spec.labels):
            continue
        if not slot_volumes.waits_for_data(service, mount):
            continue
        if is_shared and find_policy(view, service.spec.labels):
            continue
        if backup := backups.resolve_volume_policy(view, service, name, mount, target):
            yield user, backup


def find_obstacle(
    view: View, name: str, writers: Sequence[VolumeUser], chosen: tuple[VolumeUser, BackupPolicy]
) -> str:
    """Return why the default cannot back up a volume, with the remedy; "" if it can, or does not apply."""
    user, backup = chosen
    if backups.names_storage(user.service.spec.labels):
        return ""
    if backup.consistency == "stop" and not any(_allows_stop(one, name) for one in writers):
        return f"its backup has to stop {user.service.spec.name}, which the default target never does: {STOP}"
    if sharing.allows_several(writers):
        return ""  # their labels pin the volume
    for service in (one.service for one in writers if not slot_volumes.is_tracked(one.service)):
        why = "is global" if defaults.is_global(service.spec) else "ignores its volumes"
        return f"its writer {service.spec.name} {why}: {format_remedy(view, user.service)}"
    return sharing.find_split(view, name, writers)


def _allows_stop(user: VolumeUser, name: str) -> bool:
    own = backups.find_settings(user.service, name, user.mounts[name]).get("consistency")
    return (own or user.service.spec.labels.get(f"{PREFIX}backup.consistency")) == "stop"


def format_remedy(view: View, service: Service) -> str:
    """Return how to back up a volume that the swarm's default does not cover."""
    if target := backups.find_default(view, service):
        return f"give {service.spec.name} the label {TARGET_LABEL}={target}"
    return f"list it under backup_targets in the stack's policy, or name another in the label {TARGET_LABEL}"
