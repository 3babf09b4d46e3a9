"""Creates the first records of a new cluster: root CA, join tokens, unlock key and first node.

Writes nothing and starts nothing: ``node.node`` does, and undoes it if it fails.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import msgspec

from swarm_agent.core.ca import ca
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.root import given_root, make_root, without_root
from swarm_agent.core.ca.tokens import new_tokens
from swarm_agent.core.ca.unlock import new_unlock_key
from swarm_agent.core.node.membership import MembershipRecord
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels import encryption
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import (
    ClusterSpec,
    EncryptionConfig,
    InitRequest,
    NetworkCreate,
    NodeSpec,
)
from swarm_agent.core.objects.stored.records import Cluster, Network, Node, NodeStatus, UnlockKey
from swarm_agent.core.objects.underlay import DEFAULT_ADDR_POOL, Underlay


class ManagerAddresses(NamedTuple):
    """The addresses and ports of the first manager."""

    host: str  # the address at which other nodes reach it
    data_addr: str
    listen_host: str
    join_port: int
    rpc_port: int


class Bootstrapped(NamedTuple):
    cluster: Cluster
    node: Node
    membership: MembershipRecord
    identity: NodeIdentity
    networks: tuple[Network, ...] = ()


def bootstrap(
    request: InitRequest,
    underlay: Underlay,
    place: ManagerAddresses,
    new_id: Callable[[], str],
    source: ca.Source,
    level: int,
) -> Bootstrapped:
    """A new cluster and its first node. ``source`` supplies all randomness."""
    node_id, cluster_id = new_id(), new_id()
    spec = defaults.cluster_defaults(request.spec or ClusterSpec())
    given = spec.ca_config
    if given.external_cas:
        raise InvalidSpec(
            "an external CA cannot be set while the swarm is created. Afterwards, run docker swarm ca "
            "--rotate --ca-cert FILE --external-ca protocol=cfssl,url=URL",
            "Spec.CAConfig.ExternalCAs",
        )
    if given.signing_ca_cert or given.signing_ca_key:
        root = given_root(given.signing_ca_cert or "", given.signing_ca_key or "", ca.moment(source))
        spec = msgspec.structs.replace(spec, ca_config=without_root(given))
    else:
        root = make_root(source)
    key, csr = ca.make_request(source)
    unlock = UnlockKey()
    if request.auto_lock_managers or spec.encryption_config.auto_lock_managers:
        unlock = UnlockKey(key=new_unlock_key(source.bits), version=1)
        spec = msgspec.structs.replace(spec, encryption_config=EncryptionConfig(auto_lock_managers=True))
    subject = ca.Subject(node_id, "manager", cluster_id)
    cert, ends = ca.sign(root, csr, subject, defaults.node_cert_expiry(spec), source)
    cluster = Cluster(
        id=cluster_id,
        spec=spec,
        root_ca=root,
        join_tokens=new_tokens(root.digest, source.bits),
        unlock=unlock,
        default_addr_pool=request.default_addr_pool or DEFAULT_ADDR_POOL,
        pool_given=bool(request.default_addr_pool) or request.subnet_size is None,
        subnet_size=request.subnet_size or 24,
        underlay=underlay,
        feature_level=level,
        encrypted=not encryption.is_opted_out(spec),
    )
    node, membership = _stands(
        cluster, place, node_id, cert, ends, availability=request.availability or "active"
    )
    ingress = Network(id=new_id(), spec=NetworkCreate(name="ingress", driver="overlay", ingress=True))
    return Bootstrapped(cluster, node, membership, NodeIdentity(key, cert, root.cert), (ingress,))


async def recover(
    cluster: Cluster, place: ManagerAddresses, new_id: Callable[[], str], source: ca.Source
) -> Bootstrapped:
    """A new first node for a cluster restored from a backup, with a certificate signed by the cluster's root. The cluster is unchanged."""
    from swarm_agent.core.ca import external  # noqa: PLC0415

    node_id = new_id()
    key, csr = ca.make_request(source)
    subject = ca.Subject(node_id, "manager", cluster.id)
    cert, ends = await external.sign(cluster, csr, subject, source, external.ExternalSigner(lambda: None))
    node, membership = _stands(cluster, place, node_id, cert, ends)
    return Bootstrapped(cluster, node, membership, NodeIdentity(key, cert, cluster.root_ca.cert))


def _stands(
    cluster: Cluster,
    place: ManagerAddresses,
    node_id: str,
    cert: bytes,
    ends: int,
    availability: str = "active",
) -> tuple[Node, MembershipRecord]:
    node = Node(
        id=node_id,
        spec=NodeSpec(role="manager", availability=availability),
        role="manager",
        status=NodeStatus(addr=place.host),
        manager_addr=f"{place.host}:{place.join_port}",
        rpc_addr=f"{place.host}:{place.rpc_port}",
        cert_not_after=ends,
        cert_keys=(ca.key_digest(cert),),
    )
    membership = MembershipRecord(
        cluster_id=cluster.id,
        node_id=node_id,
        role="manager",
        advertise_host=place.host,
        listen_host=place.listen_host,
        join_port=place.join_port,
        data_addr=place.data_addr,
        obeys_firewall=True,
        managers=(),
    )
    return node, membership
