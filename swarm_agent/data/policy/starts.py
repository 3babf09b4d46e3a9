"""Starts the operations that a service's labels ask for, in the order of ``VolumePolicyPass.run``. Pure."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.tasks import live, lost_node
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.labels.volume_options import BackupPolicy, VolumePolicy
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volumes import is_shared
from swarm_agent.core.store import rehearsal
from swarm_agent.data.backups.control import backup_first, backup_order, backups, first_backups, verification
from swarm_agent.data.backups.control import schedule as backup_schedule
from swarm_agent.data.backups.restore import lookups, new_volumes
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.engine.steps import RETRY, compute_retry_delay
from swarm_agent.data.failover import owners, rules
from swarm_agent.data.kinds import verify
from swarm_agent.data.kinds.adopt import ADOPT, plan_adoption, plan_reattachment
from swarm_agent.data.kinds.backup import BACKUP, list_backed_up, plan_backup
from swarm_agent.data.kinds.failover import FAILOVER, plan_failover
from swarm_agent.data.kinds.move import MOVE, plan_evacuation
from swarm_agent.data.kinds.rekey import REKEY, plan_rekey
from swarm_agent.data.kinds.table import get_kind
from swarm_agent.data.map import data_map, managed, sharing
from swarm_agent.data.policy.standbys import ReplicationPass

RETRY_AFTER_STOP = 10 * MINUTE  # each attempt interrupts the service

_Plan = Callable[[OperationPlanner, ManagedVolume], list[ManagedVolume]]


def _compute_delay(volume: ManagedVolume, last: VolumeOperation) -> int:
    """The time before a failed operation is tried again. It doubles with each failure, up to a limit."""
    has_interrupted = get_kind(last).has_interrupted(volume, last)
    first = RETRY_AFTER_STOP if has_interrupted or last.error == operations.CANCELLED else RETRY
    return compute_retry_delay(last.failures, first)


class VolumePolicyPass:
    """One reconciliation of a volume with its policy. Each part reads what the previous one wrote."""

    def __init__(self, tx: Transaction, name: str, policy: VolumePolicy) -> None:
        self._tx = tx
        self._name = name
        self._policy = policy
        self._id = tx.new_id()
        self._planner = OperationPlanner(tx.view, tx.usage, tx.now, self._id, automatic=True)

    @property
    def _volume(self) -> ManagedVolume:
        volume = self._tx.view.volumes.get(self._name)
        assert volume is not None
        return volume

    def create(self) -> None:
        """Store the first record. Without a lookup, a plain volume gets it once its task has created it."""
        tx, name = self._tx, self._name
        claimed = data_map.list_claimed(tx.view, name)
        is_tracked = any(
            slot_volumes.is_tracked(user.service) for user in data_map.list_writers(tx.view, name)
        )
        if not claimed and is_tracked and lookups.has_placed_writer(tx.view, name):
            return  # its claim decides, because a copy elsewhere may be a reader's empty one
        if lookups.is_needed(tx.view, tx.usage, name):
            if not data_map.starts_in_pool(tx.view, name) or name in tx.usage.volumes:
                new_volumes.create(tx, self._planner, name)
            elif node_id := self._choose_first_owner():
                new_volumes.create(tx, self._planner, name, node_id)
        elif data_map.locate(tx.view, name):
            try:
                volume = self._planner.load(name)
            except UserError:
                return  # several copies: the first task's claim decides
            if not is_shared(tx.view.nodes.get(volume.owner), name) and not managed.is_missing(
                tx.view, volume
            ):
                tx.put(volume)
        elif data_map.starts_in_pool(tx.view, name) and (node_id := self._choose_first_owner()):
            tx.put(self._planner.create(name, node_id, epoch=0))

    def _choose_first_owner(self, chosen: str = "") -> str:
        """The node for a new volume; "" to wait.

        That is the node of its group's data, or else one that suits the whole group. If there is none, the
        label ``standby-group`` gives way, and only the volumes with a common writer stay together.
        """
        view, name = self._tx.view, self._name
        for tie in ("readers", "label", "writers"):
            names = data_map.list_group(view, name, tie)
            if (placed := data_map.list_settled(view, names[1:])) is None:
                break
            nodes = [node.id for node in self._planner.list_candidates(name, "btrfs", names)]
            if found := next((id_ for id_ in placed or (chosen, *nodes) if id_ in nodes), ""):
                return found
            if not all(id_ in self._tx.usage.up for id_ in placed):
                break  # the group may fail over, or its node may return
        self._is_due(self._tx.now + RETRY)
        return ""

    def run(self) -> None:
        view = self._tx.view
        if new_volumes.reconcile(self._tx, self._volume):
            return
        owner = view.nodes.get(self._volume.owner)
        if not managed.is_ready(owner) and not lost_node(owner):
            return  # it is reconnecting
        parts = [self._reattach, self._fail_over, self._evacuate, self._adopt]
        if not rehearsal.is_active(view):
            parts += [self._back_up_first, self._back_up, self._repair, self._rekey, self._verify]
        for part in parts:
            if self._volume.operation is None or (
                part == self._evacuate and not data_map.is_busy(self._volume)
            ):
                part()
        if self._volume.replicated:
            ReplicationPass(self._tx, self._name, self._policy, self._planner, self._is_due).run()

    def _is_due(self, at: int) -> bool:
        if self._tx.now < at:
            self._tx.wake(Key(KeyKind.MANAGED_VOLUME, self._name), at)
        return self._tx.now >= at

    def _start(self, kind: OperationKind, plan: _Plan, planner: OperationPlanner | None = None) -> None:
        """Begin an operation, unless it has just failed. A refusal is stored, and reported, as a failure."""
        tx, volume, planner = self._tx, self._volume, planner or self._planner
        last = volume.results.get(kind.name)
        failed = last if last and last.error and last.steps and not kind.has_schedule else None
        if failed and not self._is_due(failed.finished_at + _compute_delay(volume, failed)):
            return
        try:
            changed = plan(planner, volume)
        except UserError as error:
            self._is_due(tx.now + RETRY)
            if last is None or last.error != str(error) or kind.has_schedule:
                tx.put(kind.finish(volume, planner.build(kind, error=str(error), started_at=tx.now), tx.now))
            return
        for member in changed:
            tx.put(member)

    def _reattach(self) -> None:
        """``docker volume rm`` and ``prune`` leave the subvolume, so look for it once before giving it up."""
        tx, volume = self._tx, self._volume
        last = volume.results.get("adopt")
        owner = tx.view.nodes.get(volume.owner)
        if not volume.replicated or not volume.lost_at or owner is None or lost_node(owner):
            return
        if owners.is_rewound(tx.view, volume):
            return  # the attempt would fail, and meanwhile block the user's choice between the copies
        if "btrfs" in owner.description.volume_tools and (last is None or last.started_at < volume.lost_at):
            tx.put(plan_reattachment(self._planner, volume))

    def _fail_over(self) -> None:
        verdict = rules.judge(self._tx.view, self._volume, self._tx.usage)
        if verdict is None or verdict.awaits_fence:
            return
        if verdict.due and self._is_due(verdict.due):
            self._start(FAILOVER, partial(plan_failover, node_id="", max_loss=self._policy.max_loss))
        elif verdict.is_immediate:
            self._start(FAILOVER, partial(plan_failover, node_id="", max_loss=0))

    def _evacuate(self) -> None:
        volume = self._volume
        drained = managed.is_evacuating(self._tx.view.nodes.get(volume.owner))
        if drained and self._policy.on_drain == "move" and volume.epoch and not volume.lost_at:
            self._start(MOVE, plan_evacuation)

    def _adopt(self) -> None:
        volume = self._volume
        if not self._policy.standbys or volume.replicated or volume.lost_at:
            return
        if not volume.epoch:
            if "restore" in volume.results:
                return  # it failed, and the operator does not expect an empty volume
            owner = self._choose_first_owner(volume.owner)
            if not owner:
                return
            if owner != volume.owner:
                self._tx.put(
                    replace(volume, owner=owner, hostname=managed.get_hostname(self._tx.view, owner))
                )
        self._start(ADOPT, plan_adoption)

    def _back_up_first(self) -> None:
        """The backup counts as requested, so that repeated migrations displace no earlier backup."""
        tx = self._tx
        if backup_first.is_due(tx.view, self._name, tx.now) and not any(
            map(data_map.is_busy, list_backed_up(tx.view, self._name))
        ):
            self._start(BACKUP, plan_backup, OperationPlanner(tx.view, tx.usage, tx.now, self._id))

    def _back_up(self) -> None:
        tx, volume = self._tx, self._volume
        backup = managed.find_backup(tx.view, self._name)
        if backup is None or not backup.schedule:
            if volume.backup_due:
                tx.put(replace(volume, backup_due=0, awaits_first_backup=False))
        elif not volume.backup_due:
            is_new = first_backups.is_new(tx.view, volume, tx.now)
            tx.put(replace(volume, backup_due=tx.now, awaits_first_backup=is_new))
        elif (is_first := self._is_first_backup_due(backup)) or self._is_due(
            backup_schedule.find_scheduled_time(backup, volume.backup_due)
        ):
            if backup_order.must_wait(tx.view, volume, backup, tx.now):
                self._is_due(tx.now + RETRY)
            elif self._can_back_up(backup):
                for member in list_backed_up(tx.view, self._name):
                    awaits = member.awaits_first_backup and not is_first
                    tx.put(replace(member, backup_due=tx.now, awaits_first_backup=awaits))
                self._start(BACKUP, plan_backup)
        elif (
            (at := backup_schedule.find_retry_time(volume, backup, tx.now))
            and self._is_due(at)
            and self._can_back_up(backup)
        ):
            self._start(BACKUP, plan_backup)

    def _is_first_backup_due(self, backup: BackupPolicy) -> bool:
        tx, volume = self._tx, self._volume
        if not first_backups.is_planned(volume, backup):
            return False
        return first_backups.is_ready(tx.view, volume, tx.now) or self._is_due(tx.now + RETRY)

    def _can_back_up(self, backup: BackupPolicy) -> bool:
        """Whether nothing has to be waited for. Otherwise the volume is reconciled again shortly."""
        tx, volume = self._tx, self._volume
        # After a restore or a move, the task has no node yet.
        slots = data_map.list_slot_tasks(tx.view, data_map.list_writers(tx.view, self._name))
        tasks = (*managed.list_tasks(tx.view, volume), *(t for t in slots if live(t) and not t.node_id))
        starting = any(not task.ready for task in tasks)
        if starting and sharing.has_several(data_map.list_writers(tx.view, self._name)):
            starting = not managed.find_container(tx.view, volume)  # one failing writer must not block it
        siblings = filter(None, map(tx.view.volumes.get, data_map.list_siblings(tx.view, self._name)))
        # A stop for one volume would interrupt the dump of another.
        busy = any(other.operation for other in list_backed_up(tx.view, self._name)) or any(
            other.operation
            and other.operation.backup
            and {backup.consistency, other.operation.backup.consistency}
            in ({"stop", "dump"}, {"stop", "auto"})
            for other in siblings
        )
        busy = busy or backup_schedule.is_suspended(tx.view, self._name, backup)
        if busy or volume.lost_at or (starting and managed.is_dumped(tx.view, self._name)):
            return self._is_due(tx.now + RETRY)
        return True

    def _repair(self) -> None:
        view, volume = self._tx.view, self._volume
        backup = managed.find_backup(view, self._name)
        at = verification.find_repair_time(volume, backup) if backup else 0
        if backup and at and self._is_due(at) and self._can_back_up(backup):
            self._start(BACKUP, plan_backup)

    def _verify(self) -> None:
        verify.start_if_due(self._tx, self._volume, self._id, self._is_due)

    def _rekey(self) -> None:
        view, volume = self._tx.view, self._volume
        backup = managed.find_backup(view, self._name)
        at = backups.find_rekey_time(view, volume, backup) if backup and not volume.lost_at else 0
        if at and self._is_due(at):
            self._start(REKEY, plan_rekey)
