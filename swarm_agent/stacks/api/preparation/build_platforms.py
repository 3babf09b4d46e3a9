"""Chooses the platforms for which a client builds a service's image.

1. The candidates are the platforms of the nodes that match the service's constraints, or of all nodes if none
   matches. Nodes that are down or drained count, so that maintenance does not change a digest.
2. If the files state platforms, those of them are built that are candidates. Having none is an error.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import Placement, Platform
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.images.builds.names import format_platform, is_compatible, normalise_platform
from swarm_agent.stacks.compose.builds import ServiceBuild
from swarm_agent.stacks.compose.stack import Project


def assign_platforms(project: Project, nodes: Sequence[Node]) -> Project:
    """Fill in the builds' platforms, and restrict their services to them. Raises InvalidSpec."""
    builds = {build.service: build for build in project.builds}
    described = [node for node in nodes if node.description.architecture]
    services = []
    for service in project.spec.services:
        build = builds.get(service.name or "")
        if build is None:
            services.append(service)
            continue
        placement = service.task_template.placement or Placement()
        matching = [node for node in described if node_matches(placement.constraints or (), node)]
        chosen = _choose(build, matching or described)
        builds[build.service] = replace(build, platforms=chosen)
        pairs = dict.fromkeys(tuple(platform.split("/")[:2]) for platform in chosen)
        placement = replace(
            placement, platforms=tuple(Platform(os=os, architecture=cpu) for os, cpu in pairs)
        )
        services.append(replace(service, task_template=replace(service.task_template, placement=placement)))
    return replace(
        project, spec=replace(project.spec, services=tuple(services)), builds=tuple(builds.values())
    )


def _choose(build: ServiceBuild, nodes: Sequence[Node]) -> tuple[str, ...]:
    candidates = sorted(
        {format_platform(node.description.os, node.description.architecture) for node in nodes}
    )
    if not candidates:
        raise InvalidSpec(f"cannot build {build.service}: no node has reported its platform yet")
    stated = sorted(set(map(normalise_platform, build.platforms)))
    usable = [platform for platform in stated if any(is_compatible(platform, each) for each in candidates)]
    if stated and not usable:
        raise InvalidSpec(
            f"{build.service} would be built for {', '.join(stated)}, but its nodes are "
            f"{', '.join(candidates)}. Change its field platform or build.platforms"
        )
    return tuple(usable or candidates)
