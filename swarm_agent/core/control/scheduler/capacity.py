"""Checks where the next task of a revision would fit if some tasks ended and others were placed."""

from __future__ import annotations

import copy
from collections import Counter
from collections.abc import Iterable

from swarm_agent.core.control.allocator import room
from swarm_agent.core.control.scheduler.feasibility import (
    demand_of,
    local_volumes,
    preferences_of,
    refusal,
    static_refusal,
    wish_refusal,
)
from swarm_agent.core.control.scheduler.rejections import ADDRESS, texts
from swarm_agent.core.control.scheduler.usage import ClusterUsage, NodeUsage, reserved, takes_tasks
from swarm_agent.core.control.tasks import at_work, live, moved_from
from swarm_agent.core.objects import ports
from swarm_agent.core.objects.spec import defaults, local_networks
from swarm_agent.core.objects.stored.records import Node, Revision, Service, Task
from swarm_agent.core.store import View, slot_index_key


class CapacityForecast:
    """The scheduler's filters on a private copy of the usage, made for each node when it first changes."""

    def __init__(
        self, view: View, usage: ClusterUsage, service: Service, revision: Revision, avoid: str = ""
    ) -> None:
        self._view = view
        self._usage = usage
        self._service_id = service.id
        self.requirements = demand_of(revision, view)
        preset = defaults.is_global(service.spec)
        self.preferences = preferences_of(revision, service, view, usage, avoid, preset=preset)
        self._nodes: dict[str, NodeUsage] = {}
        self._node_addresses: Counter[str] = Counter()  # the change in addresses used, by node id
        self._volumes: dict[str, set[str]] = {}  # those that released tasks mounted, by node id
        self._released: set[str] = set()
        self.free_addresses = _count_free_addresses(view, usage, service, revision)

    def _edit(self, node_id: str) -> NodeUsage:
        if node_id not in self._nodes:
            use = self._nodes[node_id] = copy.copy(self._usage.nodes.get(node_id) or NodeUsage())
            use.by_service, use.ports = use.by_service.copy(), use.ports.copy()
            use.generic, use.names = use.generic.copy(), use.names.copy()
        return self._nodes[node_id]

    def release(self, task: Task) -> None:
        """Assume that a task has ended."""
        if task.node_id and not task.status.state.terminal and task.id not in self._released:
            self._released.add(task.id)
            self._book(task, -1)

    def restore(self, task: Task) -> None:
        """Undo :meth:`release`."""
        if task.id in self._released:
            self._released.remove(task.id)
            self._book(task, +1)

    def _book(self, task: Task, sign: int) -> None:
        use = self._edit(task.node_id)
        use.active += sign * live(task)
        use.by_service[task.service_id] += sign * live(task)
        for one in task.generic:
            if one.name:
                use.names += Counter({(one.kind, one.name): sign})  # drops the entries that reach 0
            else:
                use.generic[one.kind] += sign * one.count
        self._node_addresses[task.node_id] += sign * bool(task.node_address)
        for part in task.networks:
            if part.address and part.network_id in self.free_addresses:
                self.free_addresses[part.network_id] -= sign
        if (revision := self._usage.revision(task)) is not None:
            cpu, memory = reserved(revision)
            use.cpu += sign * cpu
            use.memory += sign * memory
            use.ports += Counter(dict.fromkeys(ports.host_ports(revision), sign))
            # a node reports a new volume with a delay
            self._volumes.setdefault(task.node_id, set()).update(local_volumes(revision))

    def reserve(self, node_id: str) -> None:
        """Assume that a task of the revision was placed on a node."""
        use, required = self._edit(node_id), self.requirements
        use.active += 1
        use.by_service[self._service_id] += 1
        use.cpu += required.cpu
        use.memory += required.memory
        use.ports.update(required.ports)
        use.generic.update(dict(required.generic))
        self._node_addresses[node_id] += required.addressed
        for network_id in self.free_addresses:
            self.free_addresses[network_id] -= 1

    def check(self, node: Node) -> str:
        """Return the code of the first filter that would reject the node; "" if none would."""
        return self.check_if_available(node) if takes_tasks(node) else "ready"

    def check_if_available(self, node: Node) -> str:
        """As :meth:`check`, but assume that the node takes tasks."""
        use = self._nodes.get(node.id) or self._usage.nodes.get(node.id) or NodeUsage()
        addresses = len(self._usage.node_addresses.get(node.id, ())) + self._node_addresses[node.id]
        # what no task's end can change comes first, unlike in the scheduler
        if code := static_refusal(self.requirements, node) or refusal(
            self.requirements, node, use, addresses, ""
        ):
            return code
        preferences = self.preferences
        if any(use.by_service.get(other, 0) > 0 for other in preferences.apart_hard):
            return "affinity"
        if preferences.apart_hard or preferences.held:
            held = tuple(name for name in preferences.held if name not in self._volumes.get(node.id, ()))
            preferences = preferences._replace(apart_hard=(), held=held)
        if code := wish_refusal(preferences, node, use, self._usage):
            return code
        return ADDRESS if any(free <= 0 for free in self.free_addresses.values()) else ""

    def describe_refusals(self, nodes: Iterable[Node]) -> str:
        """Return the reasons for which these nodes would be rejected, as one line."""
        counts = Counter(filter(None, map(self.check, nodes)))
        full = [id_ for id_, free in self.free_addresses.items() if free <= 0]
        networks = filter(None, map(self._view.networks.get, full if counts.pop(ADDRESS, 0) else ()))
        reasons = [reason.text for reason in texts(self._usage, self.preferences, counts)]
        return "; ".join([*reasons, *(f"no free address in network {one.spec.name}" for one in networks)])


def _count_free_addresses(
    view: View, usage: ClusterUsage, service: Service, revision: Revision
) -> dict[str, int]:
    """Return the addresses left for tasks by network id, after the service has taken its virtual IPs."""
    allocated = {vip.network_id for vip in service.endpoint.virtual_ips} if service.endpoint else set()
    needs_vip = defaults.endpoint_mode(revision.endpoint) != "dnsrr"
    free = {}
    for network in filter(None, map(view.networks.get, revision.networks)):
        if network.subnets and not local_networks.is_local(network.spec):
            used, total = room(usage, network)
            free[network.id] = total - used - (needs_vip and network.id not in allocated)
    return free


def list_candidates(view: View, usage: ClusterUsage, task: Task) -> list[Node]:
    """Return the nodes that a pending task may go to: its own in global modes, that of its data, or all."""
    ids = {task.preset} if task.preset else set()
    service = view.services.get(task.service_id)
    if service and not ids:
        ids = {id_ for one in usage.filters for id_ in one.list_bound_nodes(view, service, task)}
    return [usage.rows[id_] for id_ in sorted(ids) if id_ in usage.rows] if ids else usage.list_nodes()


def fits_only_without(
    view: View, usage: ClusterUsage, service: Service, new: Task, old: Iterable[Task]
) -> bool:
    """Return whether a pending task does not fit now, but would once the ``old`` tasks have ended."""
    revision = view.revisions.get(new.revision_id)
    if revision is None:
        return False
    replaced = moved_from(view, new)
    forecast = CapacityForecast(view, usage, service, revision, replaced.node_id if replaced else "")
    leaving = [task for task in old if task.node_id]
    own_nodes = {task.node_id for task in leaving}
    nodes = list_candidates(view, usage, new)
    if not any(reason.code == ADDRESS for reason in new.reasons):  # only an address helps on other nodes
        nodes = [node for node in nodes if node.id in own_nodes]
    for task in leaving:
        forecast.release(task)
    if all(map(forecast.check, nodes)):
        return False
    for node_id in own_nodes:  # tasks that were already stopped for their successors have first claim
        for task in view.tasks.by("node", node_id):
            if task.service_id == service.id and task.slot_key != new.slot_key and _is_awaited(view, task):
                forecast.release(task)
                forecast.reserve(node_id)
    if all(map(forecast.check, nodes)):
        return False
    for task in leaving:
        forecast.restore(task)
    return all(map(forecast.check, nodes))


def _is_awaited(view: View, task: Task) -> bool:
    """Return whether a task is stopping while its successor has no node."""
    if live(task) or task.status.state.terminal:
        return False
    slot = view.tasks.by("slot", slot_index_key(task.service_id, task.slot_key))
    return any(at_work(other) and not other.node_id for other in slot)
