"""Findings about volumes: unresolved moves, and options that an existing volume ignores. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from swarm_agent.control.diagnostics import labels, volume_data
from swarm_agent.control.diagnostics.findings import Finding, finding
from swarm_agent.control.restore import backup_first
from swarm_agent.control.volumes import advice, backups, claims
from swarm_agent.objects import volumes
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.constraints import node_matches
from swarm_agent.objects.spec.specs import STACK_LABEL, Mount
from swarm_agent.objects.stored.records import Node, Service, Task, VolumeCopy
from swarm_agent.store import View

_NO_WAY_BACK = (
    "no node has the earlier data. If a removed host still has it, join that host again; "
    "to keep this copy: swarmctl volume accept"
)


def find_moves(view: View, service: Service) -> Iterator[Finding]:
    for claim in sorted(view.volume_claims.by("service", service.spec.name), key=lambda c: (c.slot, c.id)):
        if not claim.previous or not claims.is_active(view, claim):
            continue
        slot = f"{claim.service}.{claim.slot}"
        alone = all(c.id == claim.id for c in view.volume_claims.by("volume", claim.volume))
        kept = (c for c in claim.previous if not c.deleted)
        nodes = (
            node for copy in kept for node in _list_hosts(view, copy) if node.id != claim.current.node_id
        )
        back = [advice.name_node(view, n.id) for n in nodes if volumes.has_copy(n, claim.volume)]
        older = [] if back else _list_kept(view, claim.volume)
        hosts = ", ".join(node.description.hostname for node in older)
        back += [advice.name_node(view, node.id) for node in older]
        scope = "" if alone else f" --service {claim.service} --slot {claim.slot}"
        found = finding(
            "VOLUME_MOVED",
            claim.current.hostname,
            f"volume {claim.volume} of {slot}",
            f"{slot}: {claims.format_warning([claim])}"
            + (f"; an older copy is kept on {hosts}" if older else ""),
            degree=len(claim.previous),
            service=claim.service,
            name=claim.volume,
            previous=next(iter(back), "NODE"),
            scope=scope,
        )
        yield found if back else replace(found, do=f"{_NO_WAY_BACK} {claim.volume}{scope}")


def _list_kept(view: View, name: str) -> list[Node]:
    """The former owners that still have a copy, the latest first."""
    volume = view.volumes.get(name)
    nodes = (view.nodes.get(c.node_id) for c in reversed(volume.copies if volume else ()) if c.name == name)
    return [node for node in nodes if node and volumes.has_copy(node, name)]


def _list_hosts(view: View, copy: VolumeCopy) -> list[Node]:
    """The copy's node or, once that is removed, the hosts that have joined under its name."""
    node = view.nodes.get(copy.node_id)
    return [node] if node else list(view.nodes.by("hostname", copy.hostname.lower()))


def find_ignored_options(view: View, service: Service) -> Iterator[Finding]:
    template = service.spec.task_template
    if not any(map(_defines_volume, volumes.list_mounts(template))):
        return
    name = service.spec.name or ""
    mounts: dict[str, Mount] = {}
    for slot in {1, *(claim.slot for claim in view.volume_claims.by("service", name))}:
        mounts |= volumes.resolve_mounts(template, claims.sketch_task(service, slot))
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


def list_warnings(view: View, service: Service) -> list[str]:
    """Warnings about volumes and labels, with their remedies, for ``why`` and a deployment."""
    found = (
        *find_moves(view, service),
        *find_ignored_options(view, service),
        *labels.find_in_service(service),
    )
    warnings = [f"{one.what}; {one.do}" for one in found]
    warnings += backup_first.list_warnings(view, service)
    return warnings + backups.list_warnings(view, service) + volume_data.list_warnings(view, service)


def format_task_warning(view: View, task: Task) -> str:
    """The error that ``docker service ps`` shows for a running task; "" if there is none."""
    if not task.reasons or not task.ready:
        return ""
    mounts = claims.get_mounts(view, task)
    stored = view.volume_claims.by("slot", (task.service_name, task.slot))
    return claims.format_warning(claim for claim in stored if claim.volume in mounts)
