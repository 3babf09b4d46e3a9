"""Findings and warnings about data that a service's volumes lack: earlier backups, and other mounts. Pure."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import PurePosixPath

from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.update import going
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.tasks import live
from swarm_agent.core.objects.findings import INFO
from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import list_mounts
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import outside_data
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.findings import unsaved_data
from swarm_agent.data.findings.managed_volumes import list_reported, list_written
from swarm_agent.data.map import claims, data_map, managed
from swarm_agent.data.operations import admission
from swarm_agent.status.findings import Finding, finding

_NO_VOLUME = "its volume labels have no effect unless its image has a volume, because it mounts no local one"


def find_in_volume(view: View, volume: ManagedVolume, service: str = "") -> Iterator[Finding]:
    for code, text in lookups.list_problems(volume):
        yield finding(code, volume.hostname, f"volume {volume.id}", text, service=service, name=volume.id)
    is_copied = volume.outside and (data_map.is_pinned(view, volume) or managed.find_backup(view, volume.id))
    for place in outside_data.list_places(view, volume) if is_copied else ():
        yield finding(
            "VOLUME_DATA_OUTSIDE",
            volume.hostname,
            f"{place.path} beside volume {volume.id}",
            outside_data.describe(volume, place),
            severity=None if outside_data.is_serious(volume, place) else INFO,
            service=service,
        )


def find_problems(view: View, service: Service) -> Iterator[Finding]:
    for volume in list_reported(view, service):
        yield from find_in_volume(view, volume, service.spec.name or "")


def describe_decision(view: View, service: Service) -> str:
    """The decision that a task of the service waits for; "" if there is none."""
    waiting = (v for v in list_written(view, service) if lookups.is_waiting(v) and not v.operation)
    return next(filter(None, map(lookups.describe, waiting)), "") or _describe_deleted(view, service)


def _describe_deleted(view: View, service: Service) -> str:
    """Return the scheduler's advice if all tasks wait for deleted data.

    An update, and a deployment that rolls back, are left to their deadlines, which may end in a rollback.
    """
    tasks = list(filter(live, view.tasks.by("service", service.id)))
    if going(service) or not (tasks and all(_lacks_data(view, service, task) for task in tasks)):
        return ""
    stack = view.stacks.get(service.spec.labels.get(STACK_LABEL, ""))
    if stack is not None and any(one.state == "running" for one in stack.deployments[-1:]):
        return ""
    return next((one.text for one in tasks[0].reasons if one.code == "volume" and not one.cause), "")


def _lacks_data(view: View, service: Service, task: Task) -> bool:
    """Return whether a task must have a copy that is known to be deleted, and nothing replaces it."""
    own = claims.derive_claims(view, task) if task.reasons and not task.node_id else []
    volumes = list(filter(None, (view.volumes.get(claim.volume) for claim in own)))
    if any(one.operation or one.standbys or not one.epoch for one in volumes):
        return False
    pinned = {one.id for one in volumes if data_map.is_pinned(view, one)}
    deleted = (claim for claim in own if claim.current.deleted)
    return any(claim.volume in pinned or claims.is_awaited(view, service, task, claim) for claim in deleted)


def list_warnings(view: View, service: Service) -> list[str]:
    """For a deployment and ``why``: the findings, and what the spec alone shows."""
    if options_of(service).volume is None:
        return []
    mounted = {str(PurePosixPath(mount.target or "")) for mount in list_mounts(service.spec.task_template)}
    found = []
    for volume in list_written(view, service):
        # the spec may be about to fix what the last task's inspection has shown
        outside = tuple(p for p in volume.outside if p.kind != "anonymous" or p.path not in mounted)
        found += [one.what for one in find_in_volume(view, replace(volume, outside=outside))]
    return [
        *found,
        *([_NO_VOLUME] if admission.lacks_volume(service) else []),
        *_list_anonymous(view, service),
        *unsaved_data.list_warnings(view, service),
        *_list_renamed(view, service),
    ]


def _list_anonymous(view: View, service: Service) -> Iterator[str]:
    """The spec's own anonymous volumes inside a named one, until a task has been inspected."""
    template = complete_spec(service).task_template
    known = {place.path for volume in list_written(view, service) for place in volume.outside}
    for mount in defaults.container(template).mounts or ():
        path = PurePosixPath(mount.target or "")
        if mount.type != "volume" or mount.source or mount.read_only or str(path) in known:
            continue
        for named in list_mounts(template):
            if not named.read_only and path.is_relative_to(named.target or "/"):
                yield (
                    f'{path} is not part of volume "{named.source}": it is an anonymous volume, which '
                    f"copies of the volume lack; mount a named volume at {path} ({outside_data.MANUAL})"
                )


def _list_renamed(view: View, service: Service) -> list[str]:
    """Warn if a backed-up volume is about to be created, while one that the service has used is dropped."""
    used = list(view.volume_claims.by("service", service.spec.name))
    slots = data_map.list_slots(view, service) if used else []
    warnings = []
    for user in slots:
        own = {claim.volume for claim in used if claim.slot == user.slot}
        dropped = sorted(own - set(user.mounts))
        for name in user.written if dropped else ():
            volume = view.volumes.get(name)
            path = view.tables[HostPath].get(managed.find_host_path(view, name))
            exists = (volume and volume.epoch) or (path and path.present)
            if name not in own and not exists and managed.is_backed_up(view, user, name):
                warnings.append(
                    f'volume "{name}" is new, while "{dropped[0]}", which {user.name} has used so far, is no '
                    "longer mounted or backed up. To continue with that data, restore the former name. "
                    "To replace the new volume's data with the last backup of the former one, run "
                    f"swarmctl volume restore {name} --backup-of {dropped[0]}"
                )
    return warnings
