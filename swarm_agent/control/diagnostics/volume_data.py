"""Findings and warnings about data that a service's volumes lack: earlier backups, and other mounts. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from swarm_agent.control.diagnostics.findings import Finding, finding
from swarm_agent.control.volumes import lookups, managed
from swarm_agent.objects.stored.records import Service
from swarm_agent.objects.stored.volume_records import ManagedVolume
from swarm_agent.objects.volumes import list_mounts
from swarm_agent.store import View


def _list_written(view: View, service: Service) -> list[ManagedVolume]:
    if not len(view.volumes) or not list_mounts(service.spec.task_template):
        return []
    names = dict.fromkeys(name for user in managed.list_slots(view, service) for name in user.written)
    return list(filter(None, map(view.volumes.get, names)))


def find_in_volume(view: View, volume: ManagedVolume, service: str = "") -> Iterator[Finding]:  # noqa: ARG001
    for code, text in lookups.list_problems(volume):
        yield finding(code, volume.hostname, f"volume {volume.id}", text, service=service, name=volume.id)


def find_problems(view: View, service: Service) -> Iterator[Finding]:
    for volume in _list_written(view, service):
        yield from find_in_volume(view, volume, service.spec.name or "")


def describe_decision(view: View, service: Service) -> str:
    """The decision that a task of the service waits for; "" if there is none."""
    waiting = (v for v in _list_written(view, service) if lookups.is_waiting(v) and not v.operation)
    return next(filter(None, map(lookups.describe, waiting)), "")


def list_warnings(view: View, service: Service) -> list[str]:
    return [one.what for one in find_problems(view, service)] + _list_renamed(view, service)


def _list_renamed(view: View, service: Service) -> list[str]:
    """Warn if a backed-up volume is about to be created, while one that the service has used is dropped."""
    used = list(view.volume_claims.by("service", service.spec.name))
    slots = managed.list_slots(view, service) if used else []
    warnings = []
    for user in slots:
        own = {claim.volume for claim in used if claim.slot == user.slot}
        dropped = sorted(own - set(user.mounts))
        for name in user.written if dropped else ():
            volume = view.volumes.get(name)
            if name not in own and not (volume and volume.epoch) and managed.is_backed_up(view, user, name):
                warnings.append(
                    f'volume "{name}" is new, while "{dropped[0]}", which {user.name} has used so far, is no '
                    f"longer mounted or backed up: to continue with that data, restore the former name, or "
                    f"run swarmctl volume restore {name} --backup-of {dropped[0]}"
                )
    return warnings
