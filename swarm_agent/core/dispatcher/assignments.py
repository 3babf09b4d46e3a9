"""What a node is assigned, derived from the store: its tasks and what they need, and which tasks outlive the loss of their node. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import msgspec

from swarm_agent.core.ca.join_server import ManagerAddress
from swarm_agent.core.control.orchestrator.slot import FREED_BY_THE_OLD
from swarm_agent.core.control.service_logins import get_service_login
from swarm_agent.core.control.tasks import get_mounts, runs_under_lease
from swarm_agent.core.dispatcher.extensions import AssignmentAddition
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.labels.options import KEEP_IMAGES, options, swarm_label
from swarm_agent.core.objects.registries import login_for
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import DriverSpec
from swarm_agent.core.objects.stored.path_records import HOST_PATH
from swarm_agent.core.objects.stored.records import Revision, Service, Task
from swarm_agent.core.rpc.messages import Assignment, Piece
from swarm_agent.core.store import Change, Store, slot_index_key


def kept(store: Store, task: Task) -> bool:
    """Whether a task that is being replaced still receives traffic: its node is silent, but the task may well be running, and no other task of its
    slot runs yet. False if it ran under a lease that has expired, because then it has ended."""
    if task.status.state != TaskState.RUNNING or task.desired_state != TaskState.SHUTDOWN:
        return False
    if held(store, task):
        return True
    node = store.nodes.get(task.node_id)
    if node is None or not node.status.is_silent:
        return False
    if node.status.fenced and runs_under_lease(store, task):
        return False
    return not any(
        other.ready for other in store.tasks.by("slot", slot_index_key(task.service_id, task.slot_key))
    )


def held(store: Store, task: Task) -> bool:
    """Whether a task keeps running although it is to shut down, because its node was considered lost and has returned before the replacement runs.
    Stopping it now would leave the slot without a running task. Not for strict singletons, jobs and drained nodes, nor if the replacement waits
    for this task to end, nor for a leased task whose volume has failed over."""
    if task.status.state != TaskState.RUNNING or task.desired_state != TaskState.SHUTDOWN:
        return False
    node, service = store.nodes.get(task.node_id), store.services.get(task.service_id)
    if node is None or node.status.state == NodeState.DOWN or service is None:
        return False
    if node.spec.availability == "drain" or defaults.is_job(service.spec) or _singleton(store, task):
        return False
    mounted = map(store.volumes.get, get_mounts(store, task) if task.lease else ())
    if any(volume is not None and volume.owner != node.id for volume in mounted):
        return False
    slot = list(store.tasks.by("slot", slot_index_key(task.service_id, task.slot_key)))
    if not task.displaced or any(other.ready for other in slot):
        return False
    return any(_is_worth_waiting_for(other, task) for other in slot)


def _is_worth_waiting_for(new: Task, old: Task) -> bool:
    """Whether ``new``, or its next attempt, can make progress while ``old`` runs."""
    if new.desired_state > TaskState.RUNNING:
        return False
    if not new.node_id:
        return may_be_placed(new)
    # Before it starts a prepared task that must not overlap, the orchestrator clears ``displaced``.
    return new.desired_state == TaskState.READY or new.status.state.terminal or new.node_id != old.node_id


def may_be_placed(task: Task) -> bool:
    """Whether a task without a node waits only for the scheduler, or for a node to return or check a path."""
    codes = {reason.code for reason in task.reasons}
    is_temporary = "ready" in codes or codes == {HOST_PATH, "volume"}  # the node with its data
    return not codes or (is_temporary and codes.isdisjoint({*FREED_BY_THE_OLD, "affinity"}))


def told(store: Store, task: Task) -> Task:
    """The task as it is sent to its node."""
    if held(store, task):
        return msgspec.structs.replace(task, desired_state=TaskState.RUNNING)
    return task


def _singleton(store: Store, task: Task) -> bool:
    revision = store.revisions.get(task.revision_id)
    return revision is not None and revision.singleton


def holds_addresses(task: Task) -> bool:
    """Whether the task is on a node and has not ended."""
    return bool(task.node_id) and not task.status.state.terminal


def draining(task: Task) -> bool:
    """Whether the task is being stopped: it gets no new connections but keeps existing ones until it ends."""
    return task.status.state == TaskState.RUNNING and task.desired_state > TaskState.COMPLETE


def assignment(store: Store, task: Task, additions: Iterable[AssignmentAddition]) -> Assignment:
    service = store.services.get(task.service_id)
    if service is None:
        return Assignment(task)
    built = Assignment(
        task,
        list_logins(store, service, task),
        _drain(store, service, task) if draining(task) else 0,
        copies=store.cluster is not None and swarm_label(store.cluster.spec.labels, KEEP_IMAGES),
    )
    for add in additions:
        built = add(store, service, built)
    return built


def list_logins(store: Store, service: Service, task: Task) -> dict[str, tuple[str, ...]]:
    """Logins for the task's images: the swarm's own, which is renewed, then the one that came with the service."""
    revision = store.revisions.get(task.revision_id)
    if revision is None or task.desired_state > TaskState.COMPLETE:
        return {}
    image = defaults.container(revision.template).image or ""
    found = {}
    for one in (image, revision.pre_start.image if revision.pre_start is not None else ""):
        own = get_service_login(service, one)
        found[one] = tuple(filter(None, (login_for(one, store.logins.get), own)))
    return {one: logins for one, logins in found.items() if one and logins}


def _drain(store: Store, service: Service, task: Task) -> int:
    """How long a task that has to stop may serve its open connections. Not at all if no other task takes the new ones, because the service, or its port
    on this host, is away until this one has been replaced, nor if it is a strict singleton. The exception is a service whose new requests
    the reverse proxy holds meanwhile."""
    revision, chosen = store.revisions.get(task.revision_id), options(service.spec.labels)
    if revision is None or not task.node_address:
        return 0
    if any(route.hold for route in chosen.routes):
        return chosen.drain
    if revision.singleton or any(
        defaults.publish_mode(port) == "host" for port in revision.endpoint.ports or ()
    ):
        return 0
    return chosen.drain if store.tasks.tallies["ready"][service.id] else 0


ROTATING_LOGS = DriverSpec(name="json-file", options={"max-size": "10m", "max-file": "3"})


def default_log_driver(store: Store) -> DriverSpec | None:
    """The cluster's default log driver, for tasks that set none."""
    cluster = store.cluster
    return cluster.spec.task_defaults.log_driver if cluster is not None else None


def choose_log_driver(store: Store, task: Task) -> DriverSpec | None:
    """Return the driver of a task that sets none: the cluster's default, or else rotation if its engine has no limit."""
    if (of_cluster := default_log_driver(store)) is not None:
        return of_cluster
    node = store.nodes.get(task.node_id)
    service = store.services.get(task.service_id)
    if service is None or node is None or not node.description.unlimited_logs:
        return None
    return ROTATING_LOGS if options(service.spec.labels).logs == "rotate" else None


def with_log_driver(revision: Revision, log_driver: DriverSpec | None) -> Revision:
    """The revision as it is sent to nodes, with the default log driver filled in."""
    if log_driver is None or revision.template.log_driver is not None:
        return revision
    template = msgspec.structs.replace(revision.template, log_driver=log_driver)
    return msgspec.structs.replace(revision, template=template)


def pieces(store: Store, ids: Iterable[str]) -> Iterator[Piece]:
    """The contents with these ids, except those that no longer exist."""
    for id_ in ids:
        content = store.contents.get(id_)
        if content is None:
            continue
        owner = store.secrets.get(content.owner) or store.configs.get(content.owner)
        if owner is not None:
            yield Piece(id_, content.data, owner.spec.templating is not None)


def affects_managers(change: Change) -> bool:
    """Whether a node's change may alter the list of managers."""
    old, new = (
        (node.manager_addr, node.rpc_addr) if node is not None and node.role == "manager" else None
        for node in (change.old, change.new)
    )
    return old != new


def managers(store: Store) -> tuple[ManagerAddress, ...]:
    return tuple(
        ManagerAddress(n.id, n.manager_addr, n.rpc_addr)
        for n in sorted(store.nodes.by("role", "manager"), key=lambda n: n.id)
        if n.rpc_addr
    )
