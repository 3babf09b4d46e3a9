"""Updates and removes nodes."""

from __future__ import annotations

import msgspec

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result, write_spec, write_until
from swarm_agent.core.api.resolve import resolve_as_docker
from swarm_agent.core.control.changes import NodeRemoval
from swarm_agent.core.control.node_removal import list_removal
from swarm_agent.core.control.tasks import runs_under_lease
from swarm_agent.core.http.server import Response
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import RemoveNode, UpdateNode
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import FailedPrecondition, NotLeading
from swarm_agent.core.objects.leases import get_fence_s
from swarm_agent.core.objects.spec import validate
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.store import Delete, Put

DEMOTION_S = 10.0


async def update(backend: Leader, command: UpdateNode) -> Response:
    spec = command.spec
    node = resolve_as_docker(backend.store, Node, command.node)
    validate.node(spec)
    with backend.admission.check_around(backend.store, msgspec.structs.replace(node, spec=spec)):
        if node.spec.role == "manager" and spec.role == "worker":
            _may_demote(backend, node)
    set_result(backend, Response())
    await write_spec(
        backend,
        Node,
        node.id,
        command.version,
        f"node/{node.id}",
        lambda now: [Put(msgspec.structs.replace(now, spec=spec), now.version)],
    )
    return Response()


def _may_demote(backend: Leader, node: Node) -> None:
    managers = [n for n in backend.store.nodes.all() if n.spec.role == "manager"]
    if len(managers) == 1:
        raise FailedPrecondition("attempting to demote the last manager of the swarm")
    replica = backend.manager.replica
    if replica.may_lose(node.id):
        return
    refusal = "can't remove member from the raft: this would result in a loss of quorum"
    joining = [n for n in managers if n.id != node.id and not replica.has_voter(n.id)]
    if joining:
        refusal += (
            f", because the new manager {joining[0].description.hostname or joining[0].id} is still joining. "
            "Try again when docker node ls shows it as Reachable"
        )
    raise FailedPrecondition(refusal)


async def remove(backend: Leader, command: RemoveNode) -> Response:
    id_ = resolve_as_docker(backend.store, Node, command.node).id
    await _wait_for_demotion(backend, id_)

    def decide() -> list[Put | Delete]:
        node = resolve_as_docker(backend.store, Node, id_)
        _may_remove(backend, node, force=command.force)
        _may_be_forgotten(backend, node)
        if not command.force:
            backend.admission.check(backend.store, NodeRemoval(node))
        return list_removal(backend.store, node, backend.now(), backend.controllers.extensions)

    set_result(backend, Response())
    await write_until(backend, f"node/{id_}", decide)
    return Response()


def _is_leaving_raft(backend: Leader, node: Node | None) -> bool:
    if node is None or (node.role, node.spec.role) != ("manager", "worker"):
        return False
    return backend.manager.replica.has_member(node.id)


async def _wait_for_demotion(backend: Leader, node_id: str) -> None:
    """Wait until a demoted node is out of Raft, because a voter's links need its record.

    Raises:
        NotLeading: the next leader has to take the command, as when this manager is the demoted one.
    """

    def is_pending() -> bool:
        return _is_leaving_raft(backend, backend.store.nodes.get(node_id))

    if not is_pending():
        return
    replica = backend.manager.replica
    await replica.wait_until(
        lambda: not (replica.is_leader and is_pending()), DEMOTION_S, f"for the demotion of node {node_id}"
    )
    if not replica.is_leader:
        raise NotLeading


def _may_remove(backend: Leader, node: Node, *, force: bool) -> None:
    if node.spec.role == "manager" or _is_leaving_raft(backend, node):
        raise FailedPrecondition(
            f"node {node.id} is a cluster manager and is a member of the raft cluster. "
            "It must be demoted to worker before removal"
        )
    if node.status.state != NodeState.DOWN and not force:
        raise FailedPrecondition(f"node {node.id} is not down and can't be removed")


def _may_be_forgotten(backend: Leader, node: Node) -> None:
    """Refuse to remove a node that may still run a leased task: nothing waits for the tasks of a removed node, so it could run beside its replacement."""
    if node.status.fenced:
        return
    for task in backend.store.tasks.by("node", node.id):
        if runs_under_lease(backend.store, task) and not task.status.state.terminal:
            what = f"the strict singleton {task.service_name}"
            if task.lease:
                what = f"a task of {task.service_name}, whose volume fails over automatically"
            fence_s = get_fence_s(is_long=node.status.long_lease)
            raise FailedPrecondition(
                f"node {node.id} may still run {what}. Shut the node down, or let it stop the task. Try "
                f"again once the task has ended, which is at most {fence_s:g} s after the last contact with "
                "the node"
            ).with_cause(Cause.MAY_BE_WRITING)
