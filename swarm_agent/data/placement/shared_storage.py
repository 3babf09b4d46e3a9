"""Keeps a task that uses shared storage off the nodes on which the same path or volume name is local. Pure.

Such data has no claim, so nothing else would stop the task from starting on other files. A service that has
not used the shared storage yet only prefers it, because its data may be the local one.
"""

from __future__ import annotations

from dataclasses import dataclass

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import on_nodes
from swarm_agent.core.control.scheduler.pipeline import NodeCheck, PlacementFilter
from swarm_agent.core.control.scheduler.usage import NodeUsage
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import Node, Revision, Service, VolumeClaim
from swarm_agent.core.objects.volumes import (
    TEMPLATED,
    describe_data,
    is_shared,
    list_directories,
    list_mounts,
)
from swarm_agent.core.store import View


@dataclass(frozen=True)
class SharedStorageCheck(NodeCheck):
    code = "shared-storage"

    local: frozenset[str]  # ids of the nodes that lack a shared storage
    refused: frozenset[str]
    data: str  # what the refused nodes lack

    def accepts(self, node: Node, _use: NodeUsage) -> bool:
        return node.id not in self.refused

    def explain(self, nodes: int) -> str:
        where = on_nodes(f"{self.data} is not the shared storage that the service has used")(nodes)
        return (
            f"{where}: to keep the data, mount that storage there; "
            f"to start without it, set the label {PREFIX}volume-affinity to prefer"
        )

    def prefers(self, node_id: str) -> bool:
        return node_id not in self.local


class SharedStorageFilter(PlacementFilter):
    def build_check(self, view: View, service: Service, revision: Revision) -> NodeCheck | None:
        mounts = _list_data(service, revision) if defaults.container(revision.template).mounts else None
        if not mounts:
            return None
        local: set[str] = set()
        refused: dict[str, str] = {}
        for name, mount in mounts.items():
            lacking = {node.id for node in view.nodes.all() if not is_shared(node, name, mount)}
            if len(lacking) < len(view.nodes) and not view.volumes.get(name):
                local |= lacking
                refused |= dict.fromkeys(_select_refused(view, service, name, lacking), describe_data(name))
        data = min(refused.values(), default="")
        return SharedStorageCheck(frozenset(local), frozenset(refused), data) if local else None


def _list_data(service: Service, revision: Revision) -> dict[str, Mount]:
    mounts = (*list_mounts(revision.template), *list_directories(service.spec.labels, revision.template))
    awaited = (one for one in mounts if not one.read_only and slot_volumes.waits_for_data(service, one))
    return {one.source or "": one for one in awaited if slot_volumes.is_tracked(service)}


def _list_claims(view: View, service: Service, name: str) -> list[VolumeClaim]:
    """Return the claims on local copies. A name with a template has another one for each slot."""
    index = ("service", service.spec.name) if TEMPLATED in name else ("volume", name)
    return list(view.volume_claims.by(*index))


def _select_refused(view: View, service: Service, name: str, lacking: set[str]) -> set[str]:
    """Return the nodes that may get no task. One whose local copy is in use may be the file server."""
    ran = slot_volumes.list_ran(view.tasks.by("service", service.id))
    users = {
        one.id: one for one in view.revisions.by("service", service.id) if name in _list_data(service, one)
    }
    nodes = {task.node_id for task in ran if task.revision_id in users}
    claims = _list_claims(view, service, name)
    # Without tasks, as after a scaling to 0, a local copy would have left a claim.
    is_unclaimed = any(one.has_run for one in users.values()) and not claims and not nodes
    if not is_unclaimed and nodes <= lacking:
        return set()
    return lacking - nodes - {claim.current.node_id for claim in claims}
