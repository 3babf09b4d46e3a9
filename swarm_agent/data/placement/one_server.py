"""Gives each data directory at most one database server, across replicas, services and stacks. Pure.

1. A new replica waits if another server has the only copy of its directory, or of its SQL database.
2. A node is rejected if another replica or service has a server on its copy of the directory, or if another
   service owns that copy by its claim.
3. A task gets its node only when no other task can have the directory open. On shared storage, that includes
   the tasks of all nodes, also of lost ones. The next task of a slot may be prepared meanwhile.
4. A prepared task starts only when the previous tasks of its slot have ended, however long that takes.

The last two rules also hold for any program that ``single_writer`` covers.
"""

from __future__ import annotations

import shlex
from dataclasses import dataclass

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.extensions import StartDelay, TaskHold
from swarm_agent.core.control.scheduler.feasibility import on_nodes
from swarm_agent.core.control.scheduler.pipeline import (
    NodeCheck,
    PlacementFilter,
    PlacementRequest,
    TaskBinding,
)
from swarm_agent.core.control.scheduler.usage import NodeUsage
from swarm_agent.core.control.tasks import live, lost_node
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects import data_mounts
from swarm_agent.core.objects.databases.directories import list_possible
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Node, Reason, Revision, Service, Task
from swarm_agent.core.objects.volumes import describe_data
from swarm_agent.core.store import View
from swarm_agent.data.map import claims, servers
from swarm_agent.data.map.servers import DirectoryUse
from swarm_agent.data.placement import single_writer


@dataclass(frozen=True)
class ServerCheck(NodeCheck):
    code = "server"

    service_id: str  # if its replicas have the same directory
    taken: frozenset[str]  # ids of the nodes on which other services use or own it

    def accepts(self, node: Node, use: NodeUsage) -> bool:
        return node.id not in self.taken and not use.by_service.get(self.service_id)

    def explain(self, nodes: int) -> str:
        return on_nodes("another database server uses the data directory")(nodes)


class ServerFilter(PlacementFilter):
    """Applies the first three rules."""

    def may_bind(self, view: View, service: Service | None, revision: Revision) -> bool:  # noqa: ARG002
        if service is None or defaults.is_job(service.spec):
            return False
        template = data_mounts.complete_revision(service, revision)
        return bool(list_possible(defaults.container(template))) or servers.has_one_server(service)

    def bind(self, tx: Transaction, request: PlacementRequest) -> TaskBinding:
        service = tx.view.services.get(request.task.service_id)
        if service is None:
            return TaskBinding()
        if text := servers.describe_split(tx.view, service, request.task):
            return TaskBinding(wait=(_wait(tx, text),))
        use = servers.find_only_copy(tx.view, service, request.task) or _find_occupant(
            tx.view, service, request.task
        )
        return TaskBinding(wait=(_wait(tx, servers.describe_second_server(use, service)),) if use else ())

    def build_check(self, view: View, service: Service, revision: Revision) -> NodeCheck | None:
        if not self.may_bind(view, service, revision):
            return None
        common = servers.list_common(service, data_mounts.complete_revision(service, revision))
        taken = frozenset(use.node.id for use in servers.list_rivals(view, service, common))
        has_replicas = bool(common) and not slot_volumes.has_one_slot(service)
        return ServerCheck(service.id if has_replicas else "", taken) if has_replicas or taken else None

    def prepare(self, tx: Transaction, request: PlacementRequest, node: Node) -> Reason | None:
        view, task = tx.view, request.task
        if (service := view.services.get(task.service_id)) is None:
            return None
        namesakes = (use for use in servers.list_namesakes(view, service) if use.node.id == node.id)
        for use in (*_list_blocking(view, task, node), *namesakes):
            is_held = task.desired_state == TaskState.READY and _is_same_slot(use.task, task)
            if not is_held or lost_node(use.node):
                return _wait(tx, _describe_open(use, task))
        own = servers.list_own(view, task, node)
        owners = (
            (use for use in servers.list_owners(view, service, own) if use.node.id == node.id) if own else ()
        )
        return next((_wait(tx, servers.describe_second_server(use, service)) for use in owners), None)


class ServerHold(TaskHold):
    """Applies the last rule."""

    def delay_start(self, tx: Transaction, service: Service, task: Task) -> StartDelay | None:  # noqa: ARG002
        node = tx.view.nodes.get(task.node_id)
        for use in _list_blocking(tx.view, task, node) if node else ():
            # The orchestrator stops a task that is live or displaced only after this hold has passed.
            is_stopping = not (live(use.task) or use.task.displaced)
            if _is_same_slot(use.task, task) and (is_stopping or lost_node(use.node)):
                return StartDelay(_describe_open(use, task))
        return None

    def delays_orphaning(self, view: View, task: Task) -> bool:
        node = view.nodes.get(task.node_id)
        if node is None:
            return False
        own = servers.list_own(view, task, node).items()
        return any(servers.is_shared_on(node, *one) for one in own) or single_writer.is_writing(
            view, task, node
        )


def _find_occupant(view: View, service: Service, task: Task) -> DirectoryUse | None:
    """Return the server of another service that has the copy for which a task waits."""
    others = servers.list_rivals(view, service, servers.list_own(view, task, None))
    awaited = claims.list_awaited(view, service, task) if others else []
    return next((one for one in others if any(c.current.node_id == one.node.id for c in awaited)), None)


def _is_same_slot(one: Task, other: Task) -> bool:
    return (one.service_id, one.slot_key) == (other.service_id, other.slot_key)


def _list_blocking(view: View, task: Task, node: Node) -> list[DirectoryUse]:
    """Return the other tasks that may have the same files open as this task would on this node."""
    uses = (
        use for use in servers.list_open(view, servers.list_own(view, task, node)) if use.task.id != task.id
    )
    found = [
        use
        for use in uses
        if use.node.id == node.id or servers.is_shared_on(use.node, use.directory, use.mount)
    ]
    return found or single_writer.list_blocking(view, task)


def _wait(tx: Transaction, text: str) -> Reason:
    return Reason(code="volume", nodes=len(tx.usage.rows), text=text)


def _describe_open(use: DirectoryUse, task: Task) -> str:
    is_database, host = bool(use.directory.program), use.node.description.hostname
    data = (
        f"the database in {use.directory.describe(use.mount)}"
        if is_database
        else describe_data(use.directory.place)
    )
    is_previous = use.task.service_name == task.service_name and use.task.slot_key == task.slot_key
    user = "the previous task" if is_previous else use.name_task(task.service_labels)
    if not lost_node(use.node):
        return f"{data} is still in use by {user} on node {host}"
    text = (
        f"{data} may still be in use by {user} on node {host}, which is down: wait for that node, or switch "
        f"its host off and run docker node rm {shlex.quote(host)}"
    )
    return text if is_database else f"{text}. {single_writer.OPT_OUT}"
