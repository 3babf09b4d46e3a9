"""Decides whether a host's plan is ready for a task's container. Pure."""

from __future__ import annotations

from swarm_agent.core.network.model.contract import AttachRequest, TaskAddress
from swarm_agent.core.network.model.plan import LocalTask, Plan, plan_task
from swarm_agent.core.objects.spec.local_networks import BRIDGE


def missing_for(req: AttachRequest, current: Plan) -> str:
    """What this host still lacks before the task's container can be created; "" if nothing."""
    if current.node is None:
        return (
            "the node network is not up on this node yet, because the node has not received its network "
            "settings"
        )
    absent = [network_id for network_id, _, _ in req.overlays if network_id not in current.overlays]
    absent += [id_ for id_, _ in req.local if id_ != BRIDGE and id_ not in current.local_networks]
    if absent:
        return (
            f"network {', '.join(absent)} is not on this node yet, because the node has not received its "
            "settings"
        )
    for network_id, _, _ in req.overlays:
        if why := current.overlays[network_id].lacks_ipv6:
            return f"network {network_id} has IPv6, {why}"
    if req.task_id in current.tasks and current.tasks[req.task_id].restricted and not current.node.guarded:
        return f"task {req.task_id} belongs to a restricted stack, and this node has no source guard"
    task = attached_task(req, current)
    if task is not None and task.internal and task.address not in current.node.internal:
        return (
            f"task {req.task_id} cannot be attached yet, because this node has not received the rules that "
            "keep it in its internal networks"
        )
    if task is not None and req.hostname and req.task_id not in current.tasks:
        return (
            f"task {req.task_id} needs its own gateway network, whose settings this node has not received yet"
        )
    if task is not None and req.net_admin and current.node.guarded and req.task_id not in current.tasks:
        return f"this node has not yet received whether task {req.task_id} is exempt from the source guard"
    return ""


def is_exempt(req: AttachRequest, current: Plan) -> bool | None:
    """Whether the source guard exempts the container for good. None: only once its stack has no policy."""
    task = current.tasks.get(req.task_id)
    return None if req.net_admin and task is not None and task.restricted else req.net_admin


def attached_task(req: AttachRequest, current: Plan) -> LocalTask | None:
    """A task as its request describes it; None without an address on the node network."""
    if req.node_address is None:
        return None
    networks = (*(network_id for network_id, _, _ in req.overlays), *(id_ for id_, _ in req.local))
    return plan_task(
        TaskAddress(
            req.task_id, req.node_address, networks, req.servers, stack=req.stack, isolated=req.isolated
        ),
        {**current.overlays, **current.local_networks},
        {},
        beside=any(_leads_out(id_, current) for id_, _ in req.local),
    )


def _leads_out(network_id: str, current: Plan) -> bool:
    """Whether containers get their default route from this local network."""
    return network_id == BRIDGE or not current.local_networks[network_id].internal
