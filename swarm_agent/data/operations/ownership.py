"""The controller of managed volumes: advances operations, corrects the records, and runs the policies."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from msgspec.structs import replace

from swarm_agent.core.control.controller import Controller, Wanted
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.scheduler.feasibility import demand_of, static_refusal
from swarm_agent.core.control.tasks import get_mounts, same_for_tasks, shifted
from swarm_agent.core.control.transaction import RESCHEDULE, Key, KeyKind, Transaction
from swarm_agent.core.objects.labels import volume_options
from swarm_agent.core.objects.labels.backup_scope import is_path_volume
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Cluster, Node, Secret, Service, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import has_copy, is_directory, uses_volumes
from swarm_agent.core.store import Change, Store
from swarm_agent.data.backups.control import backups, replacements
from swarm_agent.data.engine import lockstep, operations
from swarm_agent.data.engine.copies import keep_copy, protect_copies
from swarm_agent.data.engine.holds import WRITE_GROUP, replace_tasks
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.failover import leasing, owners, standby_pools, writes
from swarm_agent.data.kinds import replicate, verify
from swarm_agent.data.kinds.move import has_moved
from swarm_agent.data.kinds.switch import switch_copy
from swarm_agent.data.kinds.table import get_kind
from swarm_agent.data.map import claims, data_map, groups, managed, other_copies, task_data
from swarm_agent.data.policy.starts import VolumePolicyPass

_KEPT_SUFFIX = re.compile(r"\.kept-[a-z0-9]{8}(-pool)?")


class ManagedVolumeController(Controller):
    kind = KeyKind.MANAGED_VOLUME
    watches = (Cluster, HostPath, ManagedVolume, Node, Secret, Service, StackPolicy, VolumeClaim)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._has_default = backups.has_default(store)
        self._with_policy = self._list_with_policy()
        self._woken_at = -1  # the store's index when a service last woke all volumes

    def _list_with_policy(self) -> set[str]:
        return {service.id for service in self.store.services.all() if self._may_have_policy(service)}

    def _may_have_policy(self, service: Service) -> bool:
        """Return whether labels or the default backup target may concern the service's volumes."""
        if self._has_default and uses_volumes(service, service.spec.task_template):
            return True
        prefixes = (volume_options.PREFIX, volume_options.GROUP_LABEL)
        return any(label.startswith(prefixes) for label in service.spec.labels)

    def everything(self) -> list[Key]:
        names = {volume.id for volume in self.store.volumes.all()}
        for service in filter(None, map(self.store.services.get, self._with_policy)):
            names.update(name for user in data_map.list_slots(self.store, service) for name in user.written)
        if groups.is_in_use(self.store):  # a volume whose writers have no labels gets its group's policy
            tied = (data_map.list_group(self.store, name, "writers") for name in sorted(names))
            names = names.union(*tied)
        return [Key(self.kind, name) for name in sorted(names)]

    def again(self, subject: Key) -> Iterable[Key]:
        if subject.kind == self.kind:
            return self.everything()
        return [Key(self.kind, volume.id) for volume in self.store.volumes.all() if managed.is_held(volume)]

    @property
    def heeds_tasks(self) -> bool:
        return bool(self._with_policy or len(self.store.volumes))

    def interests(self, change: Change) -> Iterator[Wanted]:
        old, new, row = change.old, change.new, change.row
        if isinstance(row, ManagedVolume):
            yield from self._wake_for_volume(row.id, old, new)
        elif isinstance(row, Service):
            was_known = row.id in self._with_policy
            self._with_policy.discard(row.id)
            if new is not None and self._may_have_policy(new):
                self._with_policy.add(row.id)
            mounts = any(uses_volumes(one, one.spec.task_template) for one in (old, new) if one)
            has_joined = (
                row.id in self._with_policy and not was_known
            )  # as with the first volume of its image
            if mounts and (old is None or new is None or old.spec != new.spec or has_joined):
                yield from self._wake_for_service(new)
        elif isinstance(row, VolumeClaim):
            if self.heeds_tasks:
                yield Key(self.kind, row.volume)
        elif isinstance(row, Cluster) and self._has_default != backups.has_default(self.store):
            self._has_default = not self._has_default
            self._with_policy = self._list_with_policy()
            yield from self.everything()
            yield RESCHEDULE  # a task may have waited for a lookup that had yet to begin
        elif self._concerns_all(change):
            yield from self.everything()

    def _concerns_all(self, change: Change) -> bool:
        old, new, row = change.old, change.new, change.row
        if isinstance(row, Cluster | Secret):  # a backup target or a password may have changed
            return bool(self._with_policy) and old is not None and new is not None
        if isinstance(row, StackPolicy):  # it decides whether the default target covers its stack
            return self._has_default
        if isinstance(row, HostPath):  # it limits the nodes for a volume
            return bool(self._with_policy)
        return self.heeds_tasks and (old is None or new is None or not same_for_tasks(old, new))

    def _wake_for_volume(
        self, name: str, old: ManagedVolume | None, new: ManagedVolume | None
    ) -> Iterator[Wanted]:
        yield Key(self.kind, name)
        if old is not None and old.operation is not None and (new is None or new.operation is None):
            # The other volumes of its operation may have been waiting for this one.
            yield from (Key(self.kind, member.id) for member, _ in operations.list_group(self.store, old))
        if old is None or new is None or _get_placement_state(old) != _get_placement_state(new):
            yield RESCHEDULE

    def _wake_for_service(self, service: Service | None) -> Iterator[Key]:
        """Wake all volumes only once for each entry, which can have a thousand services of a stack."""
        if self._woken_at != self.store.index:
            self._woken_at = self.store.index
            yield from self.everything()
            # a task may no longer be waiting for its volume to move
            owners = dict.fromkeys(volume.owner for volume in self.store.volumes.all())
            yield from (Key(KeyKind.DRAIN, node_id) for node_id in owners)
        elif service is not None and service.id in self._with_policy:
            slots = data_map.list_slots(self.store, service)
            yield from (Key(self.kind, name) for user in slots for name in user.written)

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:  # noqa: ARG002
        task = change.row
        names = get_mounts(self.store, task) if shifted(change) else ()
        return [
            Key(self.kind, n)
            for n in names
            if task.service_id in self._with_policy or self.store.volumes.get(n)
        ]

    def reconcile(self, tx: Transaction, key: Key) -> None:
        tx.view.group(WRITE_GROUP)
        volume = tx.view.volumes.get(key.id)
        group = operations.list_group(tx.view, volume) if volume else []
        if not all(_is_committed(tx, v) for v in (volume, *(member for member, _ in group)) if v):
            tx.more(key)
            return
        if volume is not None:
            leasing.reconcile(tx, volume)
            _withdraw_unstarted(tx, volume)
            tx.view.group(WRITE_GROUP)
        if volume is not None and _reconcile_record(tx, volume, group):
            return
        writers = data_map.list_writers(tx.view, key.id)
        policy = data_map.find_policy(tx.view, key.id)
        if volume is not None and policy is not None and _gather_readers(tx, volume):
            return
        if volume is not None and writers:
            VolumePolicyPass(tx, key.id, policy or volume_options.VolumePolicy()).run()
        elif policy is not None or (self._has_default and managed.find_backup(tx.view, key.id)):
            VolumePolicyPass(tx, key.id, policy or volume_options.VolumePolicy()).create()


def _get_placement_state(volume: ManagedVolume) -> tuple[object, ...]:
    """What waiting tasks depend on. Routine replication does not change it."""
    standbys = (volume.standbys, volume.copies, volume.written_until) if volume.lost_at else ()
    state = (volume.owner, volume.epoch, volume.operation, volume.lost_at, volume.results, volume.lookup)
    return (*state, standbys)


def _is_committed(tx: Transaction, volume: ManagedVolume) -> bool:
    """Earlier writes of this pass may yet be rejected, and would not be atomic with the next ones."""
    store = tx.view.base
    rows = tx.view.volume_claims.by("volume", volume.id)
    return volume is store.volumes.get(volume.id) and all(c is store.volume_claims.get(c.id) for c in rows)


def _reconcile_record(tx: Transaction, volume: ManagedVolume, group: list[Member]) -> bool:
    """Make at most one change to the record; returns whether there was one."""
    if volume.operation and lockstep.advance(tx, get_kind(volume.operation), group):
        return True
    if volume.operation is None and _is_obsolete(tx, volume):
        tx.delete(volume)
        return True
    if replicate.advance(tx, volume) or verify.advance(tx, volume):
        return True
    store, changed = tx.view.base, volume
    if volume.operation is None and not data_map.is_unplaced(store, volume):
        if node_id := task_data.find_successor(store, changed):
            changed = switch_copy(store, changed, node_id, tx.now)
        changed = _add_displaced_copies(tx, _protect_used_copies(tx, changed))
    if volume.operation is None or has_moved(volume.operation):
        changed = _drop_missing_copies(tx, changed)
    if _is_deleted(tx, changed):
        changed = replacements.record_deletion(protect_copies(changed))
    changed = replacements.record_creation(store, changed, tx.now)
    changed = writes.record(store, standby_pools.reconcile(store, changed), tx.now)
    if changed != volume:
        tx.put(changed)
    return changed != volume


def _is_deleted(tx: Transaction, volume: ManagedVolume) -> bool:
    """Whether the owner's data is gone. A subvolume outlives its Docker volume, and an installation ends."""
    operation = volume.operation
    if volume.replicated or (operation is not None and operations.is_irrevocable(volume, operation)):
        return False
    return managed.is_missing(tx.view.base, volume)


def _gather_readers(tx: Transaction, volume: ManagedVolume) -> bool:
    """Move the readers that were placed before the volume had this owner. Returns whether there were any."""
    view, owner = tx.view, tx.view.nodes.get(volume.owner)
    left_at = {copy.node_id: copy.at for copy in volume.copies if copy.name == volume.id}
    is_new = tx.now <= volume.created_at + MINUTE
    if owner is None or not (is_new or left_at) or data_map.is_unplaced(view, volume):
        return False
    tasks = [
        task
        for task in managed.list_misplaced(view, volume)
        if (is_new or task.created_at <= left_at.get(task.node_id, 0))
        and (revision := view.revisions.get(task.revision_id))
        and task.service_id not in tx.quarantined
        # its own volumes would keep the next task from starting
        and all(map(is_directory, claims.list_owned(view, task)))
        and not static_refusal(demand_of(revision, view), owner)
    ]
    changed = volume
    for node_id in sorted({task.node_id for task in tasks}):  # or their empty copies would block moves
        changed = keep_copy(changed, node_id, volume.id, "diverged", tx.now)
    if tasks:
        tx.put(changed)
        replace_tasks(tx, tasks)
    return bool(tasks)


def _withdraw_unstarted(tx: Transaction, volume: ManagedVolume) -> None:
    """Take back the tasks that wait on the owner for its pool, because they would prevent a failover."""
    if owners.describe_fault(tx.view, volume) and owners.describe_closed_pool(tx.view, volume):
        tasks = managed.list_tasks(tx.view, volume)
        replace_tasks(tx, [t for t in tasks if not (t.status.container and t.status.container.pid)])


def _protect_used_copies(tx: Transaction, volume: ManagedVolume) -> ManagedVolume:
    """A further replica may write to a kept copy, which the owner's data then no longer supersedes."""
    used = {claim.current.node_id for claim in data_map.list_active_claims(tx.view.base, volume.id)}
    for copy in other_copies.map_former(volume).values():
        if copy.node_id in used and copy.reason == "moved":
            volume = keep_copy(volume, copy.node_id, volume.id, "diverged", tx.now)
    return volume


def _add_displaced_copies(tx: Transaction, volume: ManagedVolume) -> ManagedVolume:
    """Record the data that an abandoned step has renamed, once its node reports it."""
    known, prefix = {(c.node_id, c.name) for c in volume.copies}, volume.id[:200]
    for node in filter(None, [tx.view.nodes.get(c.node_id) for c in volume.copies if not c.name]):
        for name in node.description.volumes:
            kept = name.startswith(prefix) and _KEPT_SUFFIX.fullmatch(name, len(prefix))
            if kept and (node.id, name) not in known:
                volume = keep_copy(volume, node.id, name, "diverged", tx.now)
    return volume


def _drop_missing_copies(tx: Transaction, volume: ManagedVolume) -> ManagedVolume:
    """Once a copy is deleted by hand, a volume of its name on that node is somebody else's."""
    nodes = tx.view.nodes
    for copy in volume.copies:
        node = nodes.get(copy.node_id)
        gone = copy.name and managed.is_ready(node) and not has_copy(node, copy.name)
        replaceable = (copy.name, copy.reason) == (volume.id, "moved")
        if gone and volume.replicated:  # its subvolume remains, for a forced prune to delete
            if replaceable:
                volume = keep_copy(volume, copy.node_id, copy.name, "diverged", tx.now)
        # an abandoned step may still create it
        elif node is None or (gone and (replaceable or tx.now > copy.at + MINUTE)):
            volume = replace(volume, copies=tuple(c for c in volume.copies if c != copy))
    return replace(volume, standbys=tuple(s for s in volume.standbys if nodes.get(s.node_id)))


def _is_obsolete(tx: Transaction, volume: ManagedVolume) -> bool:
    removal = volume.results.get("remove")
    if removal is not None and not removal.error:
        return True
    owner = tx.view.nodes.get(volume.owner)
    deleted = is_path_volume(volume.id) or (managed.is_ready(owner) and not has_copy(owner, volume.id))
    recoverable = volume.replicated or volume.copies or volume.last_backup
    failed_restore = not volume.epoch and "restore" in volume.results  # its error has to stay readable
    deleted = deleted or data_map.is_unplaced(tx.view, volume)
    return deleted and not (recoverable or failed_restore or data_map.list_users(tx.view, volume.id))
