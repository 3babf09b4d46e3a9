"""Chooses the standbys of a group's volumes, and when to replicate them as one unit. Pure.

1. All volumes of the unit have the same standbys.
2. Nothing is replicated while one of them is lost, because the standby's set may be its last copy.
3. A standby that is drained, down or keeps failing is replaced. It stays until its successor has a snapshot.
   With ``standby-group``, so is one that is paused or has no room for the tasks. A missing image or host
   path replaces none.
4. Of more standbys than are wanted, those stay that lack no image or host path, and then the earlier ones.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from swarm_agent.core.control.impairment import is_shutting_down
from swarm_agent.core.control.scheduler.usage import takes_tasks
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.labels.volume_options import VolumePolicy
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.stored.conditions import VOLUME_POOL
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeStandby
from swarm_agent.data.engine.copies import keep_copy
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.engine.steps import RETRY, compute_retry_delay
from swarm_agent.data.failover import owners, standby_ranking, writes
from swarm_agent.data.kinds.replicate import plan_replication
from swarm_agent.data.kinds.table import may_replicate
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.placement import fit

STANDBY_TIMEOUT = 10 * MINUTE  # a reboot must not cause a full transfer
URGENT_RETRY = 2 * SECOND  # at least, from a failure to the attempt to send a last snapshot
MAX_FAILURES = 4  # consecutive ones, after which a standby is replaced; two once max-loss is exceeded
MAX_REPLACEMENTS = 3  # if that many fail too, the owner is the likely cause


def compute_due_time(standby: VolumeStandby, interval: int, *, current: bool) -> int:
    """When to replicate to a standby again. After a failure, the delay doubles up to a limit."""
    if not standby.error:
        return standby.attempted_at + (interval if current else 0)
    delay = compute_retry_delay(standby.failures - 1, min(interval, RETRY))
    return max(standby.failed_at, standby.attempted_at) + delay


class ReplicationPass:
    """Chooses a unit's standbys and starts its replications. ``is_due`` sets a timer for a later time."""

    def __init__(
        self,
        tx: Transaction,
        name: str,
        policy: VolumePolicy,
        planner: OperationPlanner,
        is_due: Callable[[int], bool],
    ) -> None:
        self._tx = tx
        self._name = name
        self._policy = policy
        self._planner = planner
        self._is_due = is_due

    def _load_unit(self) -> list[ManagedVolume]:
        """A volume that is not in the pool yet does not hold up the others."""
        volume = self._tx.view.volumes.get(self._name)
        assert volume is not None
        unit = managed.list_unit(self._tx.view, volume)
        return [member for member in unit if member.replicated and member.owner == volume.owner]

    def run(self) -> None:
        unit = self._load_unit()
        if any(managed.is_lost(self._tx.view, member) for member in unit):
            return
        if all(member.operation is None for member in unit):
            self._choose_standbys(unit)
        for node_id in _list_standby_ids(self._load_unit()):
            self._replicate(self._load_unit(), node_id)

    def _choose_standbys(self, unit: list[ManagedVolume]) -> None:
        """An unsuitable or surplus standby stays until those that remain have a snapshot."""
        tx, wanted = self._tx, self._policy.standbys
        chosen = _list_standby_ids(unit)
        suitable = [node_id for node_id in chosen if self._is_suitable(unit, node_id)]
        if len(suitable) < wanted:
            if sum(self._is_failing(unit, node_id) for node_id in chosen) < wanted + MAX_REPLACEMENTS:
                chosen += self._list_free({unit[0].owner, *chosen})[: wanted - len(suitable)]
            self._is_due(tx.now + MINUTE)
        best = (sorted(suitable, key=self._is_lacking) if len(suitable) > wanted else suitable)[:wanted]
        is_ready = len(best) == wanted and all(managed.has_whole_set(unit, node_id) for node_id in best)
        for volume in unit:
            changed = _set_standbys(volume, best if is_ready else chosen, tx.now)
            if changed != volume:
                tx.put(changed)

    def _list_free(self, taken: set[str]) -> list[str]:
        """The candidates for a new standby. Those that lack a host path or room in their pool come last.

        A node that the volume has moved from comes first: it needs only the changes, and in a rolling reboot
        the volume then switches back to a host that is done.
        """
        copies = self._load_unit()[0].copies
        former = {copy.node_id: copy.at for copy in copies if copy.reason == "moved"}
        free = (n for n in self._planner.list_candidates(self._name, "btrfs") if n.id not in taken)

        def rank(node: Node) -> tuple[int, ...]:
            is_full = node.get_condition(VOLUME_POOL) is not None
            return is_full, self._is_lacking(node.id), -former.get(node.id, 0)

        return [node.id for node in sorted(free, key=rank)]

    def _is_lacking(self, node_id: str) -> bool:
        view, node = self._tx.view, self._tx.view.nodes.get(node_id)
        users = data_map.list_group_users(view, data_map.list_group(view, self._name))
        return node is None or fit.is_lacking(view, users, node)

    def _is_failing(self, unit: list[ManagedVolume], node_id: str) -> bool:
        standbys = [s for volume in unit for s in volume.standbys if s.node_id == node_id]
        failures, policy = max(s.failures for s in standbys), self._policy
        if failures >= 2 and policy.failover == "auto" and (taken_at := min(s.snapshot for s in standbys)):
            return failures >= MAX_FAILURES or self._is_due(taken_at + policy.max_loss)
        return failures >= MAX_FAILURES

    def _is_suitable(self, unit: list[ManagedVolume], node_id: str) -> bool:
        view = self._tx.view
        node = view.nodes.get(node_id)
        if node is None or node.departure or managed.is_evacuating(node):
            return False
        if "btrfs" not in node.description.volume_tools or self._is_failing(unit, node_id):
            return False
        if lost_node(node):
            if not managed.has_whole_set(unit, node_id):
                return False  # it has no snapshot that is worth waiting for
            attempted_at = max(s.attempted_at for v in unit for s in v.standbys if s.node_id == node_id)
            if self._is_due(attempted_at + self._policy.interval + STANDBY_TIMEOUT):
                return False
        names = tuple(volume.id for volume in unit)
        key = ("standby fits", names, node_id, self._policy.group)
        return view.derive(key, lambda: self._can_take_over(node))

    def _can_take_over(self, node: Node) -> bool:
        """A standby group also needs room. A node that is down or in maintenance is expected back."""
        needs_room = self._policy.group and (takes_tasks(node) or node.spec.availability == "pause")
        usage = self._tx.usage if needs_room else None
        misfit = standby_ranking.find_group_misfit(self._tx.view, usage, self._name, node)
        return misfit is None or misfit.kind is not fit.MisfitKind.REFUSED

    def _replicate(self, unit: list[ManagedVolume], node_id: str) -> None:
        tx = self._tx
        standbys = [s for volume in unit for s in volume.standbys if s.node_id == node_id]
        if (
            len(standbys) < len(unit)
            or any(operation.target == node_id for volume in unit for operation in volume.operations)
            or not managed.is_ready(tx.view.nodes.get(node_id))
            or not all(may_replicate(volume, node_id) for volume in unit)
            or not owners.can_send(tx.view, unit[0])
        ):
            return
        current = managed.has_whole_set(unit, node_id)
        due = max(compute_due_time(s, self._policy.interval, current=current) for s in standbys)
        if writes.is_replication_urgent(tx.view, unit, standbys[0]):
            due = min(due, standbys[0].failed_at + URGENT_RETRY)
        elif unit[0].replicated and is_shutting_down(tx.view.nodes.get(node_id)):
            return  # after an attempt, a former owner would stay the standby for STANDBY_TIMEOUT
        if self._is_due(due):
            for volume in plan_replication(unit, node_id, tx.new_id(), tx.now):
                tx.put(volume)


def _list_standby_ids(unit: list[ManagedVolume]) -> list[str]:
    return list(dict.fromkeys(s.node_id for v in unit for s in v.standbys if s.node_id != v.owner))


def _set_standbys(volume: ManagedVolume, node_ids: list[str], now: int) -> ManagedVolume:
    known = {standby.node_id: standby for standby in volume.standbys}
    if list(known) == node_ids:
        return volume
    partial = {copy.node_id for copy in volume.copies if copy.reason == "partial"}
    # The entry of a returning standby is renewed, so that the next survey can remove it.
    for node_id in sorted((known.keys() - node_ids) | (partial.intersection(node_ids) - known.keys())):
        volume = keep_copy(volume, node_id, "", "partial", now)
    return replace(
        volume,
        standbys=tuple(known.get(node_id) or VolumeStandby(node_id=node_id) for node_id in node_ids),
        operations=tuple(operation for operation in volume.operations if operation.target in node_ids),
    )
