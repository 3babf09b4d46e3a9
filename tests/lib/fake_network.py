"""``FakeNodeNetwork``: a ``NodeNetwork`` that touches nothing and remembers everything.

Keeps the real one's contract (``tests/unit/core/network/contract.py`` runs against both): what may be called when, what is
refused and with which error, what ``attach`` answers. Faults are asked for with ``fail``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

import msgspec

from swarm_agent.core.network.dns import resolvconf
from swarm_agent.core.network.host.engine_networks import container_network
from swarm_agent.core.network.host.reconciler import NetworkError
from swarm_agent.core.network.kernel.wireguard import public_key
from swarm_agent.core.network.model.attaching import attached_task, is_exempt, missing_for
from swarm_agent.core.network.model.changes import Change, changes
from swarm_agent.core.network.model.contract import AttachRequest, ContainerNetwork, NetworkView, PortKey
from swarm_agent.core.network.model.plan import Kernel, Left, Plan, plan
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.examination import Trouble
from swarm_agent.core.objects.labels.handover import is_engine, select_state
from swarm_agent.core.objects.spec.local_networks import name_in_engine
from swarm_agent.core.objects.stored.records import HostNet, PortHandover


class FakeNodeNetwork:
    """``calls`` holds (name, argument) in order; ``made`` the changes each ``apply`` came to."""

    def __init__(self) -> None:
        self.calls: list[tuple[str, object]] = []
        self.made: list[list[Change]] = []
        self.attached: dict[str, AttachRequest] = {}
        self.view: NetworkView | None = None
        self.plan = Plan()
        self.started = False
        self.netd_error: Callable[[], str] = lambda: ""
        self.own_net = HostNet()
        self.has_wireguard = True
        self.unreached: set[str] = set()  # data addresses with which WireGuard gets no handshake
        self._key = b""
        self.lost: set[str] = set()  # networks that ``missing`` finds lost
        self.troubles: dict[str, str] = {}
        self.found: tuple[Trouble, ...] = ()  # what else an examination finds
        self.told: Callable[[frozenset[str], frozenset[str]], None] = lambda _gone, _networks: None
        self.holders: dict[PortKey, str] = {}
        self._taken_from: frozenset[PortKey] = frozenset()
        self._faults: dict[str, list[Exception]] = {}

    def fail(self, call: str, error: Exception) -> None:
        """The next call of that name raises ``error`` and changes nothing."""
        self._faults.setdefault(call, []).append(error)

    def fails(self, call: str) -> bool:
        """Whether the next call of that name will."""
        return bool(self._faults.get(call))

    async def start(self) -> None:
        self._called("start", None)
        self.started = True

    async def apply(self, view: NetworkView) -> None:
        self._called("apply", view)
        self._must_run()
        try:
            self._taken_from = self._not_taken(view)
            wanted = plan(
                view, left=Left(self._taken_from), kernel=Kernel(source_guard=self.own_net.source_guard)
            )
        except ValueError as error:
            raise NetworkError(f"the network view for this node is invalid: {error}") from error
        self.made.append(changes(self.plan, wanted))
        self.plan, self.view = wanted, view

    async def sync_engine(self) -> bool:
        """It has no engine."""
        return False

    async def attach(self, req: AttachRequest) -> ContainerNetwork:
        self._called("attach", req)
        self._must_run()
        lacking = missing_for(req, self.plan)
        if lacking or self.plan.node is None:
            raise FailedPrecondition(lacking)
        self.attached[req.task_id] = req
        resolver = resolvconf.for_container(req.search, req.dns_options, resolvconf.Resolv())
        path = f"/fake/{req.task_id}/resolv.conf" if resolver.text else ""
        task = attached_task(req, self.plan)
        asked: tuple[str, ...] | None = () if task is not None and task.beside else None
        local = {}
        for network_id, address in req.local:
            known = self.plan.local_networks.get(network_id)
            local[name_in_engine(known.name, network_id) if known is not None else network_id] = address
        return container_network(
            req,
            self.plan.node.gateway,
            resolver.options,
            path,
            asked,
            local=local,
            exempt=is_exempt(req, self.plan),
        )

    async def prepare(self, req: AttachRequest) -> None:
        self._called("prepare", req)
        if lacking := missing_for(req, self.plan):
            raise FailedPrecondition(lacking)

    async def write_hosts(self, req: AttachRequest, container_id: str) -> None:
        self._called("write_hosts", (req, container_id))

    def _not_taken(self, view: NetworkView) -> frozenset[PortKey]:
        return frozenset((p.protocol, p.published) for p in view.ports) & self.holders.keys()

    async def finish(self) -> None:
        self._called("finish", None)

    async def ports_changed(self) -> bool:
        return self.view is not None and self._not_taken(self.view) != self._taken_from

    async def port_holders(self, *, shared: bool = True) -> dict[PortKey, str]:
        ports = () if shared or self.view is None else self.view.ports
        ignored = {(p.protocol, p.published) for p in ports if p.handover}
        return {key: who for key, who in self.holders.items() if not (key in ignored and is_engine(who))}

    async def read_handover(self) -> dict[str, PortHandover]:
        return {
            p.service_id: PortHandover(state=select_state(p.handover, self.view.node_id))
            for p in (self.view.ports if self.view is not None else ())
            if p.handover
        }

    async def detach(self, task_id: str) -> None:
        self._called("detach", task_id)
        self._must_run()
        self.attached.pop(task_id, None)

    def use_key(self, private_key: bytes) -> None:
        self._key = public_key(private_key)

    async def host_net(self) -> HostNet:
        self._called("host_net", None)
        if not (self.has_wireguard and self._key):
            return msgspec.structs.replace(self.own_net, has_wireguard=self.has_wireguard)
        wanted = self.plan.encryption
        tried = {wanted.peers[key].endpoint: n for key, n in wanted.on_trial.items()} if wanted else {}
        peers = tuple(sorted(number for end, number in tried.items() if end not in self.unreached))
        return msgspec.structs.replace(
            self.own_net, tunnel_key=self._key, tunnel_port=7947, tunnel_peers=peers
        )

    async def missing(self, endpoints: Mapping[str, str]) -> tuple[str, ...]:
        return tuple(network for network in endpoints if network in self.lost)

    def trouble(self, networks: Iterable[str] | None = None) -> str:
        wanted = self.troubles if networks is None else networks
        return "; ".join(self.troubles[network] for network in wanted if network in self.troubles)

    def tell(self, told: Callable[[frozenset[str], frozenset[str]], None]) -> None:
        self.told = told

    async def check_netd(self) -> str:
        return self.netd_error()

    async def examine(self, *, thorough: bool = True) -> tuple[Trouble, ...]:
        broken = (Trouble(code="NETWORK_BROKEN", entry=n, what=text) for n, text in self.troubles.items())
        return (*broken, *self.found)

    def engine_changed(self) -> None:
        self._called("engine_changed", None)

    async def stop(self) -> None:
        self._called("stop", None)
        self.started = False
        self.plan = Plan()  # what is on the host is looked at again after a start

    async def reroute_unanswered(self) -> None:
        """It tracks no connections."""

    async def recheck(self, *, full: bool = True) -> None:
        self._called("recheck", None)
        self.plan = Plan()

    async def leave(self) -> None:
        self._called("leave", None)
        self._must_run()
        self.plan, self.view = Plan(), None
        self.attached.clear()

    def _called(self, name: str, argument: object) -> None:
        self.calls.append((name, argument))
        faults = self._faults.get(name)
        if faults:
            raise faults.pop(0)

    def _must_run(self) -> None:
        if not self.started:
            raise NetworkError("the network of this node is not started")
