"""Decides when a routed task of an update fails before its deadline, because its slot is down. Pure.

A closed port, a status such as 503 and an unhealthy task may all be a slow start. The first rule decides:

1. The service has no route, rolls back or states its own progress deadline: it gets the whole time.
2. The task is unhealthy after the ``start_period`` of its spec, with the default start timeout: it fails.
3. Its ready path has responded with 500 for ``ERRORS_FOR``, or for its ``start_period``: it fails.

Neither applies while the slot's old task serves, or until the stack's other tasks have run for ``PEERS_FOR``
and one interval of the health check.
The task is not stopped here, so with the failure action ``pause`` it can still recover.
"""

from __future__ import annotations

from swarm_agent.control.tasks import at_work
from swarm_agent.control.transaction import Key, KeyKind, Transaction
from swarm_agent.objects.causes import decoder
from swarm_agent.objects.causes.codes import Cause
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.labels.options import PREFIX, START_TIMEOUT, options
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.specs import STACK_LABEL
from swarm_agent.objects.stored.records import Service, Task
from swarm_agent.recommended.defaulted import list_defaults

ERRORS_FOR = 30 * defaults.SECOND
PEERS_FOR = 30 * defaults.SECOND  # its database may have been restarted too


def shorten_deadline(p: Transaction, service: Service, task: Task, deadline: int) -> int:
    """Return when the task has failed early, or else ``deadline``. A future decision wakes the service."""
    at = _get_failure_time(service, task)
    if not at or any(other.ready for other in p.at(service.id, task.slot_key)):
        return deadline
    check = defaults.container(service.spec.task_template).healthcheck
    at = max(at, _find_peer_start(p, service) + PEERS_FOR + ((check and check.interval) or 0))
    if at > p.now:
        p.wake(Key(KeyKind.SERVICE, service.id), at)
        return deadline
    return min(at, deadline or at)


def _get_failure_time(service: Service, task: Task) -> int:
    if task.status.state != TaskState.STARTING or not options(service.spec.labels).routes:
        return 0
    status = service.update_status
    if (
        status is None
        or status.state != "updating"
        or f"{PREFIX}update.progress-deadline" in service.spec.labels
    ):
        return 0
    check = defaults.container(service.spec.task_template).healthcheck
    start_period = (check and check.start_period) or 0
    if task.status.cause == Cause.STILL_UNHEALTHY:
        is_default = START_TIMEOUT in list_defaults(service.spec).labels
        return task.updated_at if start_period and is_default else 0
    has_errors = task.awaits_port and decoder.decode_ready_status(task.status.message) == 500
    return task.updated_at + max(ERRORS_FOR, start_period) if has_errors else 0


def _find_peer_start(p: Transaction, service: Service) -> int:
    """Return when the stack's last other task started; now, if one is starting or a job is running."""
    stack = service.spec.labels.get(STACK_LABEL)
    peers = [one for one in p.view.services.all() if stack and one.spec.labels.get(STACK_LABEL) == stack]
    starts = [
        task.status.started_at if task.status.state == TaskState.RUNNING and peer.job is None else p.now
        for peer in peers
        if peer.id != service.id
        for task in p.view.tasks.by("service", peer.id)
        if at_work(task) and not any(reason.code == "depends-on" for reason in task.reasons)
    ]
    p.charge(len(starts))
    return max(starts, default=0)
