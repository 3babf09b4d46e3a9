"""The fields of records on which the network view depends; other changes derive no entry again. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.dispatcher.assignments import holds_addresses, may_be_placed
from swarm_agent.core.dispatcher.compose_names import read_rules
from swarm_agent.core.dispatcher.published_ports import published
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.ports import map_addresses
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Node, Service, Task


def list_networks(task: Task) -> tuple[str, ...]:
    """The networks of a task, while it holds its addresses."""
    return tuple(part.network_id for part in task.networks) if holds_addresses(task) else ()


def select_placement(task: Task) -> tuple[str, tuple[str, ...]]:
    return (task.node_id, list_networks(task))


def may_be_kept(task: Task) -> bool:
    """Whether other rows decide if the task receives traffic (``assignments.kept``)."""
    return task.status.state == TaskState.RUNNING and task.desired_state == TaskState.SHUTDOWN


def select_of_task(task: Task) -> tuple[object, ...]:
    """The fields of a task that appear in entries, or decide whether its predecessor stays a backend."""
    state = task.status.state
    return (
        state == TaskState.RUNNING,
        state == TaskState.STARTING,
        task.status.message_code == Cause.DATABASE_STARTING,
        state.terminal,
        task.desired_state,
        task.node_id,
        task.node_address,
        task.networks,
        task.status.ports,
        task.status.addresses,
        state in (TaskState.STARTING, TaskState.RUNNING) and task.status.container,
        task.cause,
        task.displaced,
        not task.node_id and may_be_placed(task),
        task.revision_id,
        task.service_name,
        task.service_labels.get(STACK_LABEL),
    )


def select_of_service(service: Service) -> tuple[object, ...]:
    chosen = options(service.spec.labels)
    routing = (chosen.balance, chosen.publish_tasks, map_addresses(service.spec), chosen.publish_handover)
    names = (service.spec.name, service.spec.labels.get(STACK_LABEL), list_service_networks(service))
    is_job = defaults.is_job(service.spec)
    return (
        service.endpoint,
        service.revision_id,
        names,
        is_job,
        routing,
        chosen.publish_allow,
        read_rules(service),
    )


def select_for_tasks(service: Service) -> tuple[object, ...]:
    """The fields of a service that affect the entries of its tasks."""
    return (
        published(service, "host"),
        map_addresses(service.spec),
        options(service.spec.labels).publish_allow,
        defaults.is_job(service.spec),
        read_rules(service),
    )


def select_of_node(node: Node) -> tuple[object, ...]:
    """The fields of a node that appear in entries, or decide whether its replaced tasks stay backends."""
    away = node.status.state == NodeState.DOWN
    kept_ = (away, away and node.status.fenced, node.status.is_silent)
    about = node.description
    reached = (node.data_addr, addresses((node,)), about.mtu, about.ipv6, about.tunnel_key, about.tunnel_port)
    return (
        node.number,
        reached,
        kept_,
        node.spec.availability == "drain",
        select_template_inputs(node),
        about.subnets,
    )


def list_routed(node: Node | None) -> tuple[str, ...]:
    """The IPv4 subnets to which a node has routes of its own."""
    subnets = node.description.subnets if node is not None else ()
    return tuple(one.subnet for one in subnets if ":" not in one.subnet)


def select_template_inputs(node: Node) -> tuple[object, ...]:
    """The fields of a node that the host names of its tasks can contain."""
    about = node.description
    return (about.hostname, about.architecture, about.os, frozenset(node.spec.labels.items()))


def list_service_networks(service: Service | None) -> tuple[str, ...]:
    """The networks in a service's spec, and those on which it still has a virtual IP."""
    if service is None:
        return ()
    vips = service.endpoint.virtual_ips if service.endpoint is not None else ()
    targets = (one.target or "" for one in service.spec.task_template.networks or ())
    return tuple(dict.fromkeys((*(vip.network_id for vip in vips), *targets)))


def addresses(nodes: Iterable[Node]) -> tuple[tuple[str, ...], tuple[int, ...]]:
    """All known addresses of nodes, and the ports of managers, according to their records."""
    found: set[str] = set()
    ports: set[int] = set()
    for node in nodes:
        found |= {node.data_addr, node.status.addr, *node.description.addresses}
        for place in (node.manager_addr, node.rpc_addr):
            host, _, port = place.rpartition(":")
            found.add(host.strip("[]"))
            if port.isdigit():
                ports.add(int(port))
    return tuple(sorted(found - {""})), tuple(sorted(ports))
