"""Converts what earlier releases stored about volumes. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.stored.volume_records import BackupRepository, ManagedVolume
from swarm_agent.core.objects.volumes import has_copy
from swarm_agent.core.store import View
from swarm_agent.data.engine import operations
from swarm_agent.data.kinds.switch import switch_copy
from swarm_agent.data.kinds.table import get_kind
from swarm_agent.data.map import claims, data_map, managed
from swarm_agent.data.placement.update_volumes import lacks_volume

_SUPERSEDED = "an operator has chosen another copy"


def convert_paused_update(view: View, service: Service, _now: int) -> Service:
    """Let an update from below feature level 10 resume once its volume is back.

    It runs before the codes are added, because their absence identifies such a row. If the volume is
    available, the update stays paused: the conversion must not replace a task.
    """
    status = service.update_status
    if status is None or status.stored_cause is not None or status.state != "paused":
        return service
    if not status.message.startswith("update paused because no node takes task"):
        return service
    names = (name for user in data_map.list_slots(view, service) for name in user.mounts)
    if not any(map(view.volumes.get, names)) or not lacks_volume(view, service):
        return service
    return replace(service, update_status=replace(status, awaits_volume=True))


def convert_deadlines(_view: View, volume: ManagedVolume, now: int) -> ManagedVolume:
    """Give each step without a deadline the whole time that it would get if it began now."""
    timed = (
        replace(one, deadline=one.deadline or get_kind(one).compute_deadline(one, now))
        for one in volume.operations
    )
    return replace(volume, operations=tuple(timed))


def convert_damage(view: View, volume: ManagedVolume, now: int) -> ManagedVolume:
    """Record the damage that was only a backup's error below feature level 10, so that it is repaired."""
    result, policy = volume.results.get("backup"), managed.find_backup(view, volume.id)
    if result is None or policy is None or " is damaged: " not in result.error:
        return volume
    known = volume.repository or BackupRepository(location=policy.repository)
    if known.location != policy.repository or known.health.damage or known.health.attempted_at:
        return volume
    health = replace(known.health, damage=result.error, damaged_at=result.finished_at or now)
    return replace(volume, repository=replace(known, health=health))


def convert_choice(view: View, volume: ManagedVolume, now: int) -> ManagedVolume:
    """Apply the choice of ``swarmctl volume use`` that a release before 0.5.0 stored only in the claim.

    Otherwise the task would return to the copy that was rejected. That copy is kept.
    """
    active = data_map.list_active_claims(view, volume.id)
    if len(active) != 1 or not active[0].pending or data_map.is_unplaced(view, volume):
        return volume
    claim = claims.refresh(view, active[0]) or active[0]
    node_id = claim.current.node_id
    is_emptied = volume.replicated and not (claim.confirmed or has_copy(view.nodes.get(node_id), volume.id))
    if node_id == volume.owner and (not is_emptied or volume.operation is not None):
        return volume
    if claims.find_rejoined(view, volume.id, managed.get_owner_copy(view, volume), claim.used_at):
        return volume  # it is the owner's host, which the controller follows
    if (running := volume.operation) is not None:
        if operations.is_irrevocable(volume, running):
            return volume
        volume = get_kind(running).abort(view, volume, running, _SUPERSEDED, now)
    return switch_copy(view, volume, node_id, now)
