"""Reads which slots keep their volumes, and to which service and tasks a stored claim belongs. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.tasks import get_mounts
from swarm_agent.core.objects import data_mounts, kept_volumes
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.held_services import as_run
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import Mount, TaskTemplate
from swarm_agent.core.objects.stored.records import Service, Task, VolumeClaim
from swarm_agent.core.objects.volumes import is_directory, judge_mount
from swarm_agent.core.store import View, slot_index_key


def is_tracked(service: Service) -> bool:
    """Whether slots keep their data. Global tasks never move, and the slots of a batch job are arbitrary."""
    if defaults.is_global(service.spec) or options_of(service).volume_affinity == "ignore":
        return False
    return not defaults.is_job(service.spec) or (has_one_slot(service) and service.one_off is None)


def waits_for_data(service: Service, mount: Mount | None = None) -> bool:
    """Return whether a slot waits for the node that has the files of ``mount``, or of any mount.

    The label ``volume-affinity`` decides. Without it, a slot waits for its data. Unlike with
    ``require``, a new slot may then start on any node. ``claims.is_awaited`` decides for a single copy.
    """
    if stated := options_of(service).volume_affinity:
        return stated == "require"
    if mount is not None:
        return judge_mount(mount) is not None
    return is_tracked(service) and any(one.kind == "local" for one in data_mounts.list_of_service(service))


def is_claimed(service: Service | None, name: str, mount: Mount) -> bool:
    """Return whether a slot gets a claim on this data. A host directory has one only if the slot waits."""
    if is_directory(name):
        return service is not None and waits_for_data(service, mount)
    return not mount.read_only


def has_one_slot(service: Service) -> bool:
    spec = service.spec
    return (defaults.job(spec).total if defaults.is_job(spec) else defaults.replicas(spec)) <= 1


def is_borrowed(view: View, service: Service | None, volume: str) -> bool:
    """Whether a job mounts the volume of a one-replica service. It then follows that service's claim."""
    if service is None or not defaults.is_job(service.spec):
        return False
    constraints = defaults.constraints(service.spec.task_template)
    for claim in view.volume_claims.by("volume", volume):
        owner, node = find_service(view, claim), view.nodes.get(claim.current.node_id)
        if owner is None or node is None or defaults.is_job(owner.spec):
            continue
        if has_one_slot(owner) and is_active(view, claim) and node_matches(constraints, node):
            return True
    return False


def find_service(view: View, claim: VolumeClaim) -> Service | None:
    return next(view.services.by("name", claim.service.lower()), None)


def list_tasks(view: View, claim: VolumeClaim) -> list[Task]:
    service = find_service(view, claim)
    return [] if service is None else list(view.tasks.by("slot", slot_index_key(service.id, claim.slot)))


def sketch_task(service: Service, slot: int) -> Task:
    """Enough of a slot's next task to resolve its mounts."""
    return Task(
        id="",
        service_id=service.id,
        service_name=service.spec.name or "",
        service_labels=service.spec.labels,
        revision_id=as_run(service).revision_id,
        slot=slot,
    )


def is_declared(view: View, claim: VolumeClaim) -> bool:
    """Whether the claim's service exists and still writes to the volume, with however many replicas."""
    service = find_service(view, claim)
    if service is None or not is_tracked(service) or is_borrowed(view, service, claim.volume):
        return False
    tasks = (sketch_task(service, claim.slot), *(task for task in list_tasks(view, claim) if task.ready))
    mounts = filter(None, (get_mounts(view, task).get(claim.volume) for task in tasks))
    return any(is_claimed(service, claim.volume, mount) for mount in mounts)


def is_active(view: View, claim: VolumeClaim) -> bool:
    """As :func:`is_declared`, except for the surplus slots of a service that was scaled down but not to 0."""
    service = find_service(view, claim)
    if service is None or not is_declared(view, claim):
        return False
    return bool(list_tasks(view, claim)) or not any(view.tasks.by("service", service.id))


def list_ran(tasks: Iterable[Task]) -> list[Task]:
    """Return the tasks of a slot that have started a container. The last one has its present data."""
    return sorted(filter(_has_started, tasks), key=lambda t: (t.ready, t.created_at, t.version))


def _has_started(task: Task) -> bool:
    status = task.status
    is_reported = status.container is not None and status.container.has_started
    return bool(task.ready or status.started_at or is_reported or status.state == TaskState.COMPLETE)


def may_have_started(task: Task) -> bool:
    """Return whether a task is assigned, and its node has not reported that it never started a container."""
    status, container = task.status, task.status.container
    if not task.node_id or _has_started(task):
        return bool(task.node_id)
    if not status.state.terminal:
        # A node that reports an image's volumes instead of a container creates none for this task.
        return not (container and container.image_paths and not container.container_id)
    if status.state == TaskState.ORPHANED or status.cause == Cause.CONSTRAINT:  # the leader has ended it
        return True
    return container is not None and bool(container.container_id) and container.has_started is None


def list_uninherited(service: Service, tasks: Iterable[Task]) -> set[str]:
    """Return the kept paths at which these tasks run with anonymous volumes, as before feature level 15."""
    containers = (task.status.container for task in tasks if task.status.state == TaskState.RUNNING)
    return {path for one in containers if one for path in one.anonymous_paths if path in service.kept_paths}


def find_donor(view: View, template: TaskTemplate, slot: Iterable[Task]) -> Task | None:
    """Return the slot's task whose anonymous volumes a task of ``template`` has yet to inherit."""
    for last in list_ran(slot)[-1:]:
        own = view.revisions.get(last.revision_id)
        if own and kept_volumes.may_inherit(last.service_name, template, own.template):
            return last
    return None
