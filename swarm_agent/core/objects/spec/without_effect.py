"""What a spec asks for, and Docker accepts, although it has no effect or can never be had: accepted here, too, with a warning."""

from __future__ import annotations

import re

from msgspec.structs import astuple

from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.container_checks import SMALLEST_MEMORY
from swarm_agent.core.objects.spec.specs import ClusterSpec, ServiceSpec

_SPREAD = re.compile(r"(?i:(node|engine)\.labels\.).+|(?i:node\.(id|hostname|platform\.os|platform\.arch))")


def in_service(spec: ServiceSpec) -> list[str]:
    template = spec.task_template
    preferences = (template.placement and template.placement.preferences) or ()
    spread_over = [(p.spread and p.spread.spread_descriptor) or "" for p in preferences]
    found = [
        f"tasks are not spread over {key!r}: only node.labels.KEY, engine.labels.KEY, node.id, node.hostname, node.platform.os and "
        "node.platform.arch are supported"
        for key in spread_over
        if not _SPREAD.fullmatch(key)
    ]
    wanted = template.resources
    for resource in (wanted and wanted.reservations and wanted.reservations.generic_resources) or ():
        if named := resource.named_resource_spec:
            kind = named.get("Kind")
            found.append(
                "no task will be placed, because a generic resource cannot be requested by name: request an "
                f"amount of {kind} instead"
            )
    limit = (wanted and wanted.limits and wanted.limits.memory_bytes) or 0
    if 0 < limit < SMALLEST_MEMORY:
        found.append("no task will start, because Docker Engine refuses memory limits below 6 MiB")
    for mount in defaults.container(template).mounts or ():
        sections = {"bind": mount.bind_options, "volume": mount.volume_options, "tmpfs": mount.tmpfs_options}
        found += [
            f"the {kind} options of mount {mount.target} have no effect, because it has another type"
            for kind, section in sections.items()
            if kind != (mount.type or "bind") and section and any(astuple(section))
        ]
    return found


def in_cluster(spec: ClusterSpec) -> list[str]:
    found = [
        f"Raft.{name} {ticks} is stored but has no effect: set `timing` (lan or wan) in agent.toml instead"
        for name, ticks, default in (
            ("ElectionTick", spec.raft.election_tick, defaults.ELECTION_TICK),
            ("HeartbeatTick", spec.raft.heartbeat_tick, defaults.HEARTBEAT_TICK),
        )
        if ticks and ticks != default
    ]
    period = spec.dispatcher.heartbeat_period or 0
    if 0 < period < defaults.SHORTEST_HEARTBEAT_PERIOD:
        found.append(f"nodes send a heartbeat every second, not every {period / defaults.SECOND:g} s")
    return found
