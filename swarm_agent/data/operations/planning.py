"""Checks a request for an operation, from an operator or a policy, and returns the records that begin it.

Pure. Whatever can be known in advance is refused here, before a task is stopped.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.feasibility import state_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage, takes_tasks
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volumes import find_details
from swarm_agent.core.store import View, rehearsal
from swarm_agent.data.engine.planning import FAILURE_MEMORY, OperationPlanner, check_tool
from swarm_agent.data.kinds import verify
from swarm_agent.data.map import data_map, managed, other_copies
from swarm_agent.data.map.groups import VolumeUser
from swarm_agent.data.operations import operations
from swarm_agent.data.placement import fit


def _get_tool(volume: ManagedVolume) -> str:
    return "btrfs" if volume.replicated else "rsync"


class VolumePlanner(OperationPlanner):
    """Each ``plan_`` method returns the changed records, if any, or raises UserError."""

    def __init__(
        self, view: View, usage: ClusterUsage, now: int, id_: str, *, automatic: bool = False
    ) -> None:
        super().__init__(view, usage, now, id_, automatic=automatic)
        self._view = view
        self._usage = usage
        self._now = now
        self._blank = VolumeOperation(id=id_, kind="", target="", automatic=automatic)

    def plan_cancellation(self, name: str, *, force: bool) -> list[ManagedVolume]:
        volume = self._view.volumes.get(name) or self.load(name)
        operation = volume.operation
        if operation is None:
            return [verify.cancel(volume, self._now)] if volume.verification else []
        members = operations.list_group(self._view, volume)
        if any(operations.is_irrevocable(*member) for member in members):
            busy = (other.target for _, other in members if not other.done and not other.error)
            working = next((id_ for id_ in busy if not lost_node(self._view.nodes.get(id_))), "")
            if not force or working:
                host = managed.get_hostname(self._view, working or operation.target)
                raise FailedPrecondition(
                    f"node {host} is replacing the data of volume {name}: "
                    "wait, or pass --force if it is down or has reported an error"
                )
        return [operations.update(volume, replace(operation, error=operations.CANCELLED))]

    def _begin(self, volume: ManagedVolume, **fields: object) -> ManagedVolume:
        self._check_idle(volume)
        operation = replace(self._blank, **fields)
        if (other := volume.operation) and other.kind == "backup":
            error = f"{other.steps[0]}: it gave way to another operation ({operation.kind})"
            volume = operations.finish(volume, replace(other, error=error), self._now)
        volume = replace(volume, operations=tuple(o for o in volume.operations if o.kind == "replicate"))
        last = volume.results.get(operation.kind)
        if last and last.error and self._now < last.finished_at + FAILURE_MEMORY:
            operation = replace(operation, failures=last.failures + 1)
        return operations.begin(volume, operation, self._now)

    def _classify_existing(self, volume: ManagedVolume, target: Node) -> str:
        if (copy := other_copies.map_former(volume).get(target.id)) is None:
            return "fail"
        return "replace" if volume.replicated and operations.is_superseded(copy) else "keep"

    def _describe_refusal(self, users: list[VolumeUser], node: Node) -> str:
        return fit.describe_move_refusal(self._view, self._usage, users, node)

    def _check_idle(self, volume: ManagedVolume) -> None:
        if volume.operation is not None and data_map.is_busy(volume):
            raise FailedPrecondition(
                f"volume {volume.id} has an operation in progress ({volume.operation.kind}): "
                f"wait for it, or run swarmctl volume cancel {volume.id}"
            ).with_cause(Cause.BACKUP_RUNNING if volume.operation.kind == "backup" else "")

    def _check_source(self, volume: ManagedVolume, tool: str) -> None:
        self._check_idle(volume)
        if managed.is_lost(self._view, volume):
            raise FailedPrecondition(managed.format_location(self._view, volume))
        check_tool(self._usage.rows[volume.owner], tool)

    def _check_plain(self, volume: ManagedVolume) -> None:
        details = find_details(self._view.nodes.get(volume.owner), volume.id)
        if details is not None and details.digest and not volume.replicated:
            raise FailedPrecondition(
                f"volume {volume.id} has a driver or driver options, so its data is stored outside Docker"
            )

    def _check_target(self, volume: ManagedVolume, target: Node, tool: str) -> None:
        check_tool(target, tool)
        if managed.find_host_path(self._view, volume.id):
            check_tool(target, "rsync")
        if target.id == volume.owner and volume.epoch:
            return
        if not takes_tasks(target):
            raise FailedPrecondition(f"node {target.description.hostname} is {state_of(target)}")
        if misfit := self._describe_refusal(data_map.list_users(self._view, volume.id), target):
            raise FailedPrecondition(misfit)

    def _check_fenced(self, volume: ManagedVolume, *, force: bool) -> None:
        if (
            not force
            and lost_node(self._view.nodes.get(volume.owner))
            and not managed.is_stopped(self._view, volume)
        ):
            if rehearsal.is_production_node(self._view, volume.owner):
                raise FailedPrecondition(
                    f"volume {volume.id} is on the production host {volume.hostname}, which this rehearsal "
                    "does not affect. Leave that host running, and pass --force"
                )
            raise FailedPrecondition(
                f"a task may still be writing to volume {volume.id} on {volume.hostname}. That node is "
                "down, but its tasks may not have stopped. Make sure that the host is off, then pass --force"
            )
