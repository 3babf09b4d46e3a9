"""Everything that is in use: node resources, host ports, addresses, published ports, numbers.

Derived from the stored rows and updated incrementally, so that the cost of a decision depends on the service, not on the cluster. A pass also applies
its tentative writes here and reverts them at its end. Changed nodes are listed in a changelog, from which the scheduler updates its cache
(``node_cache``).
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from typing import Any, NamedTuple, TypeVar

from swarm_agent.core.control.scheduler.pipeline import PlacementFilter
from swarm_agent.core.objects import ports
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.departure_records import ABSENT
from swarm_agent.core.objects.stored.records import Attachment, Network, Node, Revision, Service, Task
from swarm_agent.core.store import Change, Store
from swarm_agent.core.store.uniqueness import subnets_of

_Key = TypeVar("_Key")

FAILURE_MEMORY = 300 * defaults.SECOND  # nanoseconds for which failures of a revision count against a node
FAILURES_THAT_COUNT = 5  # fewer are ignored
_RUNNING, _COMPLETE = int(TaskState.RUNNING), int(TaskState.COMPLETE)
MAX_CHANGELOG = 20_000  # entries; a reader that is further behind has to check every node


class NodeUsage:
    """What the tasks of a node use."""

    __slots__ = ("active", "by_service", "cpu", "failures", "generic", "memory", "names", "ports")

    def __init__(self) -> None:
        self.active = 0
        self.cpu = 0  # nano CPUs reserved
        self.memory = 0  # bytes reserved
        self.by_service: defaultdict[str, int] = defaultdict(int)
        self.ports: Counter[tuple[str, int]] = Counter()  # host-mode published ports
        self.generic: Counter[str] = Counter()  # kind -> amount in use, for kinds with a count
        self.names: Counter[tuple[str, str]] = Counter()  # (kind, name) in use, for kinds with names
        self.failures: defaultdict[str, list[int]] = defaultdict(list)  # revision id -> times, nanoseconds


class _Taken(NamedTuple):
    cpu: int
    memory: int
    ports: tuple[tuple[str, int], ...]


class ClusterUsage:
    """Everything that is in use in the cluster. :meth:`apply` is reverted by swapping old and new."""

    def __init__(self, store: Store, filters: Sequence[PlacementFilter], *, at_once: bool = True) -> None:
        """``at_once``: include all tasks now. Otherwise, call :meth:`book` until ``complete``; changes may be applied meanwhile."""
        self._store = store
        self.filters = filters  # of the features; kept here so that every check of a node applies them
        self.nodes: defaultdict[str, NodeUsage] = defaultdict(NodeUsage)
        self.addresses: defaultdict[str, Counter[str]] = defaultdict(Counter)  # network id -> bare addresses
        # node id -> bare addresses
        self.node_addresses: defaultdict[str, Counter[str]] = defaultdict(Counter)
        self.published: dict[tuple[str, int], str] = {}  # (protocol, ingress port) -> service id
        # network id -> IPv4 subnets, allocated or requested
        self.subnets: dict[str, tuple[str, ...]] = {}
        self.vnis: dict[int, str] = {}
        self.ingress = ""  # id of the ingress network, if there is one
        self.numbers: dict[int, str] = {}  # node number -> node id
        self.cursors: dict[str, int] = {}  # where the last serial allocation stopped, per pool
        self.rows: dict[str, Node] = {}  # node id -> row, including tentative writes
        self.up: set[str] = set()  # ids of the nodes that take new tasks
        self.hosting: dict[str, dict[str, None]] = {}  # service id -> ids of nodes with active tasks of it
        # revision id -> ids of nodes on which it has ever failed
        self.failed: dict[str, dict[str, None]] = {}
        self.volumes: dict[str, dict[str, None]] = {}  # volume name -> ids of nodes that hold it
        # (protocol, port) -> ids of nodes on which another program holds it
        self.held_ports: dict[tuple[str, int], dict[str, None]] = {}
        # ids of nodes whose row or usage changed, in order; only the latest entries are kept
        self.changelog: list[str] = []
        self.written = 0  # total number of entries written
        self.nodes_read = 0  # how often a search has examined a node, which counts as work of a pass
        self.on_task: Callable[[Task], None] = lambda task: None  # noqa: ARG005 - called for each task whose row changes, also tentatively
        self._revisions: dict[str, Revision] = {}
        self._taken: dict[str, _Taken] = {}  # revision id -> what each of its tasks uses
        for table in (store.revisions, store.nodes, store.networks, store.services, store.attachments):
            for row in table.all():
                self.apply(Change(None, row))
        self._unbooked: dict[str, Task] = dict(store.tasks.rows)
        if at_once:
            self.book(len(self._unbooked))

    @property
    def complete(self) -> bool:
        """Whether all tasks are included."""
        return not self._unbooked

    def book(self, most: int) -> None:
        """Include up to ``most`` of the tasks that existed at the start."""
        for _ in range(min(most, len(self._unbooked))):
            self._book(self._unbooked.popitem()[1], +1)

    def apply(self, change: Change) -> None:
        """Apply the change of a row."""
        self.book_change(change.old, change.new)

    def book_change(self, old: Record | None, new: Record | None) -> None:
        """As :meth:`apply`; exactly one of the two may be ``None``."""
        kind = type(old if new is None else new)
        if kind is Task:
            self._task_changed(old, new)  # type: ignore[arg-type]
        elif kind is Service:
            self._service(old, new)  # type: ignore[arg-type]
        elif kind is Network:
            self._network(old, new)  # type: ignore[arg-type]
        elif kind is Node:
            self._node(old, new)  # type: ignore[arg-type]
        elif kind is Attachment:
            self._attachment(old, new)  # type: ignore[arg-type]
        elif kind is Revision and new is not None:
            self._revisions[new.id] = new  # type: ignore[assignment]

    def revision(self, task: Task) -> Revision | None:
        return self.known_revision(task.revision_id)

    def known_revision(self, id_: str) -> Revision | None:
        return self._revisions.get(id_) or self._store.revisions.get(id_)

    def forget_revision(self, id_: str) -> None:
        """Drop a deleted revision, after the deletion of its last task was applied."""
        self._revisions.pop(id_, None)
        self._taken.pop(id_, None)
        for node_id in self.failed.pop(id_, ()):
            if node_id in self.nodes:
                self.nodes[node_id].failures.pop(id_, None)

    def list_nodes(self) -> list[Node]:
        """Return all nodes for a search."""
        self.nodes_read += len(self.rows)
        return list(self.rows.values())

    def list_changed_nodes(self, position: int) -> set[str] | None:
        """Return the ids of the nodes that changed since ``written`` was ``position``; None if that is too long ago."""
        start = len(self.changelog) - (self.written - position)
        return set(self.changelog[start:]) if start >= 0 else None

    def failures(self, node_id: str, revision_id: str, now: int) -> int:
        """How often a revision failed on a node recently; 0 if too rarely to count against the node."""
        use = self.nodes.get(node_id)
        if use is None or revision_id not in use.failures:
            return 0
        recent = sum(1 for at in use.failures[revision_id] if at > now - FAILURE_MEMORY)
        return recent if recent >= FAILURES_THAT_COUNT else 0

    def forgiven_at(self, revision_id: str, now: int) -> int:
        """When the oldest recent failure of a revision stops counting, nanoseconds; far in the future if there is none."""
        times = [
            at
            for node_id in self.failed.get(revision_id, ())
            for at in self.nodes[node_id].failures.get(revision_id, ())
            if at > now - FAILURE_MEMORY
        ]
        return min(times, default=1 << 62) + FAILURE_MEMORY

    # --- tasks -------------------------------------------------------------------------------------------------
    def _task_changed(self, old: Task | None, new: Task | None) -> None:
        task = new or old
        assert task is not None
        self.on_task(task)
        if self._unbooked:
            self._book(self._unbooked.pop(task.id, None), +1)
        if not _takes_the_same(old, new):
            self._book(old, -1)
            self._book(new, +1)

    def _book(self, task: Task | None, sign: int) -> None:
        """Add (+1) or remove (-1) what a task uses until it has ended."""
        if task is None or not (task.node_id or task.networks) or task.status.state > _RUNNING:
            return
        for part in task.networks:
            if part.address:
                _count(self.addresses[part.network_id], bare(part.address), sign)
        node_id = task.node_id
        if not node_id:
            return
        if task.node_address:
            _count(self.node_addresses[node_id], task.node_address, sign)
        use = self.nodes[node_id]
        self._touch(node_id)
        if task.desired_state <= _COMPLETE:
            service_id = task.service_id
            use.active += sign
            mine = use.by_service.get(service_id, 0) + sign
            if mine:
                use.by_service[service_id] = mine
                if mine == sign == 1:
                    self.hosting.setdefault(service_id, {})[node_id] = None
            else:
                del use.by_service[service_id]
                _leave(self.hosting, service_id, node_id)
        for given in task.generic:
            if given.name:
                _count(use.names, (given.kind, given.name), sign)
            else:
                _count(use.generic, given.kind, sign * given.count)
        taken = self._taken.get(task.revision_id) or self._takes(task)
        use.cpu += sign * taken.cpu
        use.memory += sign * taken.memory
        for port in taken.ports:
            _count(use.ports, port, sign)

    def _takes(self, task: Task) -> _Taken:
        revision = self.revision(task)
        if revision is None:
            return _Taken(0, 0, ())
        taken = self._taken[revision.id] = _Taken(*reserved(revision), tuple(ports.host_ports(revision)))
        return taken

    def note_failure(self, old: Task | None, new: Task | None) -> None:
        """Record a failure of a task's revision on its node. For committed changes only, as this cannot be reverted."""
        if new is None or not new.node_id or new.status.state not in (TaskState.FAILED, TaskState.REJECTED):
            return
        if new.status.cause in (Cause.CONSTRAINT, Cause.NODE_FAULT):
            return
        if old is None or old.status.state != new.status.state:
            times = self.nodes[new.node_id].failures[new.revision_id]
            at = new.status.finished_at or new.status.timestamp
            times.extend([at] * (FAILURES_THAT_COUNT if new.status.cause == Cause.NODE_UNFIT else 1))
            del times[:-10]
            self.failed.setdefault(new.revision_id, {})[new.node_id] = None
            self._touch(new.node_id)

    def _touch(self, node_id: str) -> None:
        self.changelog.append(node_id)
        self.written += 1
        if len(self.changelog) > MAX_CHANGELOG and len(self.changelog) > 4 * len(self.rows):
            del self.changelog[: len(self.changelog) // 2]

    # --- the rest ----------------------------------------------------------------------------------------------
    def _service(self, old: Service | None, new: Service | None) -> None:
        for service, sign in ((old, -1), (new, +1)):
            if service is None or service.endpoint is None:
                continue
            for vip in service.endpoint.virtual_ips:
                _count(self.addresses[vip.network_id], bare(vip.address), sign)
            for port in service.endpoint.ports:
                if defaults.publish_mode(port) != "ingress" or not port.published_port:
                    continue
                key = (defaults.protocol(port), port.published_port)
                if sign > 0:
                    self.published[key] = service.id
                elif self.published.get(key) == service.id:
                    del self.published[key]

    def _attachment(self, old: Attachment | None, new: Attachment | None) -> None:
        for attachment, sign in ((old, -1), (new, +1)):
            if attachment is None:
                continue
            for part in attachment.networks:
                if part.address:
                    _count(self.addresses[part.network_id], bare(part.address), sign)
            if attachment.node_address:
                _count(self.node_addresses[attachment.node_id], attachment.node_address, sign)
                self._touch(attachment.node_id)

    def _network(self, old: Network | None, new: Network | None) -> None:
        if old is not None:
            self.subnets.pop(old.id, None)
            if self.vnis.get(old.vni) == old.id:
                del self.vnis[old.vni]
        if old is not None and old.id == self.ingress:
            self.ingress = ""
        if new is not None and new.spec.ingress:
            self.ingress = new.id
        if new is not None:
            self.subnets[new.id] = subnets_of(new)
        if new is not None and new.vni:
            self.vnis[new.vni] = new.id

    def _node(self, old: Node | None, new: Node | None) -> None:
        if old is not None and self.numbers.get(old.number) == old.id:
            del self.numbers[old.number]
        if new is not None and new.number:
            self.numbers[new.number] = new.id
        row = new or old
        if new is None and old is not None:
            use = self.nodes.pop(old.id, NodeUsage())
            for index, keys in ((self.hosting, use.by_service), (self.failed, use.failures)):
                for key in keys:
                    _leave(index, key, old.id)
        if row is not None:
            self._node_row(row.id, new)

    def _node_row(self, id_: str, new: Node | None) -> None:
        known = self.rows.pop(id_, None)
        if known is not None:
            self.up.discard(id_)
            for name in known.description.volumes:
                _leave(self.volumes, name, id_)
            for port in known.description.held_ports:
                _leave(self.held_ports, ports.key(port), id_)
        if new is not None:
            self.rows[id_] = new
            if takes_tasks(new):
                self.up.add(id_)
            for name in new.description.volumes:
                self.volumes.setdefault(name, {})[id_] = None
            for port in new.description.held_ports:
                self.held_ports.setdefault(ports.key(port), {})[id_] = None
        self._touch(id_)


def takes_tasks(node: Node) -> bool:
    """Whether the scheduler may choose the node for any task: it is available, and stays in the swarm."""
    return node.departure is None and takes_bound_tasks(node)


def takes_bound_tasks(node: Node) -> bool:
    """Whether the node is ready, active and without a blocking condition: the first filter of the scheduler.

    A leaving node still runs the tasks whose data it has, and those of global services.
    """
    return (
        node.status.state == NodeState.READY
        and (node.departure is None or node.departure.mode == ABSENT or node.departure.has_returned)
        and node.spec.availability == "active"
        and node.blocking_condition is None
    )


def _takes_the_same(old: Task | None, new: Task | None) -> bool:
    """Whether a change of a task, such as most status reports, does not affect the usage."""
    return (
        old is not None
        and new is not None
        and old.node_id == new.node_id
        and old.status.state <= _RUNNING
        and new.status.state <= _RUNNING
        and (old.desired_state <= _COMPLETE) == (new.desired_state <= _COMPLETE)
        and old.revision_id == new.revision_id
        and old.service_id == new.service_id
        and old.node_address == new.node_address
        and old.networks == new.networks
        and old.generic == new.generic
    )


def bare(address: str) -> str:
    """The address without its prefix length."""
    return address.partition("/")[0]


def reserved(revision: Revision) -> tuple[int, int]:
    """(nano CPUs, bytes of memory) that a task of this revision reserves."""
    resources = revision.template.resources
    if resources is None or resources.reservations is None:
        return (0, 0)
    return (resources.reservations.nano_cpus or 0, resources.reservations.memory_bytes or 0)


def _leave(index: dict[_Key, dict[str, None]], key: _Key, id_: str) -> None:
    members = index.get(key)
    if members is not None:
        members.pop(id_, None)
        if not members:
            del index[key]


def _count(counter: Counter[Any], key: Any, change: int) -> None:
    # faster than ``counter[key]``, whose handling of missing keys is slow
    value = counter.get(key, 0) + change
    if value:
        counter[key] = value
    else:
        counter.pop(key, None)
