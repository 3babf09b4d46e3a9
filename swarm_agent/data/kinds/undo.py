"""An undo: the data of a failover whose tasks cannot start goes back, if that certainly loses nothing. Pure.

1. Only an automatic failover that lost no write and emptied no volume records its ``source``.
2. The source is forgotten once a writer has started, or any other operation has tried to replace the data.
   So there is no attempt after a user's choice.
3. An attempt begins when a writer has failed to start, none is starting, and the source can run the tasks.
   It takes the whole group, which must still consist of the same volumes.
4. While the tasks are held, both nodes compare their copy with the promoted snapshot. The leader's records
   cannot show an unreported start, a write from outside the swarm, or a source with an older disk.
5. After any error the data stays where it is. A failed comparison or a cancellation is final. After other
   errors, such as an unavailable node, the next attempt follows with a delay and takes all steps again.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.usage import ClusterUsage, takes_tasks
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volumes import has_copy
from swarm_agent.core.store import View
from swarm_agent.data.engine import handover, operations
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.steps import RETRY, RULES, compute_retry_delay
from swarm_agent.data.failover import rules, standby_ranking
from swarm_agent.data.kinds import arrival
from swarm_agent.data.kinds.move import MoveKind
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.placement import fit


def get_undoable(volume: ManagedVolume) -> VolumeOperation | None:
    """Return the failover that may yet be undone. Both nodes keep its snapshot until then."""
    failover = volume.results.get("failover")
    return failover if failover and failover.source and not failover.error else None


def is_return(volume: ManagedVolume, operation: VolumeOperation) -> bool:
    """Return whether an operation undoes the volume's last failover. It is a move whose id begins alike."""
    failover = volume.results.get("failover")
    return failover is not None and (operation.kind, _get_failover_id(operation)) == ("move", failover.id)


def _get_failover_id(attempt: VolumeOperation) -> str:
    return attempt.id.partition("-")[0]


def is_latest(volume: ManagedVolume, failover: VolumeOperation) -> bool:
    """Return whether a failover has made the present owner, and nothing has replaced its data since."""
    others = filter(None, map(volume.results.get, ("move", "adopt", "restore")))
    is_replaced = any(one.finished_at > failover.finished_at and not one.error for one in others)
    return not failover.error and volume.owner == failover.target and not is_replaced


def forget_source(view: View, volume: ManagedVolume) -> ManagedVolume:
    """Return the record after rule 2. It is stored, because the tasks that show a start are reaped."""
    if (failover := get_undoable(volume)) is None or _may_return(view, volume, failover):
        return volume
    return _give_up(volume)


def _give_up(volume: ManagedVolume) -> ManagedVolume:
    return replace(
        volume, results={**volume.results, "failover": replace(volume.results["failover"], source="")}
    )


def _may_return(view: View, volume: ManagedVolume, failover: VolumeOperation) -> bool:
    others = filter(None, map(volume.results.get, ("move", "adopt", "restore")))
    kept = ((copy.node_id, copy.name, copy.at) for copy in volume.copies)
    return (
        volume.owner == failover.target
        and all(one.finished_at < failover.finished_at or is_return(volume, one) for one in others)
        and (failover.source, volume.id, failover.finished_at) in kept
        and not arrival.is_used(view, volume, failover)
        and not all(arrival.has_arrived(view, one) for one in managed.list_unit(view, volume))
    )


def find_deadline(volume: ManagedVolume) -> int:
    """Return when a writer that neither starts nor fails counts as failed; 0 if no return is possible."""
    failover = get_undoable(volume)
    return failover.finished_at + RULES["start"].timeout if failover else 0


def _get_last_attempt(volume: ManagedVolume) -> VolumeOperation | None:
    last = volume.results.get(UNDO.name)
    return last if last and is_return(volume, last) else None


def find_retry_time(volume: ManagedVolume) -> int:
    """Return when an interrupted return may begin again; 0 if there was none."""
    last = _get_last_attempt(volume)
    return last.finished_at + compute_retry_delay(last.failures, RETRY) if last else 0


def plan_undo(view: View, usage: ClusterUsage, volume: ManagedVolume, now: int) -> list[ManagedVolume]:
    """Begin the return of each volume of the group, if rule 3 holds."""
    failover = get_undoable(volume)
    members = list(map(view.volumes.get, data_map.list_group(view, volume.id))) if failover else []
    group = [one for one in members if one is not None and one.operation is None]
    if (
        failover is None
        or len(group) < len(members)
        or any(_describe_obstacle(view, one, failover.id) for one in group)
    ):
        return []
    has_failed = now >= find_deadline(volume) or any(describe_failure(view, one, failover) for one in group)
    tasks = (task for one in group for task in arrival.list_writer_tasks(view, one))
    is_starting = any(at_work(task) and task.status.state >= TaskState.STARTING for task in tasks)
    if not has_failed or is_starting or rules.find_outage(view, volume):
        return []
    if standby_ranking.find_group_misfit(view, usage, volume.id, usage.rows[failover.source]):
        return []
    last = _get_last_attempt(volume)
    failures = last.failures + 1 if last else 0
    operation = VolumeOperation(
        # With the same id, a node's late report of an earlier comparison would count for this attempt.
        id=f"{failover.id}-{failures}" if failures else failover.id,
        failures=failures,
        kind=UNDO.name,
        target=volume.owner,
        source=failover.source,
        snapshot=failover.snapshot,
        automatic=True,
    )
    return [UNDO.begin(one, operation, now) for one in group]


def _describe_obstacle(view: View, volume: ManagedVolume, failover_id: str) -> str:
    """Return why a volume cannot go back to the source of the failover with this id, or ""."""
    failover = get_undoable(volume)
    if failover is None or failover.id != failover_id or not _may_return(view, volume, failover):
        return "a task may have used the volume"
    source = view.nodes.get(failover.source)
    if source is None or not _is_back(source, volume):
        return f"node {managed.get_hostname(view, failover.source)} is unavailable"
    return ""


def _is_back(source: Node, volume: ManagedVolume) -> bool:
    pool = source.description.pool
    has_pool = pool is not None and not (pool.fault or pool.is_unchecked)
    return takes_tasks(source) and has_pool and has_copy(source, volume.id)


def describe_failure(view: View, volume: ManagedVolume, failover: VolumeOperation) -> str:
    """Return why a writer does not start on the new owner; "" if it still may."""
    owner = view.nodes.get(volume.owner)
    misfit = owner and fit.find_misfit(view, None, data_map.list_writers(view, volume.id), owner)
    is_pending = misfit and misfit.kind >= fit.MisfitKind.PATH  # such a task may never be assigned
    return misfit.text if misfit and is_pending else arrival.find_failure(view, volume, failover)


class UndoKind(MoveKind):
    """Takes the data back to its former owner. It is stored as a move that has changed the owner."""

    steps = ("stop", "seal", "compare", "compare-source", "return")

    def end_step(self, view: View, members: list[Member], error: str, now: int) -> list[ManagedVolume]:
        first = members[0][1]
        if first.steps[0] == "return" and not error:
            error = max(_describe_obstacle(view, volume, _get_failover_id(first)) for volume, _ in members)
            if not error:
                return [self._hand_back(view, *member, now) for member in members]
        if not error:
            return super().end_step(view, members, error, now)
        ended = [self.abort(view, *member, error, now) for member in members]
        return list(map(_give_up, ended)) if any(_is_final(operation) for _, operation in members) else ended

    def _hand_back(
        self, view: View, volume: ManagedVolume, operation: VolumeOperation, now: int
    ) -> ManagedVolume:
        """Make the source the owner again. Both copies equal the snapshot, so the other node is a standby."""
        returned = handover.hand_over(
            view, volume, operation.source, now, is_complete=True, snapshot=operation.snapshot, is_swap=True
        )
        return self.finish(
            returned, replace(operation, steps=(), target=operation.source, source=volume.owner), now
        )


UNDO = UndoKind()


def _is_final(operation: VolumeOperation) -> bool:
    """Return whether a node has reported a failed comparison, or the user has cancelled the return."""
    is_compared = operation.steps[0] in ("compare", "compare-source")
    return operation.error == operations.CANCELLED or (is_compared and bool(operation.error))
