"""Refuses service specs that would give a managed volume a second writer, or that its labels cannot serve."""

from __future__ import annotations

from swarm_agent.control.volumes import backups, managed, state_backups
from swarm_agent.objects.errors import InvalidSpec
from swarm_agent.objects.labels.options import options
from swarm_agent.objects.labels.volume_options import PREFIX, VolumePolicy
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.stored.records import Service
from swarm_agent.objects.timetable import Timetable
from swarm_agent.objects.volumes import classify_mount, list_mounts
from swarm_agent.policy.lookup import describe_outsider
from swarm_agent.store import View


def check_service(view: View, service: Service) -> None:
    """Raises InvalidSpec. Two requests can race past this, so the scheduler checks for writers too."""
    state_backups.check_service(view, service)
    policy = options(service.spec.labels).volume
    if policy is None and not list_mounts(service.spec.task_template):
        return
    slots = managed.list_slots(view, service)
    if policy is not None and (problem := _find_problem(view, service, policy, slots[0])):
        raise InvalidSpec(f"labels {PREFIX}*: {problem}", "Labels")
    written = {name for user in slots for name in user.written}
    for other in view.services.all():
        if other.id == service.id or not list_mounts(other.spec.task_template):
            continue
        if policy is None and not any(label.startswith(PREFIX) for label in other.spec.labels):
            continue
        if shared := written & {name for user in managed.list_slots(view, other) for name in user.written}:
            writer = describe_outsider(view, service.spec.labels, other) or other.spec.name
            raise InvalidSpec(
                f"volume {min(shared)} would have two writers, {writer} and {service.spec.name}, "
                f"but the labels {PREFIX}* allow only one: mount it read-only in the other service"
            )


def _find_problem(view: View, service: Service, policy: VolumePolicy, user: managed.VolumeUser) -> str:
    spec = service.spec
    backup = backups.build_policy(view, service)
    if backup is not None and backup.schedule:
        Timetable.parse(backup.schedule, backup.timezone)
    if defaults.mode(spec) != "replicated":
        return f"the service must be replicated, not {defaults.mode(spec)}"
    if not user.written:
        return "the service has no writable mount of a named local volume"
    if any(config and config.order == "start-first" for config in (spec.update_config, spec.rollback_config)):
        return "with the order start-first, a volume would have two writers"
    if policy.standbys and len(user.written) > 1 and not managed.has_level_7(view):
        return (
            f"replicating volumes {' and '.join(user.written)} at the same instant needs feature level 7: "
            "upgrade every manager"
        )
    for name in user.written:
        mount = user.mounts[name]
        if defaults.replicas(spec) > 1 and ".Task.Slot" not in (mount.source or ""):
            return f"volume {name} allows one writer: use one replica, or put {{{{.Task.Slot}}}} in its name"
        if classify_mount(mount).digest:
            return f"volume {name} has driver options, so Docker does not hold its data"
    written = {name: user.mounts[name] for name in user.written}
    return backups.find_problem(view, service, backup, written) if backup else ""
