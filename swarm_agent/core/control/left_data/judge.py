"""Decides whether a revision may start tasks, or would leave its replicas' data behind. Pure.

This is the only judge, for every client, for rollbacks and for plans. The first rule that applies decides:

1. No task has run with data, or the newest one has this revision: it may.
2. The service's data is a cache, before or after the change: it may.
3. ``comparison`` finds nothing, except at paths that the revision declares ephemeral: it may.
4. The label ``leave-data`` names all that is left behind, and has confirmed no earlier change: it may.
5. Otherwise the revision is *held*.

Until the image is known, only the spec is compared. So a new task starts only once its node has prepared it.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.control.left_data import advice, comparison
from swarm_agent.core.control.left_data.comparison import LeftFolder, ReplicaMounts
from swarm_agent.core.objects import kept_volumes, volumes
from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.databases.undeclared import build_layout, runs_same_program
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import LEAVE_DATA, options
from swarm_agent.core.objects.notices import Notice
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import Labels, Mount, TaskTemplate
from swarm_agent.core.objects.stored.records import Revision, Service, Task
from swarm_agent.core.objects.stored.replica_records import ImageLayout, ReplicaData
from swarm_agent.core.store import View


def describe_hold(
    view: View, service: Service, revision: Revision | None = None, layout: ImageLayout | None = None
) -> Notice | None:
    """Return why a revision, by default the current one, is held, with the ways on; None if it is not.

    ``layout``: of its image, if the service has not stored that.
    """
    data = service.replica_data
    if data is None or data.revision_id == (revision.id if revision else service.revision_id):
        return None
    revision, old = revision or view.revisions.get(service.revision_id), view.revisions.get(data.revision_id)
    if revision is None or old is None or _is_cache(data.labels) or _is_cache(service.spec.labels):
        return None
    layout = layout or _find_layout(data, old, revision)
    before = _complete(service, data.labels, old.template, data.image_paths, data.layout)
    before = before._replace(layout=before.layout or build_layout(old.template, None))
    after = _complete(service, service.spec.labels, revision.template, service.image_paths, layout)
    is_per_slot = any(volumes.TEMPLATED in (one.source or "") for one in _list_all(before, after))
    left = {}
    for slot in _list_slots(view, service, before) if is_per_slot else [int(not _is_global(service))]:
        mounts = _resolve(service, before, slot), _resolve(service, after, slot)
        left[slot] = _list_left(service.spec.labels, revision.template, *mounts)
    names = {one.old.source for found in left.values() for one in found}
    return None if names <= _list_confirmed(service, data) else advice.describe(view, service, left)


def is_unproven(service: Service, revision_id: str) -> bool:
    """Return whether the replicas have their data from another revision."""
    return service.replica_data is not None and service.replica_data.revision_id != revision_id


def is_task_held(view: View, service: Service, task: Task) -> bool:
    """Return whether a task's revision is held, with the image that the task's node has found."""
    revision = view.revisions.get(task.revision_id) if is_unproven(service, task.revision_id) else None
    return revision is not None and bool(describe_hold(view, service, revision, get_layout(task)))


def must_wait(view: View, task: Task, slot: Iterable[Task]) -> bool:
    """Return whether a prepared task may neither start nor stop its predecessor."""
    service = view.services.get(task.service_id)
    if service is None or not is_unproven(service, task.revision_id):
        return False
    if any(one.revision_id == task.revision_id and one.ready for one in slot):
        return False  # it repeats a task that an unfinished update has yet to reach
    return task.status.state < TaskState.READY or is_task_held(view, service, task)


def get_layout(task: Task) -> ImageLayout | None:
    return task.status.container.layout if task.status.container else None


def has_data(service: Service, template: TaskTemplate, image_paths: Iterable[str]) -> bool:
    return bool(_complete(service, service.spec.labels, template, image_paths, None).data)


def _is_cache(labels: Labels) -> bool:
    return options(labels).volume_affinity in ("prefer", "ignore")


def _is_global(service: Service) -> bool:
    return defaults.is_global(service.spec)


def _list_confirmed(service: Service, data: ReplicaData) -> set[str]:
    labels = service.spec.labels
    return set() if labels.get(LEAVE_DATA) == data.spent else set(options(labels).leave_data)


def _find_layout(data: ReplicaData, old: Revision, new: Revision) -> ImageLayout | None:
    if data.next_revision_id == new.id:
        return data.next_layout
    return data.layout if runs_same_program(old.template, new.template) else None


def _complete(
    service: Service, labels: Labels, template: TaskTemplate, paths: Iterable[str], layout: ImageLayout | None
) -> ReplicaMounts:
    """Return the mounts of a template, with the volumes that nodes add at ``paths`` and for ``layout``."""
    of_image = {*paths, *(layout.volumes if layout else ())}
    covered = kept_volumes.list_covered(template)
    mounted = list(map(servers.normalize, (*of_image, *covered)))
    directories = list(map(servers.normalize, layout.directories if layout else ()))
    if not any(a.is_relative_to(b) or b.is_relative_to(a) for a in directories for b in mounted):
        of_image.update(map(str, directories))  # as ``undeclared.list_undeclared`` does on the node
    owner = replace(service, spec=replace(service.spec, labels=labels), image_paths=tuple(of_image))
    whole = kept_volumes.add_mounts(template, kept_volumes.build_kept(owner, template))
    targets = [one.target or "" for one in defaults.container(template).mounts or ()]
    lasting = (*volumes.list_mounts(whole), *volumes.list_binds(whole))
    mounts = {servers.normalize(path): Mount(target=path) for path in (*of_image, *covered, *targets)}
    mounts |= {servers.normalize(one.target or ""): one for one in lasting}
    return ReplicaMounts(
        mounts,
        frozenset(path for path, mount in mounts.items() if mount.source and volumes.judge_mount(mount)),
        frozenset(map(servers.normalize, kept_volumes.list_kept(service.spec.name, whole))),
        frozenset(map(servers.normalize, covered)) - frozenset(map(servers.normalize, targets)),
        layout,
    )


def _list_all(before: ReplicaMounts, after: ReplicaMounts) -> list[Mount]:
    return [*before.mounts.values(), *after.mounts.values()]


def _list_slots(view: View, service: Service, before: ReplicaMounts) -> list[int]:
    """Return the slots that have data. Claims remember those of a service that is scaled to 0."""
    if _is_global(service):
        return [0]
    slots = {task.slot for task in view.tasks.by("service", service.id) if task.status.started_at}
    for claim in view.volume_claims.by("service", service.spec.name):
        own = (one.source for one in _resolve(service, before, claim.slot).mounts.values())
        if not claim.retired and claim.slot not in slots and claim.volume in own:
            slots.add(claim.slot)
    return sorted(slots) or [1]


def _resolve(service: Service, found: ReplicaMounts, slot: int) -> ReplicaMounts:
    """Return the mounts with the sources of a slot. One that depends on the node stays a template."""
    name, labels = service.spec.name or "", service.spec.labels
    task = Task(
        id="", service_id=service.id, service_name=name, service_labels=labels, revision_id="", slot=slot
    )
    mounts = {
        path: replace(one, source=volumes.expand_source(one.source or "", task) or one.source)
        for path, one in found.mounts.items()
    }
    return found._replace(mounts=mounts)


def _list_left(
    labels: Labels, template: TaskTemplate, before: ReplicaMounts, after: ReplicaMounts
) -> list[LeftFolder]:
    """Return what is left behind, except at paths that the new spec declares ephemeral."""

    def is_ephemeral(one: LeftFolder) -> bool:
        target = before.find_target(one.path)
        is_unnamed = target in before.kept or one.new is None  # the declaration concerns no named volume
        return is_unnamed and kept_volumes.is_ephemeral(labels, template, str(target))

    return [one for one in comparison.list_left(before, after) if not is_ephemeral(one)]
