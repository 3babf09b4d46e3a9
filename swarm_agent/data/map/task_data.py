"""The part of the map that is read by task: which copy of each volume the task has to use. Pure.

The first rule that applies decides:

1. The volume is pinned, or is managed and has never been used: the task uses its owner's copy. So does the
   new writer of a volume that is gone but has a backup, which therefore waits instead of starting empty.
2. The task's slot has a claim: it uses that copy.
3. The only slot of a service follows other services' claims, if they agree and its constraints allow it.
   So do the replicas in a ``swarmctl`` stack that read a volume's only copy.
4. A new replica of a service with the meaning of Compose follows the other replicas, if they use one copy.
   The first ones follow other services' claims, if that node is large enough for all of them.

Besides operations and ``swarmctl volume use``, only these events change the owner, in this order:

1. The owner's host has joined again under a new node id, with the volume.
2. The only writer has started on another copy, which is possible while the volume is not pinned. Several
   writers of such a volume, or of one with backups, count as one once they all use the same copy.
"""

from __future__ import annotations

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service, Task, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import is_directory
from swarm_agent.core.store import PendingView, View
from swarm_agent.data.map import claims, data_map, homes, managed, other_copies
from swarm_agent.data.map.data_map import PlaceEvidence


def locate_volumes(view: View, service: Service, task: Task) -> dict[str, str]:
    """Apply the rules above. Return a node's id for each volume to which one applies."""
    owners = {volume.id: volume.owner for volume in list_binding(view, service, task)}
    found = claims.derive_claims(view, task) or ([] if owners else list_inherited(view, service, task))
    # A volume that has left its node, as in a failover, leaves the host directories behind, with a warning.
    found = [claim for claim in found if not (owners and is_directory(claim.volume))]
    return {claim.volume: claim.current.node_id for claim in found} | owners


def get_committed(view: View) -> View:
    """Return the view without the writes of this pass, which may be rejected while an assignment is not."""
    return view.base if isinstance(view, PendingView) else view


def list_binding(view: View, service: Service, task: Task) -> list[ManagedVolume]:
    """Return the task's volumes whose records decide where it runs."""
    store = get_committed(view)
    mounted = filter(None, map(store.volumes.get, get_mounts(view, task))) if len(store.volumes) else ()
    return [v for v in mounted if not data_map.is_unplaced(view, v) and _is_binding(view, service, task, v)]


def _is_binding(view: View, service: Service, task: Task, volume: ManagedVolume) -> bool:
    if data_map.is_pinned(view, volume):
        return True
    if service.one_off is not None:  # its node was chosen at its creation, and may have an old copy by now
        return any(copy.at >= task.created_at for copy in other_copies.map_former(volume).values())
    if slot_volumes.is_tracked(service) and _has_only_backup(view, volume):
        return True
    if not volume.copies and "restore" not in volume.results and managed.find_backup(view, volume.id):
        return False  # only the default backup target has caused its record, which changes no placement
    # Until a task has written to the volume, only the record can keep it off an old copy.
    follows = slot_volumes.is_tracked(service) and slot_volumes.has_one_slot(service)
    return follows and not data_map.list_claimed(view, volume.id) and not managed.is_missing(view, volume)


def _has_only_backup(view: View, volume: ManagedVolume) -> bool:
    """Return whether the data is left only in a backup, and no present writer has a claim that decides."""
    if volume.own_backup is None or not managed.is_missing(view, volume):
        return False
    return not data_map.list_active_claims(view, volume.id) and bool(managed.find_backup(view, volume.id))


def list_agreed(view: View, task: Task) -> list[VolumeClaim]:
    """Return the claims of the present, or else the former, writers of a task's volumes, if they agree."""
    found = [c for name in get_mounts(view, task) for c in view.volume_claims.by("volume", name)]
    if volumes := [c for c in found if not is_directory(c.volume)]:
        found = [c for c in volumes if slot_volumes.is_active(view, c)] or volumes
    elif any(slot_volumes.find_service(view, c) for c in found):
        return []  # services may each have a directory of one name, on nodes of their own
    return found if len({c.current for c in found}) == 1 else []


def list_inherited(view: View, service: Service, task: Task) -> list[VolumeClaim]:
    """Return the claims that a slot without its own follows. It may be a renamed service, or a backup job."""
    follows = slot_volumes.has_one_slot(service) or _reads_only_copy(view, task)
    found = list_agreed(view, task) if follows or homes.shares_one_copy(service.spec) else []
    node = view.nodes.get(found[0].current.node_id) if found and not found[0].current.deleted else None
    if node is None or not node_matches(defaults.constraints(service.spec.task_template), node):
        return []
    has_replica = any(claim.service == service.spec.name for claim in found)
    return found if follows or has_replica or homes.suits_all_replicas(service.spec, node) else []


def _reads_only_copy(view: View, task: Task) -> bool:
    """Return whether a task of a ``swarmctl`` stack only reads volumes, and no second node has them."""
    return view.stacks.get(task.service_labels.get(STACK_LABEL, "")) is not None and all(
        mount.read_only and len(data_map.locate(view, name, PlaceEvidence.REPORT)) <= 1
        for name, mount in get_mounts(view, task).items()
        if not is_directory(name)
    )


def locate_claim(view: View, claim: VolumeClaim) -> str:
    """Return the id of the node with a claim's data, even if the record has yet to get its new owner."""
    volume = data_map.find_binding(view, claim.volume)
    return (find_successor(view, volume) or volume.owner) if volume else claim.current.node_id


def map_claims(view: View, name: str) -> dict[str, list[VolumeClaim]]:
    """Return the claims of a volume's writers by node id. Slots that were scaled away count only alone."""
    found: dict[str, list[VolumeClaim]] = {}
    declared = (
        claim for claim in view.volume_claims.by("volume", name) if slot_volumes.is_declared(view, claim)
    )
    for claim in data_map.list_active_claims(view, name) or declared:
        found.setdefault(locate_claim(view, claim), []).append(claim)
    return found


def find_successor(view: View, volume: ManagedVolume) -> str:
    """The id of the node that one of the events above makes the owner; otherwise ""."""
    last = managed.find_last_claim(view, volume)
    since = last.used_at if last else volume.created_at
    if node := claims.find_rejoined(view, volume.id, managed.get_owner_copy(view, volume), since):
        return node.id
    active = data_map.list_active_claims(view, volume.id)
    is_agreed = len({claim.current.node_id for claim in active}) == 1
    is_one = is_agreed and (managed.find_backup(view, volume.id) or not data_map.is_pinned(view, volume))
    if len(active) != 1 and not is_one:
        return ""
    claim = claims.refresh(view, active[0]) or active[0]  # the stored one may lag behind a rejoined host
    node_id = claim.current.node_id
    if node_id == volume.owner:
        return ""
    running = any(task.ready and task.node_id == node_id for task in slot_volumes.list_tasks(view, claim))
    return node_id if running or not data_map.is_pinned(view, volume) else ""
