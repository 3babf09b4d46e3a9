"""Adds to a task's assignment which data it must find on its node. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control import kept_paths, slot_volumes
from swarm_agent.core.control.left_data import bookkeeping
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.labels.backup_scope import is_path_volume
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.objects.volumes import has_copy
from swarm_agent.core.rpc.messages import Assignment, VolumeKeeping
from swarm_agent.core.store import Store, slot_index_key
from swarm_agent.data.backups.control.default_target import may_cover
from swarm_agent.data.map import data_map, managed


def add_volumes(store: Store, service: Service, assignment: Assignment) -> Assignment:
    task, keeps = assignment.task, kept_paths.keeps_volumes(store, service)
    return replace(
        assignment,
        volumes=_list_required_volumes(store, task),
        donor=_name_donor(store, service, task),
        keeping=_build_keeping(store, service, task) if keeps else None,
    )


def _build_keeping(store: Store, service: Service, task: Task) -> VolumeKeeping:
    awaits_record = _awaits_record(store, service, task)
    return VolumeKeeping(service.image_paths, awaits_record, bookkeeping.is_recorded(store, service))


def _awaits_record(store: Store, service: Service, task: Task) -> bool:
    """Return whether a backup, an earlier service or a Compose container may have a new volume's data."""
    if data_map.list_compose_nodes(store, service, task.slot):
        return True
    claims = store.volume_claims.by("service", service.spec.name)
    has_left = any(kept_volumes.has_kept_name(claim.service, claim.volume) for claim in claims)
    return has_left or options(service.spec.labels).volume is not None or may_cover(store, service)


def _list_required_volumes(store: Store, task: Task) -> tuple[str, ...]:
    """The task's volumes that its node owns, except where an operator or a claim allows an empty one."""
    if not len(store.volumes):
        return ()
    return tuple(
        volume.id
        for volume in managed.list_mounted(store, task)
        if volume.owner == task.node_id
        and not is_path_volume(volume.id)
        and not data_map.is_unplaced(store, volume)
        and (
            volume.replicated
            or not managed.is_missing(store, volume)
            or (data_map.is_pinned(store, volume) and not managed.may_start_empty(store, volume))
        )
    )


def _name_donor(store: Store, service: Service, task: Task) -> str:
    """Only the node knows the volumes of a task that had ended before nodes reported them."""
    slot = store.tasks.by("slot", slot_index_key(task.service_id, task.slot_key))
    if kept_paths.keeps_volumes(store, service):
        ran = (last for last in slot_volumes.list_ran(slot)[-1:] if last.id != task.id)
        return next((last.name for last in ran if not _has_bypassed_volume(store, service, last)), "")
    revision = store.revisions.get(task.revision_id)
    if revision is None or not defaults.container(revision.template).mounts:
        return ""
    donor = slot_volumes.find_donor(store, revision.template, slot)
    return donor.name if donor is not None else ""


def _has_bypassed_volume(store: Store, service: Service, task: Task) -> bool:
    """Return whether a task had ephemeral data at the path of a kept volume, which a rollback finds again."""
    if not options(task.service_labels).ephemeral_volumes:
        return False
    template, paths = service.spec.task_template, service.image_paths
    kept = kept_volumes.build_task_mounts(replace(task, service_labels=service.spec.labels), template, paths)
    ephemeral = kept.keys() - kept_volumes.list_unkept(task.service_labels, template, paths)
    return any(has_copy(store.nodes.get(task.node_id), kept[path].source or "") for path in ephemeral)
