"""Cancels a volume's operation, or else the verification of its backups. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.remedies import FORCE
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.kinds import verify
from swarm_agent.data.map import managed


def plan_cancellation(planner: OperationPlanner, name: str, *, force: bool) -> list[ManagedVolume]:
    """Give the operation an error, with which the controller then ends it for all of its volumes."""
    view = planner.view
    volume = view.volumes.get(name) or planner.load(name)
    operation = volume.operation
    if operation is None:
        return [verify.cancel(volume, planner.now)] if volume.verification else []
    members = operations.list_group(view, volume)
    if any(operations.is_irrevocable(*member) for member in members):
        busy = (other.target for _, other in members if not other.done and not other.error)
        working = next((node_id for node_id in busy if not lost_node(view.nodes.get(node_id))), "")
        if not force or working:
            host = managed.get_hostname(view, working or operation.target)
            raise FailedPrecondition(
                f"node {host} is replacing the data of volume {name}: "
                f"wait, or {FORCE} if it is down or has reported an error"
            )
    return [operations.update(volume, replace(operation, error=operations.CANCELLED))]
