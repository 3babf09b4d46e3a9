"""Who may call a manager, and who may open a Raft link to it, by what this manager knows of the cluster. TLS has checked the certificate before."""

from __future__ import annotations

from collections.abc import Callable

from swarm_agent.core.ca.ca import Presented, Subject
from swarm_agent.core.objects.errors import NodeRemoved, PermissionDenied
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.raft import RaftStatus
from swarm_agent.core.store import Store


class AccessControl:
    """The checks run on both event loops, so they read single rows only. ``status``: Raft's; None before it has started."""

    def __init__(
        self,
        cluster_id: str,
        store: Store,
        status: Callable[[], RaftStatus | None],
        now: Callable[[], int],
        is_last_certificate: Callable[[Node, int], bool],
    ) -> None:
        self._cluster_id = cluster_id
        self._store = store
        self._status = status
        self._now = now
        self._is_last_certificate = is_last_certificate
        self.was_off = False  # this manager's own certificate had expired when it started

    def admit(self, caller: Subject) -> None:
        """The check for every call and every Raft link."""
        if caller.cluster_id != self._cluster_id:
            raise PermissionDenied("Permission denied: remote certificate belongs to another cluster")
        cluster = self._store.cluster
        if cluster is not None and caller.node_id in cluster.removed_nodes:
            raise NodeRemoved(f"Permission denied: node {caller.node_id} was removed from swarm")

    def admit_call(self, caller: Subject, *, workers: bool) -> None:
        """The check for every call, after that of the certificate's role. ``workers``: whether they may make this call. A joining manager has no node
        table yet, and relies on the certificate alone."""
        self.admit(caller)
        if self._store.cluster is None:
            return
        node = self._store.nodes.get(caller.node_id)
        if node is None:
            raise PermissionDenied(f"Permission denied: node {caller.node_id} is not known here")
        if not workers and node.role != "manager":
            raise PermissionDenied(f"Permission denied: node {caller.node_id} is not a manager")

    def admit_date(self, peer: Presented) -> None:
        """The check of a certificate's date, at both ends of a Raft link.

        Managers that were off for longer than their certificates last need each other to renew them. So an expired one is accepted if it is one of
        the last two that its node was issued. A manager without a leader may not know which these are: it accepts any, but only if it was off itself.
        """
        if peer.ends > self._now():
            return
        status = self._status()
        if self.was_off and (status is None or status.leader is None):
            return
        node = self._store.nodes.get(peer.subject.node_id)
        if node is None or not (peer.key in node.cert_keys or self._is_last_certificate(node, peer.ends)):
            raise PermissionDenied(
                f"Permission denied: the certificate of node {peer.subject.node_id} has expired"
            )

    def admit_link(self, peer: Presented) -> None:
        """The check for Raft links, which are for members only: a demoted node is refused even while its certificate is valid.

        The members and the node table arrive through Raft. A manager that was away during a promotion could therefore refuse the very leader
        that would tell it about that promotion. So nobody is refused while no leader is known, and a known leader never is.
        """
        caller = peer.subject
        self.admit(caller)
        self.admit_date(peer)
        node, status = self._store.nodes.get(caller.node_id), self._status()
        if status is None or node is None or node.role == "manager":
            return
        if status.leader is None or caller.node_id == status.leader.node_id:
            return
        if all(m.node_id != caller.node_id for m in status.members):
            raise PermissionDenied(f"Permission denied: node {caller.node_id} is not a manager")
