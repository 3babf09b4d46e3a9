"""Finds a host directory that a task would lose by following its volumes to another node. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects.stored.records import VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import is_directory
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups
from swarm_agent.data.map import claims, data_map


def find_left(view: View, volumes: Sequence[ManagedVolume]) -> VolumeClaim | None:
    """Return the claim on a directory of the volumes' owner, unless its service has opted it out."""
    sources = {volume.owner for volume in volumes}
    for claim in list_claims(view, [volume.id for volume in volumes]):
        service = slot_volumes.find_service(view, claim)
        if service is None or claim.current.node_id not in sources:
            continue
        mount = get_mounts(view, slot_volumes.sketch_task(service, claim.slot)).get(claim.volume)
        if mount is None or not slot_volumes.waits_for_data(service, mount):
            continue
        if not (is_followed(view, volumes) and backups.has_no_standby(service, claim.volume, mount)):
            return claim
    return None


def list_claims(view: View, names: Iterable[str]) -> list[VolumeClaim]:
    """Return the claims on the host directories for which the users of these volumes wait."""
    users = data_map.list_group_users(view, names)
    awaited = (
        claims.list_awaited(view, u.service, slot_volumes.sketch_task(u.service, u.slot)) for u in users
    )
    return [claim for own in awaited for claim in own if is_directory(claim.volume)]


def is_followed(view: View, volumes: Sequence[ManagedVolume]) -> bool:
    """Return whether the tasks follow these volumes, whatever their other data."""
    return any(data_map.is_pinned(view, volume) for volume in volumes)
