"""Creates the record of a new volume with backup labels, and leads it through ``lookups``' states. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.labels.volume_options import BackupPolicy
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.stored.volume_records import BackupLookup, ManagedVolume
from swarm_agent.core.objects.volumes import has_copy, is_shared
from swarm_agent.data.backups.control.credentials import check_secrets
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.engine.planning import ENABLE, OperationPlanner
from swarm_agent.data.kinds.lookup import plan_lookup
from swarm_agent.data.map import claims, data_map, managed, node_ranking
from swarm_agent.data.map.data_map import PlaceEvidence

RETRY = 30 * SECOND  # while the repository cannot be read


def create(tx: Transaction, planner: OperationPlanner, name: str, owner: str = "") -> None:
    """Store the record of a volume for which ``lookups.is_needed``. ``owner``: of a replicated one."""
    backup = managed.find_backup(tx.view, name)
    assert backup is not None
    holder = next(iter(tx.usage.volumes.get(name, ())), "")
    if owner := holder or owner or _choose_node(tx, name):
        volume = planner.create(name, owner, epoch=1 if holder else 0)
        tx.put(replace(volume, lookup=BackupLookup(location=backup.repository)))


def _choose_node(tx: Transaction, name: str) -> str:
    """The node for the lookup: preferably that of the group's other records, or one that can run the task."""
    view, names = tx.view, data_map.list_group(tx.view, name)
    near = {id_ for other in names[1:] for id_ in data_map.list_owners(view, other, PlaceEvidence.RECORD)}
    fitting = near | {node.id for node in node_ranking.list_fitting(view, tx.usage, names, "restic")}

    def penalize(node: Node) -> tuple[int, ...]:
        misfit = 0 if node.id in fitting else 1 + (node.role != "manager")
        return not lookups.has_restic(node), node.id not in near, misfit

    nodes = [node for node in tx.usage.rows.values() if not lost_node(node)]
    return node_ranking.rank_nodes(view, tx.usage, nodes, names, penalty=penalize)[0].id if nodes else ""


def reconcile(tx: Transaction, volume: ManagedVolume) -> bool:
    """Make at most one change to a record. Returns whether its policies have to wait."""
    lookup, state = volume.lookup, lookups.get_state(volume)
    if lookup is None:
        if is_in_use := _was_backed_up_first(tx, volume):
            tx.put(replace(volume, epoch=1))
        return is_in_use
    if volume.operation is not None:
        return lookups.is_waiting(volume) or not volume.epoch
    backup = managed.find_backup(tx.view, volume.id)
    unplaced = data_map.is_unplaced(tx.view, volume)
    unused = not volume.epoch or lookups.is_waiting(volume)
    if backup is None and unplaced:
        tx.delete(volume)
    elif backup is None or (volume.epoch and state == "none"):
        tx.put(replace(volume, lookup=None))
    elif unplaced and not lookups.is_waiting(volume) and _place(tx, volume):
        pass
    elif (
        unused and lookup.location != backup.repository and not lookups.has_placed_writer(tx.view, volume.id)
    ):
        tx.put(replace(volume, lookup=BackupLookup(location=backup.repository)))
    elif not lookups.is_waiting(volume):
        return unplaced
    elif lost_node(tx.view.nodes.get(volume.owner)):
        if not volume.epoch and (owner := _choose_node(tx, volume.id)):
            tx.put(replace(volume, owner=owner, hostname=managed.get_hostname(tx.view, owner)))
    else:
        _look_up_if_due(tx, volume, lookup, backup)
    return True


def _was_backed_up_first(tx: Transaction, volume: ManagedVolume) -> bool:
    """Whether a requested backup has ended the lookup before ``_place`` saw the volume's first task."""
    if volume.epoch or volume.operation or not volume.last_backup or "restore" in volume.results:
        return False
    return has_copy(tx.view.nodes.get(volume.owner), volume.id)


def _look_up_if_due(
    tx: Transaction, volume: ManagedVolume, lookup: BackupLookup, backup: BackupPolicy
) -> None:
    if lookup.state in ("unmounted", "unreadable") and tx.now < lookup.retry_at:
        tx.wake(Key(KeyKind.MANAGED_VOLUME, volume.id), lookup.retry_at)
    elif lookup.state != "found":
        volume = replace(volume, lookup=replace(lookup, retry_at=tx.now + RETRY))
        tx.put(_begin(tx, volume, backup))


def _begin(tx: Transaction, volume: ManagedVolume, backup: BackupPolicy) -> ManagedVolume:
    if not lookups.has_restic(tx.view.nodes.get(volume.owner)):
        return lookups.set_state(volume, "unreadable", f"no node has restic: {ENABLE}")
    try:
        check_secrets(tx.view, backup)
    except UserError as error:
        return lookups.set_state(volume, "unreadable", str(error))
    return plan_lookup(volume, backup, tx.new_id(), tx.now)


def _place(tx: Transaction, volume: ManagedVolume) -> bool:
    """Follow the task that has created the volume. Returns whether there is one."""
    view, name = tx.view, volume.id
    used = (claim.current for claim in data_map.list_active_claims(view, name))
    copy = next((c for c in used if not c.deleted and has_copy(view.nodes.get(c.node_id), name)), None)
    if copy is None and (place := data_map.locate(view, name, PlaceEvidence.TASK)):
        copy = claims.make_copy(view, min(place))
    shared = any(is_shared(node, name) for node in tx.usage.rows.values())
    if copy is None and not shared:
        return False
    if copy is None or lookups.get_state(volume) == "none":
        tx.delete(volume)  # it gets the record of any volume in use, whose age decides whether readers follow
    else:
        tx.put(replace(volume, owner=copy.node_id, hostname=copy.hostname, epoch=1))
    return True
