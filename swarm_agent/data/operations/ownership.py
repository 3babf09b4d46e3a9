"""The controller of managed volumes: advances operations, stops held tasks, and updates claims."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping

from msgspec.structs import replace

from swarm_agent.core.control.controller import Controller, Wanted
from swarm_agent.core.control.memory import Memory
from swarm_agent.core.control.orchestrator import protection
from swarm_agent.core.control.orchestrator.retry import retry_slot
from swarm_agent.core.control.orchestrator.slot import is_current
from swarm_agent.core.control.scheduler.feasibility import demand_of, static_refusal
from swarm_agent.core.control.tasks import aim, at_work, get_mounts, lost_node, make, same_for_tasks, shifted
from swarm_agent.core.control.transaction import RESCHEDULE, Key, KeyKind, Transaction
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels import volume_options
from swarm_agent.core.objects.labels.backup_scope import is_path_volume
from swarm_agent.core.objects.spec.defaults import MINUTE, is_replicated
from swarm_agent.core.objects.stored.path_records import HostPath
from swarm_agent.core.objects.stored.records import Cluster, Node, Secret, Service, Task, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.core.objects.volumes import has_copy, is_directory, uses_volumes
from swarm_agent.core.store import Change, Store
from swarm_agent.data.backups.control import backups
from swarm_agent.data.engine import lockstep
from swarm_agent.data.engine.steps import RETRY, compute_deadline
from swarm_agent.data.failover import leasing, owners, standby_pools, writes
from swarm_agent.data.host_names.restores import list_restored
from swarm_agent.data.kinds import arrival, replicate, table, undo, verify
from swarm_agent.data.kinds.table import get_kind
from swarm_agent.data.map import claims, data_map, groups, managed, other_copies, task_data
from swarm_agent.data.operations import operations
from swarm_agent.data.operations.policies import VolumePolicyPass

_GROUP = f"{KeyKind.MANAGED_VOLUME}/"  # one for all volumes: those of a task must change together
_KEPT_SUFFIX = re.compile(r"\.kept-[a-z0-9]{8}(-pool)?")

Member = tuple[ManagedVolume, VolumeOperation]


class ManagedVolumeController(Controller):
    kind = KeyKind.MANAGED_VOLUME
    watches = (Cluster, HostPath, ManagedVolume, Node, Secret, Service, VolumeClaim)

    def __init__(self, store: Store, memory: Memory) -> None:
        super().__init__(store, memory)
        self._labelled = {service.id for service in store.services.all() if _is_labelled(service)}
        self._woken_at = -1  # the store's index when a service last woke all volumes

    def everything(self) -> list[Key]:
        names = {volume.id for volume in self.store.volumes.all()}
        for service in filter(None, map(self.store.services.get, self._labelled)):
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
        return bool(self._labelled or len(self.store.volumes))

    def interests(self, change: Change) -> Iterator[Wanted]:
        old, new, row = change.old, change.new, change.row
        if isinstance(row, ManagedVolume):
            yield Key(self.kind, row.id)
            if old is not None and old.operation is not None and (new is None or new.operation is None):
                # The other volumes of its operation may have been waiting for this one.
                yield from (Key(self.kind, v.id) for v, _ in operations.list_group(self.store, old))
            if old is None or new is None or _get_placement_state(old) != _get_placement_state(new):
                yield RESCHEDULE
        elif isinstance(row, Service):
            self._labelled.discard(row.id)
            if new is not None and _is_labelled(new):
                self._labelled.add(row.id)
            mounts = any(uses_volumes(one, one.spec.task_template) for one in (old, new) if one)
            if mounts and (old is None or new is None or old.spec != new.spec):
                yield from self._wake_for_service(new)
        elif isinstance(row, Cluster | Secret):  # a backup target or a password may have changed
            if self._labelled and old is not None and new is not None:
                yield from self.everything()
        elif isinstance(row, HostPath):  # it limits the nodes for a volume
            if self._labelled:
                yield from self.everything()
        elif isinstance(row, VolumeClaim):
            if self.heeds_tasks:
                yield Key(self.kind, row.volume)
        elif self.heeds_tasks and (old is None or new is None or not same_for_tasks(old, new)):
            yield from self.everything()

    def _wake_for_service(self, service: Service | None) -> Iterator[Key]:
        """Wake all volumes only once for each entry, which can have a thousand services of a stack."""
        if self._woken_at != self.store.index:
            self._woken_at = self.store.index
            yield from self.everything()
            # a task may no longer be waiting for its volume to move
            owners = dict.fromkeys(volume.owner for volume in self.store.volumes.all())
            yield from (Key(KeyKind.DRAIN, node_id) for node_id in owners)
        elif service is not None and service.id in self._labelled:
            slots = data_map.list_slots(self.store, service)
            yield from (Key(self.kind, name) for user in slots for name in user.written)

    def of_task(self, change: Change, service: Service | None) -> Iterable[Wanted]:  # noqa: ARG002
        task = change.row
        names = get_mounts(self.store, task) if shifted(change) else ()
        return [
            Key(self.kind, n) for n in names if task.service_id in self._labelled or self.store.volumes.get(n)
        ]

    def reconcile(self, p: Transaction, key: Key) -> None:
        p.view.group(_GROUP)
        volume = p.view.volumes.get(key.id)
        group = operations.list_group(p.view, volume) if volume else []
        if not all(_is_committed(p, v) for v in (volume, *(member for member, _ in group)) if v):
            p.more(key)
            return
        if volume is not None:
            leasing.reconcile(p, volume)
            _withdraw_unstarted(p, volume)
            p.view.group(_GROUP)
        if volume is not None and _reconcile_record(p, volume, group):
            return
        writers = data_map.list_writers(p.view, key.id)
        policy = data_map.find_policy(p.view, key.id)
        if volume is not None and policy is not None and _gather_readers(p, volume):
            return
        if volume is not None and writers:
            VolumePolicyPass(p, key.id, policy or volume_options.VolumePolicy()).run()
        elif policy is not None:
            VolumePolicyPass(p, key.id, policy).create()


def _is_labelled(service: Service) -> bool:
    prefixes = (volume_options.PREFIX, volume_options.GROUP_LABEL)
    return any(label.startswith(prefixes) for label in service.spec.labels)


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
    if volume.operation is not None:
        if table.has_module(volume.operation):
            advanced = [lockstep.advance(tx, get_kind(volume, volume.operation), group)]
        else:
            advanced = [_advance_group(tx, part) for part in _split_activation(tx, group)]
        if any(advanced):
            return True
    if volume.operation is None and _is_obsolete(tx, volume):
        tx.delete(volume)
        return True
    if replicate.advance(tx, volume) or verify.advance(tx, volume):
        return True
    store, changed = tx.view.base, volume
    if volume.operation is None and not data_map.is_unplaced(store, volume):
        if node_id := task_data.find_successor(store, changed):
            changed = operations.switch_copy(store, changed, node_id, tx.now)
        changed = _add_displaced_copies(tx, _protect_used_copies(tx, changed))
        changed = undo.forget_source(store, changed)
    if volume.operation is None or operations.has_moved(volume.operation):
        changed = _drop_missing_copies(tx, changed)
    if _is_deleted(tx, changed):
        changed = backups.end_history(operations.protect_copies(changed))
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


def _split_activation(tx: Transaction, members: list[Member]) -> list[list[Member]]:
    """Split a stack's restore into the parts that end separately, once all its data is ready.

    The reachable nodes that replace their own data end together, so that old and new data do not meet. On any
    other node, no task can start on the old data anyway, and waiting for it would keep the others stopped.
    """
    if members[0][1].steps[0] != "activate":
        return [members]
    owners = {volume.owner for volume, operation in members if operations.is_irrevocable(volume, operation)}
    joint = {node_id for node_id in owners if not lost_node(tx.view.nodes.get(node_id))}
    parts: dict[str, list[Member]] = {}
    for volume, operation in members:
        parts.setdefault("" if operation.target in joint else operation.target, []).append(
            (volume, operation)
        )
    return list(parts.values())


def _find_error(tx: Transaction, members: list[Member]) -> str:
    """Return the first member's error. All members get it, so a restore's error names its volume."""
    for volume, operation in members:
        if error := operations.find_error(tx.view.base, volume, operation, tx.now):
            is_named = operation.kind == "restore" and len(members) > 1 and error != operations.CANCELLED
            return f"volume {volume.id}: {error}" if is_named else error
    return ""


def _advance_group(tx: Transaction, members: list[Member]) -> bool:
    store = tx.view.base
    if not _must_complete(tx, members):
        leaving = [(v, o) for v, o in members if operations.is_opted_out(store, v, o)]
        if 0 < len(leaving) < len(members):
            return _end_adoption(tx, [(v, replace(o, error=operations.CANCELLED)) for v, o in leaving])
        error = _find_error(tx, members)
    elif all(operation.done for _, operation in members):
        error = ""
    elif members[0][1].kind == "adopt":  # the data stays the same, so each volume may have its own result
        return _end_adoption(tx, members)
    else:
        return _retry_failed(tx, members)
    if not error and not all(operations.is_step_complete(store, *member) for member in members):
        waits = bool(_describe_unfinished(tx, members))
        for volume, operation in members:
            if operation.holds and not waits:
                _replace_tasks(tx, managed.list_tasks(tx.view, volume))
            _wake_at_deadline(tx, volume, operation)
        return False
    if error and members[0][1].deadline <= tx.now:
        error = _describe_unfinished(tx, members) or error
    left = {}  # by volume: the node that it has moved from
    for (volume, operation), changed in zip(members, _end_step(tx, members, error), strict=True):
        if operation.kind == "move" and changed.owner != volume.owner:
            left[volume.id] = volume.owner
        tx.put(changed)
        ended = changed.operation is None and not operations.has_moved(operation)
        if operation.kind in operations.NEW_EPOCH and (ended or changed.epoch != volume.epoch):
            _update_claims(tx, volume, changed, operation)
        if operation.kind == "restore" and changed.epoch != volume.epoch:
            _restore_host_names(tx, volume, operation)
    _retry_rejected(tx, left)
    return True


def _retry_rejected(tx: Transaction, left: Mapping[str, str]) -> None:
    """End the back-off of the slots that their former node has rejected, which may last five minutes."""
    for user in data_map.list_group_users(tx.view.base, left):
        tasks = data_map.list_slot_tasks(tx.view.base, [user])
        former = (task for task in tasks if task.node_id in left.values())  # the next one may exist already
        last = max(former, key=lambda task: task.created_at, default=None)
        is_rejected = last and last.status.state == TaskState.REJECTED
        if is_rejected and is_replicated(user.service.spec) and user.service.id not in tx.quarantined:
            tx.view.group(user.service.id)
            retry_slot(tx, user.service, user.slot)
    tx.view.group(_GROUP)


def _describe_unfinished(tx: Transaction, members: list[Member]) -> str:
    """Name the work that delays the step ``stop``. The other tasks keep serving until it has ended."""
    for volume, operation in members:
        if operation.steps[0] != "stop" or lost_node(tx.view.nodes.get(volume.owner)):
            continue
        for task in filter(at_work, managed.list_tasks(tx.view, volume)):
            service = tx.view.services.get(task.service_id)
            if service is not None and service.one_off is not None and managed.writes_managed(tx.view, task):
                return f"stop: the one-off task {task.service_name} is still writing to volume {volume.id}"
            key = Key(KeyKind.MANAGED_VOLUME, volume.id)
            if service and operation.kind != "failover" and protection.must_stay(tx, service, task, key):
                return (
                    f"stop: task {task.name} has volume {volume.id}, and is needed for a migration or an "
                    "upgrade of data that has not ended"
                )
    return ""


def _end_adoption(tx: Transaction, members: list[Member]) -> bool:
    """End the adoption of each volume that has failed. The others then complete it without them."""
    failed = [(volume, operation) for volume, operation in members if operation.error]
    for volume, operation in failed:
        changed = operations.abort(tx.view.base, volume, operation, operation.error, tx.now)
        tx.put(changed)
        _update_claims(tx, volume, changed, operation)
    return bool(failed)


def _restore_host_names(tx: Transaction, volume: ManagedVolume, operation: VolumeOperation) -> None:
    for record in list_restored(tx.view, volume.id, operation, tx.now):
        tx.put(record)


def _end_step(tx: Transaction, members: list[Member], error: str) -> list[ManagedVolume]:
    """The records after the current step. A moved task that never started goes back to the source."""
    store, step = tx.view.base, members[0][1].steps[0]
    if step == "return" and undo.is_return(*members[0]):
        error = error or max(undo.describe_obstacle(store, *member) for member in members)
        if not error:
            return [operations.undo_failover(store, *member, tx.now) for member in members]
    elif step == "return" or (step == "start" and error):
        possible = not lost_node(store.nodes.get(members[0][1].target)) and all(
            not operation.error and arrival.can_return(store, volume, operation)
            for volume, operation in members
        )
        if possible and step == "start":
            return [operations.begin_return(*member, tx.now) for member in members]
        cause = next(filter(None, (arrival.find_failure(store, *member) for member in members)), "")
        if possible:
            return [operations.complete_return(store, *member, cause, tx.now) for member in members]
        error = error or cause or "the task did not start in time"
    if error:
        return [operations.abort(store, *member, error, tx.now) for member in members]
    return [operations.advance(store, *member, tx.now) for member in members]


def _wake_at_deadline(tx: Transaction, volume: ManagedVolume, operation: VolumeOperation) -> None:
    if (deadline := operations.get_deadline(tx.view.base, volume, operation)) > tx.now:
        tx.wake(Key(KeyKind.MANAGED_VOLUME, volume.id), deadline)


def _must_complete(tx: Transaction, members: list[Member]) -> bool:
    """Whether one volume's data may have been replaced, so that giving up would mix old data with new."""
    errors = [operation.error for _, operation in members]
    return (
        any(operations.is_irrevocable(v, o) and tx.view.nodes.get(v.owner) for v, o in members)
        and not all(errors)
        and operations.CANCELLED not in errors
    )


def _retry_failed(tx: Transaction, members: list[Member]) -> bool:
    """Assign the failed steps again after a delay, once another volume of the group has been installed."""
    installed, changed = any(operation.done for _, operation in members), False
    for volume, operation in members:
        if not installed or not operation.error:
            continue
        if operation.deadline <= tx.now:
            retry = replace(operation, error="", deadline=compute_deadline(operation, tx.now))
        else:
            retry = replace(operation, deadline=min(operation.deadline, tx.now + RETRY))
            _wake_at_deadline(tx, volume, retry)
        if retry != operation:
            tx.put(operations.update(volume, retry))
            changed = True
    return changed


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
        changed = operations.keep_copy(changed, node_id, volume.id, "diverged", tx.now)
    if tasks:
        tx.put(changed)
        _replace_tasks(tx, tasks)
    return bool(tasks)


def _withdraw_unstarted(tx: Transaction, volume: ManagedVolume) -> None:
    """Take back the tasks that wait on the owner for its pool, because they would prevent a failover."""
    if owners.describe_fault(tx.view, volume) and owners.describe_closed_pool(tx.view, volume):
        tasks = managed.list_tasks(tx.view, volume)
        _replace_tasks(tx, [t for t in tasks if not (t.status.container and t.status.container.pid)])


def _replace_tasks(tx: Transaction, tasks: list[Task]) -> None:
    """Replace each task by one that the scheduler assigns to the owner, once there is no hold."""
    for task in filter(at_work, tasks):
        service = tx.view.services.get(task.service_id)
        if service is None or service.id in tx.quarantined:
            continue
        if service.one_off is not None and managed.writes_managed(tx.view, task):
            continue  # it could not be repeated, so the operation waits or times out
        tx.view.group(service.id)
        aim(tx, task, TaskState.SHUTDOWN)
        if service.one_off is None and not any(map(at_work, tx.at(service.id, task.slot_key))):
            revision_id = service.revision_id if is_current(tx, service, task) else task.revision_id
            make(tx, service, task.slot_key, ready=True, cause="volume operation", revision_id=revision_id)
    tx.view.group(_GROUP)


def _update_claims(
    tx: Transaction, old: ManagedVolume, new: ManagedVolume, operation: VolumeOperation
) -> None:
    """A pending claim makes the next task wait for the owner, whatever its volume affinity."""
    view = tx.view
    stored = {claim.id: claim for claim in view.volume_claims.by("volume", old.id)}
    exists = has_copy(view.nodes.get(new.owner), new.id)
    # A node reports its volumes before a step's result, so an absent one was deleted since. An unconfirmed
    # claim would allow an empty volume.
    current = replace(claims.make_copy(view, new.owner), deleted=not exists)
    replaced = new.epoch != old.epoch or (operation.kind == "adopt" and exists and not old.replicated)
    for claim in stored.values():
        if claim.current.node_id not in (old.owner, new.owner):
            continue
        changed = replace(claim, pending=True, used_at=tx.now)
        if replaced:
            changed = replace(changed, current=current, confirmed=True, awaits_host=False)
        if replaced and operation.kind != "adopt":
            # a restored swarm took the new copy for an unknown one when the node first reported it
            previous = tuple(c for c in claim.previous if not (c.untracked and c.node_id == new.owner))
            changed = replace(changed, restored=False, previous=previous)
        tx.put(changed)


def _protect_used_copies(tx: Transaction, volume: ManagedVolume) -> ManagedVolume:
    """A further replica may write to a kept copy, which the owner's data then no longer supersedes."""
    used = {claim.current.node_id for claim in data_map.list_active_claims(tx.view.base, volume.id)}
    for copy in other_copies.map_former(volume).values():
        if copy.node_id in used and copy.reason == "moved":
            volume = operations.keep_copy(volume, copy.node_id, volume.id, "diverged", tx.now)
    return volume


def _add_displaced_copies(tx: Transaction, volume: ManagedVolume) -> ManagedVolume:
    """Record the data that an abandoned step has renamed, once its node reports it."""
    known, prefix = {(c.node_id, c.name) for c in volume.copies}, volume.id[:200]
    for node in filter(None, [tx.view.nodes.get(c.node_id) for c in volume.copies if not c.name]):
        for name in node.description.volumes:
            kept = name.startswith(prefix) and _KEPT_SUFFIX.fullmatch(name, len(prefix))
            if kept and (node.id, name) not in known:
                volume = operations.keep_copy(volume, node.id, name, "diverged", tx.now)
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
                volume = operations.keep_copy(volume, copy.node_id, copy.name, "diverged", tx.now)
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
