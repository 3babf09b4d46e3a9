"""Issues certificates: to nodes that join with a token, and to members that renew theirs or prove that they own the last one. Leader only."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import Protocol

import msgspec

from swarm_agent.core.ca import ca, external
from swarm_agent.core.ca.ca import Source, Subject
from swarm_agent.core.ca.external import ExternalSigner
from swarm_agent.core.ca.join_server import Issued, IssueRequest, ReissueRequest
from swarm_agent.core.ca.tokens import role_of
from swarm_agent.core.control import subnets
from swarm_agent.core.dispatcher import claims
from swarm_agent.core.dispatcher.assignments import managers
from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import AVAILABILITIES
from swarm_agent.core.objects.errors import (
    NodeRemoved,
    NotFound,
    PermissionDenied,
    ReleaseTooOld,
    Unavailable,
    UserError,
)
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.records import Cluster, Node, NodeDescription, NodeStatus
from swarm_agent.core.store import ApplyResult, Group, Put, Store

log = logging.getLogger(__name__)

MAX_CLOCK_DIFFERENCE = 10 * 60 * defaults.SECOND


class Propose(Protocol):
    async def __call__(self, groups: tuple[Group, ...], by: str = "") -> ApplyResult: ...


class CertificateIssuer:
    """Signs with the root key in the store, or has external CAs sign."""

    def __init__(
        self,
        store: Store,
        propose: Propose,
        new_id: Callable[[], str],
        source: Source,
        signer: ExternalSigner,
        is_last_certificate: Callable[[Node, int], bool],
    ) -> None:
        self._source = source
        self._signer = signer
        self._is_last_certificate = is_last_certificate
        self._store = store
        self._propose = propose
        self._new_id = new_id

    async def issue(self, request: IssueRequest) -> Issued:
        """A certificate and a node record for a joiner.

        Raises:
            UserError: the token is wrong, the joiner's clock is off by more than ten minutes, its own networks overlap the node network, or the
                request is malformed; nothing was written.
        """
        cluster, hostname = self._cluster(), claims.line(request.hostname)
        role = role_of(request.token, cluster.join_tokens)
        if role is None:
            raise UserError("A valid join token is necessary to join this cluster")
        if request.availability and request.availability not in AVAILABILITIES:
            raise UserError(f'invalid Availability: "{request.availability}"')
        if request.feature_level < features.PREVIOUS:
            raise ReleaseTooOld(features.describe_refused(hostname or "this node", request.feature_level))
        self._check_clock(request.clock, request.hostname)
        self._check_node_network(cluster, request)
        if not request.host_net.has_wireguard and (
            encryption.of_all(cluster) or encryption.is_pending(cluster)
        ):
            raise UserError(f"{hostname or 'this node'} cannot join: {encryption.WITHOUT_WIREGUARD}")
        if request.used_vxlan_port == cluster.underlay.vxlan_port:
            raise UserError(
                f"{hostname or 'this node'} cannot join: its engine is in a Docker Swarm that also uses UDP "
                f"port {request.used_vxlan_port}. Leave that swarm first, or create this one with another "
                "--data-path-port (swarm_data_path_port)"
            )
        too_low = features.too_low(
            request.feature_level, self._store.feature_level, request.hostname or "this node"
        )
        if role == "manager" and too_low:
            raise ReleaseTooOld(f"this node cannot join as a manager: {too_low}")
        node_id = self._new_id()
        cert, ends = await self._sign(cluster, request.csr, Subject(node_id, role, cluster.id))
        node = Node(
            id=node_id,
            spec=NodeSpec(role=role, availability=request.availability or "active"),
            role=role,
            description=NodeDescription(hostname=hostname),
            status=NodeStatus(message="waiting for the node's first session"),
            cert_not_after=ends,
            cert_keys=(ca.key_digest(cert),),
        )
        by = f"{hostname or 'a host'} with the join token for {role}s"
        await self._propose((Group(f"node/{node_id}", (Put(node, 0),)),), by)
        warnings = tuple(subnets.warnings(self._store.networks.all(), request.host_net))
        return Issued(node_id, cluster.id, role, cert, managers(self._store), cluster.root_ca.cert, warnings)

    async def renew(self, caller: Subject, csr: bytes, owned: bytes = b"") -> Issued:
        """A new certificate for a member, with the role that its record has now. ``owned``: the digest of the key that it has proved to own."""
        while True:
            cluster = self._cluster()
            node = self._store.nodes.get(caller.node_id)
            if node is None:
                raise NotFound(f"node {caller.node_id} not found when attempting to renew certificate")
            cert, ends = await self._sign(cluster, csr, Subject(node.id, node.role, cluster.id))
            key = ca.key_digest(cert)
            before = owned or next((known for known in node.cert_keys if known != key), b"")
            keys = (key, before) if before else (key,)
            changed = msgspec.structs.replace(node, cert_not_after=ends, cert_keys=keys)
            result = await self._propose((Group(f"node/{node.id}", (Put(changed, node.version),)),))
            if result.accepted[0]:
                return Issued(
                    node.id, cluster.id, node.role, cert, managers(self._store), cluster.root_ca.cert
                )

    async def reissue(self, request: ReissueRequest) -> Issued:
        """Like ``renew``, for a member whose certificate is not accepted any more: it has expired, or is of a former root. One of its last two
        will do, because a host may fail before it has saved the last one. Older ones may have been stolen with a disk or a backup.

        Raises:
            NodeRemoved: the node is no longer part of the swarm.
            PermissionDenied: the caller did not prove that it owns the node's certificate.
        """
        cluster = self._cluster()
        try:
            subject, key = ca.subject_of(request.cert), ca.key_digest(request.cert)
            proven = ca.is_proof(request.cert, request.csr, request.proof)
        except ValueError as err:
            raise UserError(f"malformed request: {err}") from err
        if subject.cluster_id != cluster.id:
            raise PermissionDenied("Permission denied: the certificate belongs to another cluster")
        node = self._store.nodes.get(subject.node_id)
        if node is None:
            raise NodeRemoved(f"Permission denied: node {subject.node_id} was removed from swarm")
        known = key in node.cert_keys or (
            self._is_last_certificate(node, ca.life_of(request.cert).ends)
            and ca.issued_by(request.cert, cluster.root_ca.cert)
        )
        if not proven or not known:
            raise PermissionDenied(
                f"Permission denied: this is not the latest certificate of node {node.id}. If its host was "
                "restored from an older copy, let it leave the swarm and join again"
            )
        self._check_clock(request.clock, node.description.hostname)
        log.info("issuing a certificate to a node whose old one is no longer valid", extra={"node": node.id})
        return await self.renew(subject, request.csr, key)

    def _cluster(self) -> Cluster:
        cluster = self._store.cluster
        if cluster is None:
            raise Unavailable("the cluster is still being prepared, try again")
        return cluster

    async def _sign(self, cluster: Cluster, csr: bytes, subject: Subject) -> tuple[bytes, int]:
        return await external.sign(cluster, csr, subject, self._source, self._signer)

    def _check_node_network(self, cluster: Cluster, request: IssueRequest) -> None:
        node_network, room = cluster.underlay.node_network, cluster.underlay.last_number
        if sum(1 for node in self._store.nodes.all() if node.number) >= room:
            raise UserError(
                f"this swarm's node network {node_network} has room for {room} hosts, and is full. Remove "
                "nodes that are gone for good with docker node rm, and join again"
            )
        try:
            use = subnets.use_of(node_network, request.host_net)
        except ValueError as err:
            raise UserError(f"malformed request: {err}") from err
        if use:
            raise UserError(
                f"{request.hostname or 'this node'} cannot join: it {use}, which overlaps this swarm's node network {node_network}. Change the host's "
                "address, route or name server; the node network can only be chosen for a new swarm (swarm_node_network)"
            )

    def _check_clock(self, clock: int, hostname: str) -> None:
        if not clock:
            return
        off = clock - self._source.now()
        if abs(off) > MAX_CLOCK_DIFFERENCE:
            way = "ahead of" if off > 0 else "behind"
            raise UserError(
                f"the clock of {hostname or 'this node'} is {abs(off) // defaults.SECOND} s {way} the "
                "manager's, so certificates would not be valid. Set the clock (for example with chrony) and "
                "try again"
            )
