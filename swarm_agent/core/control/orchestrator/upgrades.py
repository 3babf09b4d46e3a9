"""Protects the data of a service that gets a new image. Pure.

Programs such as Nextcloud convert their data before they listen, and their old image cannot open it
afterwards.

1. A task is an *upgrade* if its service has data, and its slot last ran another image. It is *upgrading*
   until it is ready. ``deadlines`` gives it ``UPGRADE_DEADLINE``, and ``protection`` leaves it to finish.
2. Once a new image may have run on the data, the swarm does not roll back to an older one by itself, unless
   the service has the label ``interruptible=true``. That also holds for the image of an earlier, failed
   release, for a task whose node has not reported since it was allowed to start, and if no task is left.

The marks of an upgrade are labels of the task, not of the spec. So nodes of every release apply the longer
start timeout, and a later change of the service does not shorten it.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.control.slot_volumes import may_have_started
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.data_mounts import has_state, list_of_revision, list_of_service
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import INTERRUPTIBLE, PREFIX, START_TIMEOUT, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Service, Task
from swarm_agent.core.store import View
from swarm_agent.shared.durations import duration_text

UPGRADE_DEADLINE = 30 * defaults.MINUTE
DEADLINE_LABEL = f"{PREFIX}update.progress-deadline"
TASK_LABEL = "swarm-agent-upgrade"  # outside ``PREFIX``, because older releases reject unknown options
_STARTED = (TaskState.STARTING, TaskState.RUNNING, TaskState.COMPLETE, TaskState.FAILED)


def has_health_check(spec: ServiceSpec) -> bool:
    """Only nodes know that of an image."""
    check = defaults.container(spec.task_template).healthcheck
    return check is not None and bool(check.test) and "NONE" not in (check.test or ())[:1]


def mark_upgrade(tx: Transaction, service: Service, task: Task) -> Task:
    """Return a new task, with the labels of an upgrade if it is one."""
    spec, status = service.spec, service.update_status
    is_rollback = status is not None and status.is_rollback
    if service.previous_spec is None or is_rollback or task.revision_id != service.revision_id:
        return task
    if not _has_data(service):
        return task
    ran = (one for one in tx.at(service.id, task.slot_key) if one.status.started_at)
    last = max(ran, key=lambda one: one.created_at, default=None)
    if ((last and _find_image(tx.view, last)) or _get_image(service.previous_spec)) == _get_image(spec):
        return task
    labels = {**spec.labels, TASK_LABEL: "true"}
    if START_TIMEOUT not in spec.labels:
        stated = options(spec.labels).progress_deadline if DEADLINE_LABEL in labels else 0
        labels[START_TIMEOUT] = duration_text(max(stated, UPGRADE_DEADLINE))
    return replace(task, service_labels=labels)


def is_upgrade(task: Task) -> bool:
    return TASK_LABEL in task.service_labels


def is_upgrading(task: Task) -> bool:
    return is_upgrade(task) and task.status.state == TaskState.STARTING


def get_upgrade_deadline(task: Task) -> int:
    return max(task.created_at, task.start_after) + UPGRADE_DEADLINE


def has_open_upgrade(view: View, service: Service, now: int) -> bool:
    """Return whether a task of the service is within its time to upgrade the data."""
    tasks = view.tasks.by("service", service.id)
    return any(is_upgrading(task) and now < get_upgrade_deadline(task) for task in tasks)


def find_stack_upgrade(view: View, service: Service, now: int) -> int:
    """Return until when another service of the stack was upgrading, at most ``now``; 0 if none was."""
    stack = service.spec.labels.get(STACK_LABEL)
    peers = view.services.by("stack", stack) if stack else ()
    ends = (
        min(now, get_upgrade_deadline(task)) if is_upgrading(task) else task.status.started_at
        for peer in peers
        if peer.id != service.id
        for task in view.tasks.by("service", peer.id)
        if is_upgrade(task)
    )
    return max(ends, default=0)


def describe_rollback_risk(view: View, service: Service, restored: ServiceSpec) -> str:
    """Return why the swarm must not return a service to the spec ``restored`` by itself; "" if it may."""
    image, old_image = _get_image(service.spec), _get_image(restored)
    if options(service.spec.labels).interruptible or image == old_image or defaults.is_job(service.spec):
        return ""
    tasks = [(task, _find_image(view, task)) for task in view.tasks.by("service", service.id)]
    since = max((task.created_at for task, own in tasks if own == old_image), default=0)
    newer = (task for task, own in tasks if own == image or (own != old_image and task.created_at > since))
    has_run = any(_may_have_run(task) and _mounts_data(view, service, task) for task in newer)
    is_unknown = not tasks and _has_data(service) and not defaults.has_no_replicas(restored)
    if not (has_run or is_unknown):
        return ""
    return (
        f"a new image of {service.spec.name} may have run on its data, which the old image may not read. "
        f"If it can, declare the old image again. The label {INTERRUPTIBLE}=true permits automatic rollbacks"
    )


def find_last_writer(service: Service, slot: list[Task]) -> Task | None:
    """Return the slot's last task that has run on the data. Rule 2 needs it, so it is not deleted."""
    tasks = slot if _has_data(service) else ()
    ran = (task for task in tasks if (task.ready or task.status.state.terminal) and _may_have_run(task))
    return max(ran, key=lambda task: task.created_at, default=None)


def _has_data(service: Service) -> bool:
    return not defaults.is_job(service.spec) and has_state(list_of_service(service))


def _mounts_data(view: View, service: Service, task: Task) -> bool:
    revision = view.revisions.get(task.revision_id)
    return _has_data(service) or (revision is not None and has_state(list_of_revision(service, revision)))


def _may_have_run(task: Task) -> bool:
    status = task.status
    has_exited = status.container is not None and status.container.exit_code != 0
    is_unreported = task.desired_state != TaskState.READY and may_have_started(task)
    return status.state in _STARTED or bool(status.started_at) or has_exited or is_unreported


def _get_image(spec: ServiceSpec) -> str | None:
    return defaults.container(spec.task_template).image


def _find_image(view: View, task: Task) -> str | None:
    revision = view.revisions.get(task.revision_id)
    return defaults.container(revision.template).image if revision is not None else None
