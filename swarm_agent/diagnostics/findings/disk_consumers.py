"""Adds to the findings about a full disk what fills it, and the remedies for that. Pure."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Mapping, Sequence

from msgspec.structs import replace

from swarm_agent.core.objects.examination import ConsumerKind, DiskConsumer, Examination
from swarm_agent.core.objects.findings import Finding
from swarm_agent.core.objects.units import format_bytes
from swarm_agent.core.store import View
from swarm_agent.diagnostics.findings.doctor import name

_CODES = ("NODE_FULL", "ENGINE_DISK_FULL", "DISK_FILLING")
_REMEDIES = 3
_REMEDY_SHARE = 0.25  # of the largest consumer; removing a smaller one would hardly help
_TEXTS: dict[str, tuple[str, str]] = {
    ConsumerKind.SERVICE_LOGS: (
        "the logs of service {name}",
        (
            "docker service rm {name} deletes the service with its logs, but not its volumes; "
            "set its logging option max-size before you deploy it again"
        ),
    ),
    ConsumerKind.SERVICE_FILES: (
        "files in the containers of service {name}",
        "docker service rm {name} deletes the service with these files, but not its volumes",
    ),
    ConsumerKind.CONTAINER_LOGS: (
        "the logs of container {name}",
        "on {node}, recreate container {name} with --log-opt max-size=10m",
    ),
    ConsumerKind.CONTAINER_FILES: (
        "files in container {name}",
        "on {node}, docker diff {quoted} lists the container's files",
    ),
    ConsumerKind.VOLUME: (
        "volume {name}",
        "delete data that volume {name} no longer needs, or enlarge the disk",
    ),
    ConsumerKind.ENGINE: (
        "the engine's images and build cache",
        "on {node}, free space with docker image rm and docker builder prune",
    ),
    ConsumerKind.IMAGE_STORE: (
        "the swarm's image store",
        "swarmctl image ls shows the stored images, and swarmctl image rm deletes one",
    ),
    ConsumerKind.STATE: ("the agent's state in {name}", ""),
    ConsumerKind.PATH: (
        "files in {name}",
        "on {node}, find the largest files with du -xah {quoted} | sort -h | tail",
    ),
}


def add_consumers(
    view: View, findings: Iterable[Finding], examined: Mapping[str, Examination]
) -> tuple[Finding, ...]:
    """Return the findings, with the consumers in each host's first one about a disk."""
    by_host = {name(one): examined[one.id].disk_consumers for one in view.nodes.all() if one.id in examined}
    return tuple(_explain(one, by_host.pop(one.node, ())) if one.code in _CODES else one for one in findings)


def _explain(found: Finding, consumers: Sequence[DiskConsumer]) -> Finding:
    sizes, remedies = [], []
    for one in consumers:
        subject, remedy = _TEXTS.get(one.kind, ("{name}", ""))
        size = f"{'at least ' if one.partial else ''}{format_bytes(one.size)}"
        sizes.append(f"{subject.format(name=one.name)} ({size})")
        if remedy and one.size >= _REMEDY_SHARE * consumers[0].size:
            remedies.append(remedy.format(name=one.name, quoted=shlex.quote(one.name), node=found.node))
    if not sizes:
        return found
    what = f"{found.what}. Most space is taken by {', '.join(sizes)}"
    return replace(found, what=what, do="; or ".join(remedies[:_REMEDIES]) or found.do)
