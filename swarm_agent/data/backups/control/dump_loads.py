"""Decides when a verification also loads a database's dump, and records the result. Pure.

1. Loads are automatic with a backup target, named or default, unless its label ``backup.load`` decides.
2. Every scheduled verification then loads the dump. Only the node knows whether a backup has one.
3. If a dump is expected, a verification also starts after the first backup, and after a change of the image.
4. A failed load of the newest backup suspends retention, and is repeated with a later backup.
5. A load that succeeds, or that finds no dump, ends that. A skipped one changes nothing.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.update import going
from swarm_agent.core.objects.labels.volume_options import TARGET_LABEL, BackupPolicy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import BackupHealth, DumpLoad, ManagedVolume
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import find_policy
from swarm_agent.data.backups.control import backups
from swarm_agent.data.map import managed
from swarm_agent.data.map.groups import VolumeUser

DELAY = MINUTE  # after a deployment, whose tasks need the node first
RETRY = 6 * HOUR  # a load downloads the whole backup
RESTRICTED_TIMEOUT = 6 * HOUR  # the node's other verifications wait for a load
RESULTS = ("loaded", "failed", "skipped", "no-dump")


def may_run(view: View, volume: ManagedVolume, node: Node) -> bool:
    """Whether a load may run the service's image on a node."""
    found = managed.find_backup_writer(view, volume.id)
    if found is None or node.id == volume.owner:
        return True
    return node_matches(defaults.constraints(found[0].service.spec.task_template), node)


def limit_time(view: View, step: VolumeStep) -> VolumeStep:
    """Shorten the timeout of a restricted stack's load."""
    found = managed.find_backup_writer(view, step.volume)
    if found is None or step.backup is None or find_policy(view, found[0].service.spec.labels) is None:
        return step
    return replace(step, backup=replace(step.backup, timeout=min(step.backup.timeout, RESTRICTED_TIMEOUT)))


def _get_image(user: VolumeUser) -> str:
    return defaults.container(user.service.spec.task_template).image or ""


def _find_automatic(view: View, volume: ManagedVolume) -> tuple[VolumeUser, BackupPolicy] | None:
    """Return the volume's writer and its settings if loads are automatic."""
    found = managed.find_backup_writer(view, volume.id)
    if found is None:
        return None
    user, policy = found
    labels = user.service.spec.labels
    has_target = TARGET_LABEL in labels or not backups.names_storage(labels)
    is_on = has_target if policy.load is None else policy.load
    return found if is_on and policy.verify else None


def _expects_dump(name: str, user: VolumeUser, policy: BackupPolicy, health: BackupHealth) -> bool:
    if health.failed_load or (
        health.load and health.load.state != "no-dump" and policy.consistency == "auto"
    ):
        return True
    return backups.choose_method(user.service, user.mounts[name], policy).kind == "recipe"


def plan_requested(view: View, volume: ManagedVolume) -> DumpLoad:
    found = managed.find_backup_writer(view, volume.id)
    return DumpLoad(state="expected", image=_get_image(found[0]) if found else "")


def plan_automatic(view: View, volume: ManagedVolume, health: BackupHealth) -> DumpLoad | None:
    """Return the load of a verification that begins by itself."""
    if (found := _find_automatic(view, volume)) is None:
        return None
    user, policy = found
    if _expects_dump(volume.id, user, policy, health):
        return DumpLoad(state="expected", image=_get_image(user))
    return DumpLoad(state="possible", image=_get_image(user)) if policy.consistency == "auto" else None


def find_due_time(view: View, volume: ManagedVolume, health: BackupHealth, now: int) -> int:
    """Return when a verification is due for the sake of its load; 0: only by its schedule."""
    found, backup, last = _find_automatic(view, volume), volume.own_backup, health.load
    if found is None or backup is None or health.damage:
        return 0
    user, policy = found
    if not _expects_dump(volume.id, user, policy, health):  # no load would be recorded, so it would stay due
        return 0
    if last is not None and last.image == _get_image(user):
        if health.failed_load and backup.at > last.at:
            return last.at + RETRY
        # Requested verifications without a load could postpone the scheduled ones endlessly.
        return 0 if last.state == "no-dump" else last.at + policy.verify
    return (now if going(user.service) else user.service.updated_at) + DELAY


def conclude(planned: DumpLoad, reported: DumpLoad | None, reason: str, now: int) -> DumpLoad | None:
    """Return the result of a verification's load. ``reason``: why the node may have reported none."""
    if reported is not None and reported.state in RESULTS:
        return replace(reported, image=planned.image, at=now)
    if planned.state != "expected":
        return None
    return replace(planned, state="skipped", detail=reason, at=now)


def record(health: BackupHealth, load: DumpLoad) -> BackupHealth:
    """Record a load of the newest backup."""
    failed = {"failed": load, "skipped": health.failed_load}.get(load.state)
    return replace(health, load=load, failed_load=failed)
