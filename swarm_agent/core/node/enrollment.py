"""Prepares a host for becoming a member, by init, by join, or from a backup.

Checks the engine, determines addresses, reads the backup, obtains a certificate. Writes nothing and starts nothing, so a failure here leaves
the host unchanged.
"""

from __future__ import annotations

import contextlib
import logging
import socket
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from swarm_agent.core.agent.engine.engine_client import EngineClient, EngineError
from swarm_agent.core.agent.session.describe import check_engine, other_swarm
from swarm_agent.core.ca import ca
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.join_server import Issued, IssueRequest, JoinRefused, ask_for_certificate, fetch_root
from swarm_agent.core.ca.tokens import parse_token
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.environment import Environment
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.node.bootstrap import ManagerAddresses, bootstrap, recover
from swarm_agent.core.node.membership import MembershipRecord
from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import SwarmError, Unavailable
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.spec.specs import InitRequest, JoinRequest, RecoverOptions
from swarm_agent.core.objects.stored.records import AnyRecord, HostNet, UnlockKey
from swarm_agent.core.objects.underlay import VXLAN_PORT, Underlay
from swarm_agent.core.store import Store
from swarm_agent.core.store.replay import StateReader
from swarm_agent.core.system.addresses import own_address, split_addr

if TYPE_CHECKING:
    from swarm_agent.core.manager.backup import Recovery

log = logging.getLogger(__name__)

DEFAULT_JOIN_PORT = 2377


class EnrollmentPlan(NamedTuple):
    """The member this host will become. ``bootstrap`` is set if it creates a new cluster, ``recovery`` if it restores one from a backup."""

    membership: MembershipRecord
    identity: NodeIdentity
    bootstrap: tuple[AnyRecord, ...] | None = None
    recovery: Recovery | None = None
    unlock: UnlockKey = UnlockKey()
    warnings: tuple[str, ...] = ()

    @property
    def begins_a_cluster(self) -> bool:
        return self.bootstrap is not None or self.recovery is not None


class PlainUnavailable(Unavailable):
    """Reported as plain text without a gRPC status name, as Docker's daemon does."""

    code = ""


class Enrollment:
    """See the module docstring."""

    def __init__(
        self,
        config: AgentConfig,
        engine: EngineClient,
        new_id: Callable[[], str],
        environment: Environment,
        host_net: Callable[[], Awaitable[HostNet]],
        reader: StateReader,
    ) -> None:
        self._reader = reader
        self._config = config
        self._host_net = host_net
        self._engine = engine
        self._new_id = new_id
        self._environment = environment

    async def to_init(self, request: InitRequest) -> EnrollmentPlan:
        features.check_pin(self._config.feature_level)
        engine = await self._check_engine()
        if other_swarm(engine) and (request.data_path_port or VXLAN_PORT) == _data_path_port(engine):
            raise HttpError(
                400,
                f"this engine's Docker Swarm already uses UDP port {_data_path_port(engine)} between hosts. "
                "Choose another port for this swarm, with docker swarm init --data-path-port or the "
                "variable swarm_data_path_port",
            )
        listen_host, port = self._listen(request.listen_addr)
        wanted, _ = split_addr(request.advertise_addr or "", port)
        address = self._environment.address
        host = await address(wanted or ("" if listen_host == "0.0.0.0" else listen_host), "advertise address")
        data_addr = await address(request.data_path_addr or host, "data path address")
        place = ManagerAddresses(host, data_addr, listen_host, port, self._config.rpc_port)
        own = await self._own_networks()
        underlay = self._choose_underlay(request, own)
        new = bootstrap(
            request, underlay, place, self._new_id, self._environment.certificates, self._config.level
        )
        if encryption.of_all(new.cluster) and not own.has_wireguard:
            raise HttpError(400, f"this host cannot create a swarm: {encryption.WITHOUT_WIREGUARD}")
        return EnrollmentPlan(
            new.membership, new.identity, (new.cluster, new.node, *new.networks), unlock=new.cluster.unlock
        )

    def _listen(self, given: str | None) -> tuple[str, int]:
        """The address and port to listen on. The docker command always sends port 2377 unless the user chooses another one, so 2377 stands for the
        configured port."""
        host, port = split_addr(given or "0.0.0.0", self._config.join_port)
        return host, self._config.join_port if port == DEFAULT_JOIN_PORT else port

    def _choose_underlay(self, request: InitRequest, own: HostNet) -> Underlay:
        from swarm_agent.core.control.subnets import Exhausted, choose_underlay  # noqa: PLC0415

        pools = request.default_addr_pool or ()
        try:
            return choose_underlay(request.node_network, request.data_path_port, own, pools)
        except Exhausted as err:
            raise HttpError(
                400,
                f"no node network can be chosen: {err}. Choose a free private range: swarm_node_network in the playbook, "
                'or "NodeNetwork" in POST /swarm/init (docker swarm init has no flag for it)',
            ) from err

    async def _own_networks(self) -> HostNet:
        """The host's networks; none if they cannot be read, as that is no reason to stay outside."""
        try:
            return await self._host_net()
        except (SwarmError, OSError) as err:
            log.warning("cannot compare the swarm's networks with this host's own: %s", err)
            return HostNet()

    async def to_recover(self, options: RecoverOptions, data: bytes, key: bytes) -> EnrollmentPlan:
        """Reads and checks the whole backup."""
        from swarm_agent.core.control.subnets import use_of  # noqa: PLC0415
        from swarm_agent.core.manager.backup import Recovery, unseal  # noqa: PLC0415

        features.check_pin(self._config.feature_level)
        await self._check_engine()
        head, meta, pieces = unseal(data, key)
        if why := features.too_low(self._config.level, self._reader.read_level(head.feature_level)):
            raise HttpError(400, f"this backup cannot be recovered here: {why}")
        state = Store(self._config.level, reader=self._reader)
        state.restore(meta.index, pieces)
        if state.cluster is None:
            raise HttpError(400, "this backup does not contain a cluster")
        listen_host, port = self._listen(options.listen_addr)
        wanted, _ = split_addr(options.advertise_addr or "", port)
        address = self._environment.address
        host = await address(wanted, "advertise address")
        data_addr = await address(options.data_path_addr or host, "data path address")
        node_network = state.cluster.underlay.node_network
        if use := use_of(node_network, await self._own_networks()):
            raise HttpError(
                400,
                f"this backup cannot be recovered here: the host {use}, which overlaps the swarm's node "
                f"network {node_network}. Recover it on a host with other addresses",
            )
        place = ManagerAddresses(host, data_addr, listen_host, port, self._config.rpc_port)
        new = await recover(state.cluster, place, self._new_id, self._environment.certificates)
        log.warning("recovering a swarm from a backup created at %d ns since the epoch", head.created)
        if options.rehearsal:
            from swarm_agent.core.manager.recovery import begin_rehearsal  # noqa: PLC0415

            meta, pieces = begin_rehearsal(state, meta, options.rehearsal)
        recovery = Recovery(meta, pieces, new.node, bool(options.by_default))
        return EnrollmentPlan(new.membership, new.identity, recovery=recovery, unlock=state.cluster.unlock)

    async def to_join(self, request: JoinRequest) -> EnrollmentPlan:
        token = request.join_token or ""
        parse_token(token)
        features.check_pin(self._config.feature_level)
        engine = await self._check_engine()
        listen_host, port = self._listen(request.listen_addr)
        wanted, _ = split_addr(request.advertise_addr or "", port)
        remotes = [":".join(map(str, split_addr(r, DEFAULT_JOIN_PORT))) for r in request.remote_addrs or ()]
        address = self._environment.address
        host = await address(wanted, "advertise address") if wanted else await _address_towards(remotes)
        data_addr = await address(request.data_path_addr or host, "data path address")
        identity, issued = await self._get_certificate(remotes, token, request.availability or "", engine)
        membership = MembershipRecord(
            cluster_id=issued.cluster_id,
            node_id=issued.node_id,
            role=issued.role,
            advertise_host=host,
            listen_host=listen_host,
            join_port=port,
            data_addr=data_addr,
            obeys_firewall=True,
            managers=issued.managers,
        )
        return EnrollmentPlan(membership, identity, warnings=issued.warnings)

    async def _get_certificate(
        self, remotes: list[str], token: str, availability: str, engine: dict[str, Any]
    ) -> tuple[NodeIdentity, Issued]:
        """Ask the managers one after another."""
        key, csr = ca.make_request(self._environment.certificates)
        request = IssueRequest(
            csr=csr,
            token=token,
            availability=availability,
            hostname=str(engine.get("Name", "")),
            used_vxlan_port=_data_path_port(engine) if other_swarm(engine) else 0,
            clock=self._environment.now(),
            feature_level=self._config.level,
            host_net=msgspec.structs.replace(await self._own_networks(), mtus={}),  # nobody asks for these
        )
        error: SwarmError = Unavailable("no address of a manager to join was given")
        for addr in remotes:
            try:
                root = await fetch_root(self._environment.join_transport, addr, token)
                issued = await ask_for_certificate(self._environment.join_transport, addr, root, request)
            except JoinRefused as err:
                if err.http_status < 429:
                    raise  # this token or node is refused; every other manager would refuse it too
                error = err
                continue
            except SwarmError as err:
                error = err
                continue
            return NodeIdentity(key, issued.cert, issued.root), issued
        raise error

    async def _check_engine(self) -> dict[str, Any]:
        """Check that the engine can be used; returns what it says of itself."""
        try:
            info: dict[str, Any] = await self._engine.call("GET", "/info")
            check_engine(info, guest=self._config.guest)
        except EngineUnreachable as err:
            raise PlainUnavailable(f"{err}. Start it (systemctl start docker) and try again") from err
        except EngineError as err:
            raise PlainUnavailable(f"the Docker Engine cannot be used: {err}") from err
        return info


def _data_path_port(engine: dict[str, Any]) -> int:
    """The UDP port of the engine's own swarm. Only its managers know it; for others, Docker's default."""
    return (engine["Swarm"].get("Cluster") or {}).get("DataPathPort") or VXLAN_PORT


async def _address_towards(remotes: list[str]) -> str:
    """The local address that the kernel uses for connections to a manager."""
    for remote in remotes:
        host, _, port = remote.rpartition(":")
        with contextlib.suppress(OSError), socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((host, int(port)))
            address: str = probe.getsockname()[0]
            return address
    return await own_address("", "advertise address")
