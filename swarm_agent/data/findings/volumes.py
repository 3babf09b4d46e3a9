"""Findings about volumes: unresolved moves, and options that an existing volume ignores. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from msgspec.structs import replace

from swarm_agent.core.control import kept_paths, slot_volumes
from swarm_agent.core.control.changes import AcceptedService
from swarm_agent.core.control.scheduler.start_order import START_FIRST, choose_order
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects import volumes
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.notices import with_code
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backup_first, backups
from swarm_agent.data.findings import volume_data
from swarm_agent.data.map import claims, other_copies
from swarm_agent.data.operations import advice
from swarm_agent.status import labels
from swarm_agent.status.findings import Finding, finding

_NO_WAY_BACK = (
    "no node has the earlier data. If a removed host still has it, join that host again. "
    "To keep this copy, run swarmctl volume accept {quoted}{scope}"
)


def find_moves(view: View, service: Service) -> Iterator[Finding]:
    for claim in sorted(view.volume_claims.by("service", service.spec.name), key=lambda c: (c.slot, c.id)):
        if not claim.previous or not slot_volumes.is_active(view, claim):
            continue
        slot = f"{claim.service}.{claim.slot}"
        nodes = (node for node in other_copies.list_left(view, claim) if node.id != claim.current.node_id)
        left = [node for node in nodes if claims.may_have_data(node, claim)]
        former = map(view.nodes.get, reversed(other_copies.map_former(view.volumes.get(claim.volume))))
        older = [] if left else [node for node in former if node and volumes.has_copy(node, claim.volume)]
        hosts = ", ".join(node.description.hostname for node in older)
        back = [advice.name_node(view, node.id) for node in left or older]
        quoted, scope = shlex.quote(claim.volume), claims.format_scope(view, claim)
        found = finding(
            "VOLUME_MOVED",
            claim.current.hostname,
            f"volume {claim.volume} of {slot}",
            f"{slot}: {claims.format_warning([claim])}"
            + (f"; an older copy is kept on {hosts}" if older else ""),
            degree=len(claim.previous),
            service=claim.service,
            name=claim.volume,
            quoted_node=next(iter(back), "NODE"),
            scope=scope,
        )
        yield found if back else replace(found, do=_NO_WAY_BACK.format(quoted=quoted, scope=scope))


def find_ignored_options(view: View, service: Service) -> Iterator[Finding]:
    template = service.spec.task_template
    if not any(map(_defines_volume, volumes.list_mounts(template))):
        return
    name = service.spec.name or ""
    mounts: dict[str, Mount] = {}
    for slot in {1, *(claim.slot for claim in view.volume_claims.by("service", name))}:
        mounts |= volumes.resolve_mounts(template, slot_volumes.sketch_task(service, slot))
    nodes = [n for n in view.nodes.all() if node_matches(defaults.constraints(template), n)]
    for volume, mount in sorted(mounts.items()):
        allowed = (None, volumes.classify_mount(mount))
        hosts = sorted(
            n.description.hostname for n in nodes if volumes.find_details(n, volume) not in allowed
        )
        if hosts and _defines_volume(mount):
            yield finding(
                "VOLUME_OPTIONS_DIFFER",
                hosts[0] if len(hosts) == 1 else "",
                f"volume {volume}",
                f'volume "{volume}" already exists on {", ".join(hosts)} with a different driver or options, '
                f"so those of service {name} are ignored there",
                degree=len(hosts),
                service=name,
                name=volume,
            )


def _defines_volume(mount: Mount) -> bool:
    """Whether a mount has options to compare. An external volume has none, and templates vary by task."""
    options = mount.volume_options
    if options is None:
        return False
    config = options.driver_config
    if config is None or not (config.name or config.options):
        return STACK_LABEL in (options.labels or {})
    return not any("{{" in value for value in (config.options or {}).values())


def list_change_warnings(view: View, accepted: AcceptedService) -> list[str]:
    """Add the kept volumes that two tasks would write at once, unless the previous spec did so too."""
    service, previous = accepted.service, accepted.service.previous_spec
    known = list_overlaps(kept_paths.record(view, replace(service, spec=previous))) if previous else []
    overlaps = with_code(Cause.SECOND_WRITER, (text for text in list_overlaps(service) if text not in known))
    return with_code(Cause.NO_EFFECT, _list_ignored(view, service)) + _list_of_data(view, service) + overlaps


def list_overlaps(service: Service) -> list[str]:
    """Name the kept volumes that an update gives to two tasks, which Docker Swarm would give one each."""
    if not service.kept_paths or choose_order(service) != START_FIRST:
        return []
    return [
        f"with the order start-first, the old and the new task write to {path} at once: use stop-first, or "
        f"list the path in {PREFIX}ephemeral-volumes"
        for path in service.kept_paths
    ]


def list_warnings(view: View, service: Service) -> list[str]:
    """Warnings about volumes and labels, with their remedies, for ``why`` and a deployment."""
    return _list_ignored(view, service) + _list_of_data(view, service)


def _list_ignored(view: View, service: Service) -> list[str]:
    found = (*find_ignored_options(view, service), *labels.find_in_service(service))
    return [f"{one.what}; {one.do}" for one in found]


def _list_of_data(view: View, service: Service) -> list[str]:
    warnings = [f"{one.what}; {one.do}" for one in find_moves(view, service)]
    warnings += backup_first.list_warnings(view, service)
    return warnings + backups.list_warnings(view, service) + volume_data.list_warnings(view, service)


def format_task_warning(view: View, task: Task) -> str:
    """The error that ``docker service ps`` shows for a running task; "" if there is none."""
    if not task.reasons or not task.ready:
        return ""
    mounts = get_mounts(view, task)
    stored = view.volume_claims.by("slot", (task.service_name, task.slot))
    return claims.format_warning(claim for claim in stored if claim.volume in mounts)
