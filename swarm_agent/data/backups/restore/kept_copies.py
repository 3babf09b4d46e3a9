"""Chooses the kept copies from which the volumes of a task or group are restored together. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec, NotFound
from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume
from swarm_agent.core.store import View
from swarm_agent.data.backups.restore.restores import ALONE
from swarm_agent.data.map import data_map, managed, other_copies


def match_copies(
    view: View, volume: ManagedVolume, wanted: str, node_id: str, *, alone: bool, whole_group: bool = False
) -> dict[str, KeptCopy]:
    """A copy for each volume of the task or group, all on one node and from one instant. Raises UserError."""
    for copy in (one.source for one in other_copies.list_all(view, volume.id)):
        if (copy.id, copy.node_id) == (wanted, node_id):
            _check_has_data(view, copy)
    kept, unrecorded = (
        {c.node_id: c for c in copies if c.id == wanted and node_id in ("", c.node_id)}
        for copies in (other_copies.list_restorable(view, volume), other_copies.list_unrecorded(view, volume))
    )
    # Any volume of this name may be unrecorded, so the user has to name its node.
    found = kept or (unrecorded if node_id else {})
    if not found:
        where = f" on {managed.get_hostname(view, node_id)}" if node_id else ""
        raise NotFound(f"volume {volume.id} has no kept copy {wanted!r}{where}: see swarmctl volume ls")
    if len(found) > 1:
        hosts = ", ".join(sorted(managed.get_hostname(view, id_) for id_ in found))
        raise InvalidSpec(f"the copy {wanted} exists on {hosts}: choose one with --node")
    (copy,) = found.values()
    matched = {volume.id: copy}
    siblings = [] if alone else data_map.list_siblings(view, volume.id)
    for name in data_map.list_group(view, volume.id)[1:] if whole_group else siblings:
        other = view.volumes.get(name)
        partner = other_copies.find_partner(view, volume, copy, other) if other else None
        if partner is None:
            host = managed.get_hostname(view, copy.node_id)
            remedy = "without --group, the other volumes keep their data" if whole_group else ALONE
            raise FailedPrecondition(
                f"node {host} has no copy of volume {name} from the same time as {wanted}: {remedy}"
            )
        matched[name] = partner
    for copy in matched.values():
        _check_has_data(view, copy)
    return matched


def _check_has_data(view: View, copy: KeptCopy) -> None:
    if other_copies.is_empty(view, copy):
        raise FailedPrecondition(
            f"volume {copy.name} on {managed.get_hostname(view, copy.node_id)} is empty, so it is no copy of "
            "the data: restore a backup instead, or see swarmctl doctor for the other ways"
        )
