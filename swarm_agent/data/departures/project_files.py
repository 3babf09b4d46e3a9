"""Makes the volume of a project's file or folder again on another node, if no task has changed it. Pure.

A volume leaves a node that is down or drained if all of these hold:

1. Every service that mounts it also carries its files, and none declares it as data.
2. Its node last reported that it equals those files. Without a report, it counts as changed.
3. It has no standbys, no operation, and no label that moves it, and the swarm was not restored since.
4. A node suits its tasks, and has the other volumes that they mount. They wait for no host directory.

A task may write between the last report and its end. The claim therefore remembers the old copy, and warns
of it, as of any copy that was left behind, once that node reports a change.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.tasks import at_work, invalid_node, lost_node
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.spec import project_files
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Node, VolumeClaim, VolumeCopy
from swarm_agent.core.objects.volumes import has_copy, is_shared
from swarm_agent.core.store import View
from swarm_agent.data.map import claims, data_map, managed, node_ranking, task_data
from swarm_agent.data.map.data_map import PlaceEvidence
from swarm_agent.data.map.groups import VolumeUser
from swarm_agent.data.operations import selection

RETRY = 2 * SECOND


def is_unchanged(view: View, name: str, node: Node) -> bool:
    """Apply rules 1 to 3 to the copy on a node."""
    own = data_map.list_active_claims(view, name) if project_files.is_seeded(name) else []
    if not own or any(claim.current.node_id != node.id or claim.awaits_host for claim in own):
        return False
    is_unused = all(claim.unchanged and claim.pending and not claim.confirmed for claim in own)
    if not node.description.unchanged_files.get(name, is_unused):
        return False
    volume, policy = view.volumes.get(name), data_map.find_policy(view, name)
    if volume is not None and (volume.replicated or volume.owner != node.id):
        return False
    if policy is not None and (policy.standbys or (policy.on_drain == "move" and not lost_node(node))):
        return False
    return all(_carries_files(user, name) for user in data_map.list_users(view, name))


def _carries_files(user: VolumeUser, name: str) -> bool:
    spec = user.service.spec
    is_carried = name in project_files.list_writable_archives(spec.task_template).values()
    is_data = name in project_files.list_declared_data(spec.labels)
    return is_carried and not is_data and slot_volumes.is_tracked(user.service)


def reconcile(tx: Transaction, name: str) -> bool:
    """Make at most one change to a volume and its claims. Returns whether there was one."""
    return project_files.is_seeded(name) and (_review_left(tx, name) or _leave(tx, name))


def _leave(tx: Transaction, name: str) -> bool:
    store = tx.view.base
    source = next(map(store.nodes.get, data_map.locate(store, name, PlaceEvidence.CLAIM)), None)
    if source is None or not invalid_node(source) or not is_unchanged(store, name, source):
        return False

    def list_leaving(member: str) -> Iterable[str]:
        return (one for one in data_map.list_beside(store, member) if is_unchanged(store, one, source))

    names = list(data_map.connect(name, list_leaving))
    beside = {other for one in names for other in data_map.list_beside(store, one)}
    needed = [one for one in beside if one not in names and not is_shared(source, one)]
    if name != min(names):
        return False
    records = filter(None, map(store.volumes.get, (*names, *needed)))
    is_busy = any(volume.operation and (volume.id in names or volume.operation.holds) for volume in records)
    is_bound = any(claim.current.node_id == source.id for claim in task_data.list_directories(store, names))
    target = None if is_busy or is_bound else _choose_target(tx, names, needed)
    if target is None:
        tx.wake(Key(KeyKind.VOLUME, name), tx.now + RETRY)
        return False
    for one in names:
        for row in selection.switch_claims(
            store, data_map.list_active_claims(store, one), target, allow_empty=True
        ):
            tx.put(_note_left(store, row, source) if isinstance(row, VolumeClaim) else row)
    return True


def _note_left(view: View, claim: VolumeClaim, source: Node) -> VolumeClaim:
    stored = view.volume_claims.get(claim.id) or claim
    left = dict.fromkeys((*stored.unchanged, claims.make_copy(view, source.id)))
    copies = [copy for copy in left if copy.node_id != claim.current.node_id]
    return replace(claim, previous=stored.previous, unchanged=tuple(copies[-claims.MAX_PREVIOUS :]))


def _choose_target(tx: Transaction, names: list[str], needed: Iterable[str]) -> Node | None:
    """Apply rule 4. A node on which the tasks already run comes first."""
    store, usage = tx.view.base, tx.usage
    places = [data_map.locate(store, name, PlaceEvidence.IN_USE | PlaceEvidence.REPORT) for name in needed]
    tasks = data_map.list_slot_tasks(store, data_map.list_group_users(store, names))
    placed = {task.node_id for task in tasks if at_work(task)}
    nodes = [
        node
        for node in node_ranking.list_fitting(store, usage, names)
        if all(node.id in place for place in places if place)
        and all(node.description.unchanged_files.get(name, not has_copy(node, name)) for name in names)
    ]
    ranked = node_ranking.rank_nodes(store, usage, nodes, names, penalty=lambda n: (n.id not in placed,))
    return next(iter(ranked), None)


def _review_left(tx: Transaction, name: str) -> bool:
    """Warn of each old copy that has turned out to be changed, and protect only those from a prune."""
    store, puts = tx.view.base, tx.puts
    volume = stored = store.volumes.get(name)
    for claim in store.volume_claims.by("volume", name):
        reviewed = claim
        for copy in claim.unchanged:
            node = _find_host(store, copy)
            report = node.description.unchanged_files.get(name) if node else None
            if node is not None:
                reviewed = _review_copy(store, reviewed, copy, node, report)
            if volume is not None and node is not None and report is not None:
                own = (node.id, name)
                reason = "moved" if report else "diverged"
                copies = (
                    replace(c, reason=reason) if (c.node_id, c.name) == own else c for c in volume.copies
                )
                volume = replace(volume, copies=tuple(copies))
        if reviewed != claim:
            tx.put(reviewed)
    if volume is not None and volume != stored:
        tx.put(volume)
    return tx.puts != puts


def _review_copy(
    view: View, claim: VolumeClaim, copy: VolumeCopy, node: Node, report: bool | None
) -> VolumeClaim:
    others = tuple(one for one in claim.unchanged if one != copy)
    if node.id == claim.current.node_id or not has_copy(node, claim.volume):
        return replace(claim, unchanged=others)
    if report is not False:
        return claim
    previous = (*claim.previous, claims.make_copy(view, node.id))
    return replace(claim, unchanged=others, previous=previous[: claims.MAX_PREVIOUS])


def _find_host(view: View, copy: VolumeCopy) -> Node | None:
    """Return the copy's node if it is ready. Its host may have joined again under another id."""
    nodes = (view.nodes.get(copy.node_id), *view.nodes.by("hostname", copy.hostname.lower()))
    return next(filter(managed.is_ready, nodes), None)
