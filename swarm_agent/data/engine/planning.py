"""What the plans of all kinds share: a volume's record, the checks of its nodes, and the beginning. Pure.

Whatever can be known in advance is refused by a plan, before a task is stopped. A plan returns the changed
records, if any, or raises UserError.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import state_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage, takes_tasks
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec, NotFound
from swarm_agent.core.objects.remedies import FORCE
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volumes import find_details
from swarm_agent.core.store import View, rehearsal
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.copies import is_superseded
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.map import data_map, managed, node_ranking, operation_traits, other_copies, sharing
from swarm_agent.data.map.data_map import PlaceEvidence
from swarm_agent.data.map.groups import VolumeUser
from swarm_agent.data.placement import fit

ENABLE = "set swarm_agent_volumes to true and run the playbook swarm.cluster.site"
FAILURE_MEMORY = 6 * 3600 * defaults.SECOND  # an older failure does not lengthen the delay of a retry


class OperationPlanner:
    """One request for an operation, from an operator or a policy."""

    def __init__(
        self, view: View, usage: ClusterUsage, now: int, id_: str, *, automatic: bool = False
    ) -> None:
        self.view = view
        self.usage = usage
        self.now = now
        self.id = id_
        self.automatic = automatic

    def load(self, name: str, source: str = "") -> ManagedVolume:
        """Return the record of a volume, stored or new. ``source``: the node whose copy is meant."""
        view = self.view
        _check_writers(view, name)
        evidence = ~PlaceEvidence.FORMER_CLAIM if source else PlaceEvidence.ANY
        volume, nodes = view.volumes.get(name), data_map.list_owners(view, name, evidence)
        hosts = ", ".join(sorted(managed.get_hostname(view, node_id) for node_id in nodes))
        if not nodes:
            raise NotFound(f"no node has a local volume named {name}: {managed.suggest_name(view, name)}")
        if source and source not in nodes:
            raise FailedPrecondition(
                f"volume {name} is on {hosts}, not on {managed.get_hostname(view, source)}"
            )
        if not source and len(nodes) > 1:
            raise InvalidSpec(f"volume {name} exists on {hosts}: choose one with --from")
        return volume or self.create(name, source or nodes.pop())

    def create(self, name: str, owner: str, epoch: int = 1) -> ManagedVolume:
        return ManagedVolume(
            id=name, owner=owner, hostname=managed.get_hostname(self.view, owner), epoch=epoch
        )

    def list_candidates(
        self, name: str, tool: str, names: Sequence[str] = (), *, failed: str = ""
    ) -> list[Node]:
        """Return the nodes that have a tool and can run the group's tasks, best first, and ``failed`` last.

        ``names``: the volumes to consider instead of the whole group.
        """
        view, usage, names = self.view, self.usage, names or data_map.list_group(self.view, name)
        nodes = node_ranking.list_fitting(view, usage, names, tool)
        users = data_map.list_group_users(view, names)
        return node_ranking.rank_nodes(
            view,
            usage,
            nodes,
            names,
            penalty=lambda node: (node.id == failed, fit.is_lacking(view, users, node)),
        )

    def build(self, kind: OperationKind, **fields: object) -> VolumeOperation:
        """Return an operation of this request that has not begun."""
        return replace(
            VolumeOperation(id=self.id, kind=kind.name, target="", automatic=self.automatic), **fields
        )

    def begin(self, kind: OperationKind, volume: ManagedVolume, **fields: object) -> ManagedVolume:
        """Begin an operation with these fields, in place of an automatic one that gives way."""
        check_idle(volume)
        if (other := volume.operation) and operation_traits.is_repairing(other):
            error = f"{other.steps[0]}: it gave way to another operation ({kind.name})"
            volume = operations.store_result(volume, replace(other, error=error), self.now)
        operation, last = self.build(kind, **fields), volume.results.get(kind.name)
        if last and last.error and self.now < last.finished_at + FAILURE_MEMORY:
            operation = replace(operation, failures=last.failures + 1)
        return kind.begin(replace(volume, operations=volume.replications), operation, self.now)

    def check_source(self, volume: ManagedVolume, tool: str) -> None:
        """Refuse a volume that is busy or lost, or whose owner lacks the tool."""
        check_idle(volume)
        if managed.is_lost(self.view, volume):
            raise FailedPrecondition(managed.format_location(self.view, volume))
        check_tool(self.usage.rows[volume.owner], tool)

    def check_plain(self, volume: ManagedVolume) -> None:
        details = find_details(self.view.nodes.get(volume.owner), volume.id)
        if details is not None and details.digest and not volume.replicated:
            raise FailedPrecondition(
                f"volume {volume.id} has a driver or driver options, so its data is stored outside Docker"
            )

    def check_target(self, volume: ManagedVolume, target: Node, tool: str) -> None:
        """Refuse a node that lacks the tool, or that would be a new owner and cannot run the tasks."""
        check_tool(target, tool)
        if managed.find_host_path(self.view, volume.id):
            check_tool(target, "rsync")
        if target.id == volume.owner and volume.epoch:
            return
        if not takes_tasks(target):
            raise FailedPrecondition(f"node {target.description.hostname} is {state_of(target)}")
        if misfit := self.describe_refusal(data_map.list_users(self.view, volume.id), target):
            raise FailedPrecondition(misfit)

    def describe_refusal(self, users: list[VolumeUser], node: Node) -> str:
        return fit.describe_move_refusal(self.view, self.usage, users, node)

    def check_fenced(self, volume: ManagedVolume, *, force: bool) -> None:
        """Refuse to replace the data of a lost owner whose tasks may still write."""
        if force or not lost_node(self.view.nodes.get(volume.owner)) or managed.is_stopped(self.view, volume):
            return
        if rehearsal.is_production_node(self.view, volume.owner):
            raise FailedPrecondition(
                f"volume {volume.id} is on the production host {volume.hostname}, which this rehearsal "
                f"does not affect. Leave that host running, and {FORCE}"
            ).with_cause(Cause.MAY_BE_WRITING, FORCE)
        raise FailedPrecondition(
            f"a task may still be writing to volume {volume.id} on {volume.hostname}. That node is "
            f"down, but its tasks may not have stopped. Make sure that the host is off, then {FORCE}"
        ).with_cause(Cause.MAY_BE_WRITING, FORCE)


def classify_existing(volume: ManagedVolume, target: Node) -> str:
    """Return what the target does with a volume of the same name, as in ``VolumeStep.existing``."""
    if (copy := other_copies.map_former(volume).get(target.id)) is None:
        return "fail"
    return "replace" if volume.replicated and is_superseded(copy) else "keep"


def check_idle(volume: ManagedVolume) -> None:
    if volume.operation is not None and data_map.is_busy(volume):
        raise FailedPrecondition(
            f"volume {volume.id} has an operation in progress ({volume.operation.kind}): "
            f"wait for it, or run swarmctl volume cancel {volume.id}"
        ).with_cause(operation_traits.get_busy_cause(volume.operation))


def check_tool(node: Node, tool: str) -> None:
    host = node.description.hostname
    if not managed.is_ready(node):
        raise FailedPrecondition(f"node {host} is {node.status.state.word}")
    if tool and tool not in node.description.volume_tools:
        if tool == "btrfs":
            raise FailedPrecondition(f"node {host} has no btrfs pool: see docs/failover.md")
        raise FailedPrecondition(f"node {host} has no {tool} for volumes: {ENABLE}").with_cause(Cause.NO_TOOL)


def check_followers(writers: list[VolumeUser], name: str) -> None:
    for user in writers:
        if not slot_volumes.is_tracked(user.service) and not defaults.is_job(user.service.spec):
            why = "is global" if defaults.is_global(user.service.spec) else "ignores its volumes"
            raise FailedPrecondition(
                f"service {user.service.spec.name} {why}, so it would not follow volume {name}"
            )


def _check_writers(view: View, name: str) -> None:
    writers = data_map.list_writers(view, name)
    if sharing.allows_several(writers):
        if split := sharing.find_split(view, name, writers):
            raise FailedPrecondition(
                f"volume {name} has no single current copy: {split}; see swarmctl doctor"
            )
    elif len(writers) > 1 and not sharing.is_shared_without_labels(view, name, writers):
        names = ", ".join(user.name for user in writers[:10])
        raise FailedPrecondition(f"volume {name} has more than one writer: {names}")
    else:
        check_followers(writers, name)
