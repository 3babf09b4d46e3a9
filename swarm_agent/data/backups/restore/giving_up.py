"""Lets tasks start without the volumes and host paths that a restore cannot bring back. Pure.

Services that share such data, directly or through others, get it on one node. That is the node that has their
other volumes, else their stack's home, or else the least busy one that suits them all. Global services get a
path on every node.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import demand_of, static_refusal
from swarm_agent.core.control.scheduler.pipeline import PlacementFilter
from swarm_agent.core.control.scheduler.usage import ClusterUsage, takes_tasks
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import Node, Service, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import PendingView, Store
from swarm_agent.data.backups.restore import inventory
from swarm_agent.data.map import data_map, node_ranking
from swarm_agent.data.map.data_map import PlaceEvidence
from swarm_agent.data.operations import selection
from swarm_agent.data.placement import host_paths

SYSTEM_FOLDERS = ("/dev/", "/proc/", "/run/", "/sys/", "/var/run/")


def give_up(
    store: Store, names: Sequence[str], filters: Sequence[PlacementFilter]
) -> list[ManagedVolume | VolumeClaim | HostPath]:
    """Return the changed records. Data that is not lost stays as it is. Raises FailedPrecondition."""
    lost = {
        item.name: item
        for item in inventory.list_data(store)
        if item.name in names and item.state in ("missing", "restorable")
    }
    rows: list[ManagedVolume | VolumeClaim | HostPath] = []
    view, usage = PendingView(store), ClusterUsage(store, filters)
    for group in data_map.partition({name: item.services for name, item in lost.items()}):
        users = {user for name in group for user in lost[name].services}
        services = [one for one in store.services.all() if one.spec.name in users]
        node = _choose_node(view, usage, services, group[0])
        usage.nodes[node.id].active += len(services)
        for item in (lost[name] for name in group):
            rows += _empty_volume(store, item.volume, node) if item.volume else []
            rows += _create_path(store, item.name, node) if item.kind == "host path" else []
        for row in rows:  # the stack's next group follows this one
            view.put(row)
    return rows


def _suits(store: Store, service: Service, node: Node) -> bool:
    revision = store.revisions.get(service.revision_id)
    return takes_tasks(node) and not (revision and static_refusal(demand_of(revision, store), node))


def _choose_node(view: PendingView, usage: ClusterUsage, services: list[Service], subject: str) -> Node:
    store = view.base
    placed = [one for one in services if not defaults.is_global(one.spec)]
    names = {name for one in placed for user in data_map.list_slots(store, one) for name in user.mounts}
    holders = {node_id for name in names for node_id in data_map.locate(store, name, PlaceEvidence.STORED)}
    nodes = [n for n in store.nodes.all() if takes_tasks(n) and all(_suits(store, one, n) for one in placed)]
    if not nodes:
        users = ", ".join(sorted(one.spec.name or "" for one in placed))
        raise FailedPrecondition(
            f"no active node can run all users of {subject} ({users}): see swarmctl why SERVICE"
        )
    return node_ranking.rank_nodes(
        view, usage, nodes, services=placed, penalty=lambda n: (n.id not in holders,)
    )[0]


def _empty_volume(store: Store, name: str, node: Node) -> list[ManagedVolume | VolumeClaim]:
    chosen = inventory.list_lost_claims(store, name) or selection.select_claims(store, name)
    rows = selection.switch_claims(
        store, [c for c in chosen if slot_volumes.is_active(store, c)] or chosen, node, True
    )
    return [replace(row, given_up=True) if isinstance(row, VolumeClaim) else row for row in rows]


def _create_path(store: Store, path: str, node: Node) -> list[HostPath]:
    """A directory cannot stand in for a device or a socket, so those stay missing."""
    record, users = store.tables[HostPath].get(path), host_paths.list_users(store, path)
    devices = {device.source for user in users for device in options(user.spec.labels).devices}
    if record is None or path in devices or path.startswith(SYSTEM_FOLDERS):
        return []
    everywhere = [user for user in users if defaults.is_global(user.spec)]
    nodes = {n.id for n in store.nodes.all() if any(_suits(store, user, n) for user in everywhere)}
    nodes |= {node.id} if len(everywhere) < len(users) else set()
    return [replace(record, creating=tuple(sorted(nodes)), per_node=bool(everywhere), given_up=True)]
