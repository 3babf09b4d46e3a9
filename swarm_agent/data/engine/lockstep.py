"""Takes all volumes of an operation through each step together. Pure.

1. A step ends once every volume has completed it. Until then, the tasks of held volumes are stopped.
2. The error of one volume ends the operation for all, unless its kind lets that one leave alone.
3. Once an owner may have replaced its own data, giving up would mix old data with new. The failed steps are
   then repeated, unless all have failed or the user cancels.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.stored.volume_records import ManagedVolume, VolumeOperation
from swarm_agent.data.engine import handover, holds, operations
from swarm_agent.data.engine.kind import OperationKind
from swarm_agent.data.engine.operations import Member
from swarm_agent.data.engine.steps import RETRY
from swarm_agent.data.map import managed


def advance(tx: Transaction, kind: OperationKind, members: list[Member]) -> bool:
    """End the current step if that is due. Returns whether a record has changed."""
    advanced = [_advance_part(tx, kind, part) for part in _split_activation(tx, members)]
    return any(advanced)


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


def _advance_part(tx: Transaction, kind: OperationKind, members: list[Member]) -> bool:
    store, must_complete = tx.view.base, _must_complete(tx, members)
    if leaving := kind.list_leaving(store, members, must_complete=must_complete):
        ended = [
            kind.abort(store, volume, operation, operation.error, tx.now) for volume, operation in leaving
        ]
        _write(tx, kind, leaving, ended)
        return True
    if must_complete and not all(operation.done for _, operation in members):
        return _retry_failed(tx, kind, members)
    error = "" if must_complete else _find_error(tx, kind, members)
    if not error and not all(kind.is_step_complete(store, *member) for member in members):
        _wait(tx, kind, members)
        return False
    if error and members[0][1].deadline <= tx.now:
        error = holds.describe_unfinished(tx, kind, members) or error
    _write(tx, kind, members, kind.end_step(store, members, error, tx.now))
    return True


def _must_complete(tx: Transaction, members: list[Member]) -> bool:
    """Return whether rule 3 applies."""
    errors = [operation.error for _, operation in members]
    owners = (volume.owner for volume, operation in members if operations.is_irrevocable(volume, operation))
    return any(map(tx.view.nodes.get, owners)) and not all(errors) and operations.CANCELLED not in errors


def _find_error(tx: Transaction, kind: OperationKind, members: list[Member]) -> str:
    for volume, operation in members:
        if error := kind.find_error(tx.view.base, volume, operation, tx.now):
            return kind.describe_group_error(members, volume, error)
    return ""


def _wait(tx: Transaction, kind: OperationKind, members: list[Member]) -> None:
    may_stop = not holds.describe_unfinished(tx, kind, members)
    for volume, operation in members:
        if operation.holds and may_stop:
            holds.replace_tasks(tx, managed.list_tasks(tx.view, volume))
        _wake_at_deadline(tx, volume, operation)


def _wake_at_deadline(tx: Transaction, volume: ManagedVolume, operation: VolumeOperation) -> None:
    if (deadline := operations.get_deadline(tx.view.base, volume, operation)) > tx.now:
        tx.wake(Key(KeyKind.MANAGED_VOLUME, volume.id), deadline)


def _write(tx: Transaction, kind: OperationKind, members: list[Member], changed: list[ManagedVolume]) -> None:
    for (old, operation), new in zip(members, changed, strict=True):
        tx.put(new)
        kind.update_related(tx, old, new, operation)
    pairs = zip((volume for volume, _ in members), changed, strict=True)
    if left := {old.id: old.owner for old, new in pairs if new.owner != old.owner}:
        handover.retry_rejected(tx, left)


def _retry_failed(tx: Transaction, kind: OperationKind, members: list[Member]) -> bool:
    """Assign the failed steps again after a delay, once another volume of the group has been installed."""
    is_installed, has_changed = any(operation.done for _, operation in members), False
    for volume, operation in members:
        if not is_installed or not operation.error:
            continue
        if operation.deadline <= tx.now:
            retry = replace(operation, error="", deadline=kind.compute_deadline(operation, tx.now))
        else:
            retry = replace(operation, deadline=min(operation.deadline, tx.now + RETRY))
            _wake_at_deadline(tx, volume, retry)
        if retry != operation:
            tx.put(operations.update(volume, retry))
            has_changed = True
    return has_changed
