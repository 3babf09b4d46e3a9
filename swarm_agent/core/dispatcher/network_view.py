"""The cluster's network state, derived from the store, in the parts that nodes are sent (``network.model.view_parts``). Updated incrementally. Pure.

For each change, the entries that it may affect are derived again from the store, so the result always equals a full computation
(``tests/lib/whole_view.py``; a property test compares the two). Parts of networks and nodes exist only while a session subscribes to them. The
entries of published ports are derived in ``published_ports``. Containers outside services get entries of the same form as tasks.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from typing import Any, NamedTuple

from swarm_agent.core.control.scheduler.usage import bare
from swarm_agent.core.dispatcher import compose_names, view_fields
from swarm_agent.core.dispatcher.assignments import holds_addresses, kept
from swarm_agent.core.dispatcher.extensions import DerivedPart, ViewAddition
from swarm_agent.core.dispatcher.hostnames import derive_hostnames
from swarm_agent.core.dispatcher.published_ports import IngressPorts, host_ports, published
from swarm_agent.core.dispatcher.view_fields import addresses
from swarm_agent.core.network.model.contract import (
    HOSTNAME_MARK,
    Endpoint,
    LocalNetwork,
    Overlay,
    Peer,
    PublishedPort,
    StackService,
    TaskAddress,
    VirtualIP,
)
from swarm_agent.core.network.model.reserved import describe_pools
from swarm_agent.core.network.model.view_parts import (
    INGRESS,
    SWARM,
    Own,
    SentPart,
    network_part,
    node_part,
)
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels import encryption, metadata_services
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults, local_networks
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import (
    Attachment,
    Cluster,
    Network,
    Node,
    Revision,
    Service,
    Task,
)
from swarm_agent.core.objects.underlay import MTU_OPTION, tunnel_mtu
from swarm_agent.core.store import Change, Store, rehearsal, slot_index_key
from swarm_agent.core.store.policies import hides_names, is_restricted

MAX_BOOKED = 1000  # tasks per call while a new leader builds its state: about ten milliseconds
MAX_MADE = 1000  # approximate number of entries per call when parts without subscribers so far are computed: about ten ms


class Concerned(NamedTuple):
    """The result of changes: the parts that changed, and the nodes whose set of parts changed."""

    parts: tuple[str, ...]
    nodes: tuple[str, ...]


class ClusterNetworkState:
    """The network state of the whole cluster."""

    def __init__(self, store: Store, additions: Sequence[ViewAddition]) -> None:
        """Incomplete until :meth:`book` has added all tasks. Changes may be applied meanwhile."""
        self._store = store
        self._swarm = SentPart(SWARM)
        self._ingress = IngressPorts(store, self._put)
        self._additions = {one.name: one for one in additions}
        self._added: dict[str, DerivedPart] = {}  # by name; only those with subscribers
        self._by_network: dict[str, SentPart] = {}
        self._by_node: dict[str, SentPart] = {}
        # node id -> number of its tasks per network; same keys as _by_node
        self._used: dict[str, Counter[str]] = {}
        self._tasks_on: defaultdict[str, dict[str, None]] = defaultdict(dict)  # network id -> ids of tasks
        # network id -> ids of attachments
        self._attached_on: defaultdict[str, dict[str, None]] = defaultdict(dict)
        self._services_on: defaultdict[str, dict[str, None]] = defaultdict(
            dict
        )  # network id -> ids of services
        self._members: Counter[str] = Counter()  # address -> number of nodes that have it
        self._control_ports: Counter[int] = Counter()
        self._mtus: Counter[int] = Counter()  # MTU of a node's link -> number of nodes
        self._touched: dict[str, None] = {}
        self._regrouped: dict[str, None] = {}
        self._metadata_services = metadata_services.get_listed(store.cluster)
        self._derive_underlay()
        for node in store.nodes.all():
            self._derive_node(node.id, None, node)
        for service in store.services.all():
            for network_id in view_fields.list_service_networks(service):
                self._services_on[network_id][service.id] = None
            self._ingress.derive(service.id)
        for attachment in store.attachments.all():
            for network_id in _attachment_networks(attachment):
                self._attached_on[network_id][attachment.id] = None
        self._unbooked = dict.fromkeys(store.tasks.rows)
        self._concerned()

    # --- reading ---------------------------------------------------------------------------------------------------
    @property
    def complete(self) -> bool:
        """Whether all tasks have been added."""
        return not self._unbooked

    def book(self, most: int = MAX_BOOKED) -> Concerned:
        """Add up to ``most`` of the tasks that existed at the start."""
        for _ in range(min(most, len(self._unbooked))):
            task = self._store.tasks.get(self._unbooked.popitem()[0])
            if task is not None:
                for network_id in view_fields.list_networks(task):
                    self._tasks_on[network_id][task.id] = None
                self._derive_task(task)
        return self._concerned()

    def parts_of(self, node_id: str) -> tuple[str, ...]:
        """The parts that a node receives; of the networks, only those that its tasks use."""
        self._own_part(node_id)
        networks = sorted(self._used[node_id])
        added = self._list_additions(self._store.nodes.get(node_id))
        return (SWARM, INGRESS, node_part(node_id), *map(network_part, networks), *added)

    def _list_additions(self, node: Node | None) -> list[str]:
        return [name for name, one in self._additions.items() if one.is_wanted(node)]

    def prepare(self, names: Iterable[str]) -> bool:
        """Compute these parts, within the limit of one call; returns whether all exist."""
        made = 0
        for name in names:
            word, _, id_ = name.partition("/")
            if word == "network" and id_ not in self._by_network:
                if made >= MAX_MADE:
                    return False
                part = self._network_part(id_)
                part.since(0)  # new subscribers need the whole part
                made += len(part.entries)
        return True

    def part(self, name: str) -> SentPart:
        """A part by name. It is kept up to date until :meth:`let_go`."""
        word, _, id_ = name.partition("/")
        match word:
            case "network":
                return self._network_part(id_)
            case "node":
                return self._own_part(id_)
            case _ if name in self._additions:
                if name not in self._added:
                    self._added[name] = self._additions[name].create(self._store, self._put)
                return self._added[name].part
            case _:
                return self._ingress.part if name == INGRESS else self._swarm

    def let_go(self, name: str) -> None:
        """Drop a part that has no subscribers left."""
        word, _, id_ = name.partition("/")
        if word == "network":
            self._by_network.pop(id_, None)
        elif word == "node":
            self._by_node.pop(id_, None)
            self._used.pop(id_, None)
        else:
            self._added.pop(name, None)

    def _network_part(self, network_id: str) -> SentPart:
        part = self._by_network.get(network_id)
        if part is None:
            part = self._by_network[network_id] = SentPart(network_part(network_id))
            part.load("overlay", self._overlay(network_id))
            part.load("local-network", self._local_network(network_id))
            for task_id in self._tasks_on.get(network_id, ()):
                part.load(f"endpoint/{task_id}", self._endpoint(network_id, task_id))
            for id_ in self._attached_on.get(network_id, ()):
                attachment = self._store.attachments.get(id_)
                part.load(f"endpoint/{id_}", _attachment_endpoint(attachment, network_id))
            for service_id in self._services_on.get(network_id, ()):
                part.load(f"vip/{service_id}", self._vip(network_id, service_id))
                part.load(f"service/{service_id}", self._stack_service(network_id, service_id))
        return part

    def _own_part(self, node_id: str) -> SentPart:
        part = self._by_node.get(node_id)
        if part is None:
            part = self._by_node[node_id] = SentPart(node_part(node_id))
            used: Counter[str] = Counter()
            services: dict[str, None] = {}
            for task in self._store.tasks.by("node", node_id):
                used.update(view_fields.list_networks(task))
                if task.status.ports or published(self._store.services.get(task.service_id), "host"):
                    services[task.service_id] = None
                part.load(f"local/{task.id}", self._local(node_id, task.id))
            for attachment in self._store.attachments.by("node", node_id):
                used.update(_attachment_networks(attachment))
                part.load(f"local/{attachment.id}", _attachment_local(attachment))
                part.load(f"ports/{attachment.id}", _attachment_ports(attachment))
            for service_id in services:
                part.load(f"ports/{service_id}", host_ports(self._store, node_id, service_id))
            self._load_metadata(node_id, part.load)
            part.load("own", self._own(node_id))
            part.load("routed", view_fields.list_routed(self._store.nodes.get(node_id)) or None)
            self._used[node_id] = used
        return part

    # --- what changed ----------------------------------------------------------------------------------------------
    def apply(self, changes: Sequence[Change]) -> Concerned:
        """Apply committed changes; the store already includes them."""
        for change in changes:
            old, new = change.old, change.new
            for added in self._added.values():
                added.apply(change)
            match change.row:
                case Task():
                    if (
                        old is None
                        or new is None
                        or view_fields.select_of_task(old) != view_fields.select_of_task(new)
                    ):
                        self._task_changed(old, new)
                case Service() as service:
                    if (
                        old is None
                        or new is None
                        or view_fields.select_of_service(old) != view_fields.select_of_service(new)
                    ):
                        self._service_changed(service.id, old, new)
                case Network() as network:
                    self._derive_underlay()
                    part = self._by_network.get(network.id)
                    if part is not None:
                        self._put(part, "overlay", self._overlay(network.id))
                        self._put(part, "local-network", self._local_network(network.id))
                case Node() as node:
                    if (
                        old is None
                        or new is None
                        or view_fields.select_of_node(old) != view_fields.select_of_node(new)
                    ):
                        self._node_changed(node.id, old, new)
                case Revision() as revision:
                    self._revision_changed(revision)
                case Attachment():
                    self._attachment_changed(old, new)
                case StackPolicy() as policy if old is None or new is None:
                    self._derive_stacks(policy.id)
                case Cluster():
                    self._derive_underlay()
                    self._derive_metadata()
                    raised = old is None or new is None or old.feature_level != new.feature_level
                    if raised:  # the level may decide who receives an added part
                        self._regrouped.update(dict.fromkeys(self._by_node))
                        self._derive_stacks()
                    if raised or encryption.of_all(old) != encryption.of_all(new):
                        for network_id, part in self._by_network.items():
                            self._put(part, "overlay", self._overlay(network_id))
                case _:
                    pass
        return self._concerned()

    def _concerned(self) -> Concerned:
        found = Concerned(tuple(self._touched), tuple(self._regrouped))
        self._touched.clear()
        self._regrouped.clear()
        return found

    def _put(self, part: SentPart, key: str, value: Any) -> None:
        if part.put(key, value):
            self._touched[part.name] = None

    def _task_changed(self, old: Task | None, new: Task | None) -> None:
        if (
            old is None
            or new is None
            or view_fields.select_placement(old) != view_fields.select_placement(new)
        ):
            if old is not None:
                self._leave(old)
            if new is not None:
                self._enter(new)
            if old is not None:
                self._derive_task(old)
        if new is not None:
            self._derive_task(new)
        row = new or old
        if row is not None:  # whether its predecessor stays a backend depends on this task
            for other in self._store.tasks.by("slot", slot_index_key(row.service_id, row.slot_key)):
                if other.id != row.id and view_fields.may_be_kept(other):
                    self._derive_task(other)

    def _enter(self, task: Task) -> None:
        used = self._used.get(task.node_id)
        for network_id in view_fields.list_networks(task):
            self._tasks_on[network_id][task.id] = None
            if used is not None and _count(used, network_id, +1) == 1:
                self._regrouped[task.node_id] = None

    def _leave(self, task: Task) -> None:
        used = self._used.get(task.node_id)
        for network_id in view_fields.list_networks(task):
            on = self._tasks_on[network_id]
            on.pop(task.id, None)
            if not on:
                del self._tasks_on[network_id]
            if used is not None and not _count(used, network_id, -1):
                self._regrouped[task.node_id] = None

    def _derive_task(self, task: Task) -> None:
        """Derive all entries of a task, for the node and networks in this (old or new) row."""
        for part_of in task.networks:
            part = self._by_network.get(part_of.network_id)
            if part is not None:
                self._put(part, f"endpoint/{task.id}", self._endpoint(part_of.network_id, task.id))
        own = self._by_node.get(task.node_id)
        if own is not None:
            self._put(own, f"local/{task.id}", self._local(task.node_id, task.id))
            if self._metadata_services:
                self._put(own, f"metadata/{task.id}", self._metadata(task.node_id, task.id))
            ports = f"ports/{task.service_id}"
            service = self._store.services.get(task.service_id)
            if ports in own.entries or task.status.ports or published(service, "host"):
                self._put(own, ports, host_ports(self._store, task.node_id, task.service_id))
        self._ingress.derive_backend(task.service_id, task.id)
        for added in self._added.values():
            added.derive_target(task.service_id, task.id)

    def _service_changed(self, service_id: str, old: Service | None, new: Service | None) -> None:
        for network_id in view_fields.list_service_networks(old):
            self._services_on[network_id].pop(service_id, None)
            if not self._services_on[network_id]:
                del self._services_on[network_id]
        for network_id in view_fields.list_service_networks(new):
            self._services_on[network_id][service_id] = None
        for network_id in dict.fromkeys(
            (*view_fields.list_service_networks(old), *view_fields.list_service_networks(new))
        ):
            self._derive_service(network_id, service_id)
        self._ingress.service_changed(service_id)
        if (
            old is None
            or new is None
            or view_fields.select_for_tasks(old) != view_fields.select_for_tasks(new)
        ):
            for task in self._store.tasks.by("service", service_id):
                self._derive_task(task)

    def _derive_service(self, network_id: str, service_id: str) -> None:
        part = self._by_network.get(network_id)
        if part is not None:
            self._put(part, f"vip/{service_id}", self._vip(network_id, service_id))
            self._put(part, f"service/{service_id}", self._stack_service(network_id, service_id))

    def _attachment_changed(self, old: Attachment | None, new: Attachment | None) -> None:
        row = new or old
        assert row is not None
        used = self._used.get(row.node_id)
        before, now = _attachment_networks(old), _attachment_networks(new)
        for network_id in before:
            if network_id not in now:
                self._attached_on[network_id].pop(row.id, None)
                if used is not None and not _count(used, network_id, -1):
                    self._regrouped[row.node_id] = None
        for network_id in now:
            if network_id not in before:
                self._attached_on[network_id][row.id] = None
                if used is not None and _count(used, network_id, +1) == 1:
                    self._regrouped[row.node_id] = None
        for network_id in dict.fromkeys((*before, *now)):
            part = self._by_network.get(network_id)
            if part is not None:
                self._put(part, f"endpoint/{row.id}", _attachment_endpoint(new, network_id))
        own = self._by_node.get(row.node_id)
        if own is not None:
            self._put(own, f"local/{row.id}", _attachment_local(new))
            self._put(own, f"ports/{row.id}", _attachment_ports(new))

    def _revision_changed(self, revision: Revision) -> None:
        service = self._store.services.get(revision.service_id)
        if service is not None and service.revision_id == revision.id:
            for network_id in view_fields.list_service_networks(service):
                self._derive_service(network_id, service.id)
        for task in self._store.tasks.by("service", revision.service_id):
            if task.revision_id == revision.id:
                self._derive_task(task)

    def _derive_stacks(self, only: str | None = None) -> None:
        """Derive the entries of one stack, or of all."""

        def is_affected(labels: Mapping[str, str]) -> bool:
            return STACK_LABEL in labels and only in (None, labels[STACK_LABEL])

        for service in self._store.services.all():
            if is_affected(service.spec.labels):
                self._service_changed(service.id, service, service)
        for task in self._store.tasks.all():
            if is_affected(task.service_labels):
                self._derive_task(task)

    def _node_changed(self, node_id: str, old: Node | None, new: Node | None) -> None:
        self._derive_node(node_id, old, new)
        if self._list_additions(old) != self._list_additions(new):
            self._regrouped[node_id] = None
        own = self._by_node.get(node_id)
        if own is not None:
            self._put(own, "own", self._own(node_id))
            self._put(own, "routed", view_fields.list_routed(self._store.nodes.get(node_id)) or None)
        renamed = (
            old is None
            or new is None
            or view_fields.select_template_inputs(old) != view_fields.select_template_inputs(new)
        )
        for task in self._store.tasks.by("node", node_id):
            is_starting = task.status.state == TaskState.STARTING
            if ((renamed or is_starting) and task.networks) or view_fields.may_be_kept(task):
                self._derive_task(task)

    def _derive_underlay(self) -> None:
        cluster = self._store.cluster
        self._put(self._swarm, "underlay", cluster.underlay if cluster is not None else None)
        self._put(self._swarm, "encrypted", encryption.of_node_network(self._store.networks.all(), cluster))
        self._put(self._swarm, "encryption-pending", encryption.is_pending(cluster) or None)
        pools = describe_pools(cluster, self._store.networks.all()) if cluster is not None else None
        self._put(self._swarm, "pools", pools)

    def _derive_metadata(self) -> None:
        listed = metadata_services.get_listed(self._store.cluster)
        if listed != self._metadata_services:
            self._metadata_services = listed
            for node_id, part in self._by_node.items():
                # Also those of tasks that the same commit has deleted.
                for key in [key for key in part.entries if key.startswith("metadata/")]:
                    self._put(part, key, self._metadata(node_id, key.partition("/")[2]))
                self._load_metadata(node_id, partial(self._put, part))

    def _load_metadata(self, node_id: str, put: Callable[[str, Any], None]) -> None:
        put("metadata-closed", self._metadata_services is not None or None)
        for task in self._store.tasks.by("node", node_id) if self._metadata_services else ():
            put(f"metadata/{task.id}", self._metadata(node_id, task.id))

    def _derive_node(self, node_id: str, old: Node | None, new: Node | None) -> None:
        """Derive the entries about a node that all members receive."""
        peer = (
            Peer(
                new.id,
                new.number,
                new.data_addr,
                new.description.ipv6,
                new.description.tunnel_key,
                new.description.tunnel_port,
            )
            if new is not None and new.number and new.data_addr
            else None
        )
        self._put(self._swarm, f"peer/{node_id}", peer)
        for mtu, by in ((new.description.mtu if new else 0, +1), (old.description.mtu if old else 0, -1)):
            _count(self._mtus, mtu, by)
        self._put(self._swarm, "mtu", tunnel_mtu(self._mtus))
        addresses, ports = _reached_by(new)
        addresses_before, ports_before = _reached_by(old)
        for address in sorted(addresses ^ addresses_before):
            known = _count(self._members, address, +1 if address in addresses else -1)
            self._put(self._swarm, f"member/{address}", address if known else None)
        for port in sorted(ports ^ ports_before):
            known = _count(self._control_ports, port, +1 if port in ports else -1)
            self._put(self._swarm, f"control/{port}", port if known else None)

    # --- entries, derived from the store ---------------------------------------------------------------------------
    def _own(self, node_id: str) -> Own | None:
        node = self._store.nodes.get(node_id)
        return Own(node.id, node.number, node.data_addr) if node is not None else None

    def _task(self, task_id: str, node_id: str = "") -> Task | None:
        """A task that still holds its addresses; with ``node_id``, only if it is on that node."""
        task = self._store.tasks.get(task_id)
        if task is None or not holds_addresses(task) or (node_id and task.node_id != node_id):
            return None
        return task

    def _overlay(self, network_id: str) -> Overlay | None:
        network = self._store.networks.get(network_id)
        if network is None or not network.subnets:
            return None
        return Overlay(
            network_id=network.id,
            name=network.spec.name or "",
            vni=network.vni,
            subnets=network.subnets,
            mtu=int((network.spec.options or {}).get(MTU_OPTION, 0)),
            internal=bool(network.spec.internal) or rehearsal.is_isolated(self._store),
            encrypted=encryption.of_network(network, self._store.cluster),
            spec=network.spec,
            created_at=network.created_at,
        )

    def _local_network(self, network_id: str) -> LocalNetwork | None:
        network = self._store.networks.get(network_id)
        if network is None or not local_networks.is_local(network.spec):
            return None
        spec = network.spec
        return LocalNetwork(
            network.id,
            spec.name or "",
            spec.driver or "",
            local_networks.config_of(spec),
            bool(spec.internal),
        )

    def _endpoint(self, network_id: str, task_id: str) -> Endpoint | None:
        task = self._task(task_id)
        address = task.address_on(network_id) if task else ""
        if task is None or not address:
            return None
        ready = task.ready or kept(self._store, task)
        rules = compose_names.read_rules(self._store.services.get(task.service_id))
        starting = rules.is_starting(task)
        hostnames = (
            [HOSTNAME_MARK + n for n in derive_hostnames(self._store, task)] if ready or starting else []
        )
        hidden = hides_names(self._store, task.service_labels, network_id)
        return Endpoint(
            network_id=network_id,
            task_id=task.id,
            task_name=task.name,
            service_id=task.service_id,
            service_name=task.service_name,
            node_id=task.node_id,
            address=bare(address),
            aliases=() if hidden else (*self._aliases(task.revision_id, network_id), *hostnames),
            ready=ready,
            stack=task.service_labels.get(STACK_LABEL, ""),
            starting=starting,
            service_address=rules.get_service_address(network_id),
        )

    def _vip(self, network_id: str, service_id: str) -> VirtualIP | None:
        service = self._store.services.get(service_id)
        vips = service.endpoint.virtual_ips if service is not None and service.endpoint is not None else ()
        address = next((vip.address for vip in vips if vip.network_id == network_id), "")
        if service is None or not address:
            return None
        hidden = hides_names(self._store, service.spec.labels, network_id)
        return VirtualIP(
            network_id=network_id,
            service_id=service.id,
            service_name=service.spec.name or "",
            address=bare(address),
            aliases=() if hidden else self._aliases(service.revision_id, network_id),
            by_source=options(service.spec.labels).balance == "source",
            stack=service.spec.labels.get(STACK_LABEL, ""),
        )

    def _stack_service(self, network_id: str, service_id: str) -> StackService | None:
        service = self._store.services.get(service_id)
        if (
            service is None
            or network_id not in view_fields.list_service_networks(service)
            or self._vip(network_id, service_id)
        ):
            return None
        hidden = hides_names(self._store, service.spec.labels, network_id)
        aliases = () if hidden else self._aliases(service.revision_id, network_id)
        stack = service.spec.labels.get(STACK_LABEL, "")
        return (
            StackService(network_id, service.id, service.spec.name or "", aliases, stack) if stack else None
        )

    def _aliases(self, revision_id: str, network_id: str) -> tuple[str, ...]:
        """The aliases in a network; stored templates refer to networks by id."""
        revision = self._store.revisions.get(revision_id)
        for attachment in (revision.template.networks or ()) if revision is not None else ():
            if attachment.target == network_id:
                return attachment.aliases or ()
        return ()

    def _local(self, node_id: str, task_id: str) -> TaskAddress | None:
        task = self._task(task_id, node_id)
        if task is None or not task.node_address:
            return None
        networks, restricted = (
            tuple(part.network_id for part in task.networks),
            is_restricted(self._store, task),
        )
        servers, stack = self._servers(task), task.service_labels.get(STACK_LABEL, "")
        isolated = rehearsal.is_isolated(self._store)
        return TaskAddress(
            task.id,
            task.node_address,
            networks,
            servers,
            restricted=restricted,
            stack=stack,
            isolated=isolated,
        )

    def _metadata(self, node_id: str, task_id: str) -> str | None:
        """The task's id, if it may reach a cloud's metadata service."""
        task = self._task(task_id, node_id)
        name = metadata_services.get_name(task, self._store.services.get(task.service_id)) if task else ""
        return task_id if name in (self._metadata_services or ()) else None

    def _servers(self, task: Task) -> tuple[str, ...]:
        """The name servers that a task on an overlay requests. The task itself uses our DNS server, which forwards to them."""
        revision = self._store.revisions.get(task.revision_id)
        if revision is None or not task.networks:
            return ()
        return defaults.name_servers(revision.template)


def _count(counted: Counter[Any], key: object, by: int) -> int:
    """Change a count and return it; a key with count 0 is deleted."""
    counted[key] += by
    if not counted[key]:
        del counted[key]
        return 0
    return counted[key]


def _reached_by(node: Node | None) -> tuple[set[str], set[int]]:
    if node is None:
        return set(), set()
    found, ports = addresses((node,))
    return set(found), set(ports)


def _attachment_networks(attachment: Attachment | None) -> tuple[str, ...]:
    """The networks on which it has an address, or gets one from the engine."""
    parts = attachment.networks if attachment else ()
    return tuple(part.network_id for part in parts if part.address or part.local)


def _attachment_endpoint(attachment: Attachment | None, network_id: str) -> Endpoint | None:
    for part in attachment.networks if attachment is not None else ():
        address = part.address or (part.requested if part.local else "")
        if attachment is not None and part.network_id == network_id and address:
            # A stopped container stays routable, so that it can restart without a manager.
            running = attachment.state == "running"
            return Endpoint(
                network_id=network_id,
                task_id=attachment.id,
                task_name=attachment.name if running else attachment.id,
                service_id="",
                service_name="",
                node_id=attachment.node_id,
                address=bare(address),
                aliases=part.aliases if running else (),
                ready=running,
            )
    return None


def _attachment_local(attachment: Attachment | None) -> TaskAddress | None:
    """For its own node; None until it has its first addresses."""
    if attachment is None or not attachment.node_address:
        return None
    return TaskAddress(
        attachment.id, attachment.node_address, _attachment_networks(attachment), attached=True
    )


def _attachment_ports(attachment: Attachment | None) -> tuple[PublishedPort, ...] | None:
    """What it publishes on its own host."""
    if (
        attachment is None
        or not attachment.node_address
        or attachment.state != "running"
        or not attachment.ports
    ):
        return None
    return tuple(
        PublishedPort(
            service_id=attachment.id,
            protocol=defaults.protocol(port),
            published=port.published_port or 0,
            target=port.target_port or 0,
            mode="host",
            backends=(attachment.node_address,),
        )
        for port in attachment.ports
    )
