"""Decides when a task of an update fails before its deadline, because its slot is down. Pure.

A closed port, a status such as 503 and an unhealthy task may all be a slow start. The first rule decides:

1. The service rolls back or states its own progress deadline: it gets the whole time.
2. Its ready path has responded with 500 for ``ERRORS_FOR``, or for its ``start_period``: it fails.
3. The task is not unhealthy, may be upgrading data, or has a stated start timeout: it gets the whole time.
4. It has a route, and is unhealthy after the ``start_period`` of its spec: it fails.
5. Otherwise it gets the whole time, and ``update_outage`` reports the outage.

No task fails while the slot's old task serves, or until the stack's other tasks have run for ``PEERS_FOR``
and one interval of the health check.
The task is not stopped here, so with the failure action ``pause`` it can still recover.
"""

from __future__ import annotations

from swarm_agent.core.control.extensions import UpdateRule
from swarm_agent.core.control.orchestrator import upgrades
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.control.transaction import Key, KeyKind, Transaction
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import START_TIMEOUT, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Service, Task

ERRORS_FOR = 30 * defaults.SECOND
PEERS_FOR = 30 * defaults.SECOND  # its database may have been restarted too


class EarlyFailure(UpdateRule):
    def adjust_deadline(self, tx: Transaction, service: Service, task: Task, deadline: int) -> int:
        """Return when the task has failed early, or else ``deadline``. A later one wakes the service."""
        at = _find_failure_time(service, task)
        if not at or any(other.ready for other in tx.at(service.id, task.slot_key)):
            return deadline
        check = defaults.container(service.spec.task_template).healthcheck
        at = max(at, _find_peer_start(tx, service) + PEERS_FOR + ((check and check.interval) or 0))
        if at > tx.now:
            tx.wake(Key(KeyKind.SERVICE, service.id), at)
            return deadline
        return min(at, deadline or at)


def get_error_deadline(spec: ServiceSpec, task: Task) -> int:
    """Return when a task's ready path has responded with 500 for too long; 0 if it does not respond so."""
    if not task.awaits_port or decoder.decode_ready_status(task.status.message) != 500:
        return 0
    check = defaults.container(spec.task_template).healthcheck
    return task.updated_at + max(ERRORS_FOR, (check and check.start_period) or 0)


def _find_failure_time(service: Service, task: Task) -> int:
    spec, status = service.spec, service.update_status
    if task.status.state != TaskState.STARTING or status is None or status.state != "updating":
        return 0
    if upgrades.DEADLINE_LABEL in spec.labels:
        return 0
    check = defaults.container(spec.task_template).healthcheck
    start_period = (check and check.start_period) or 0
    if task.status.cause != Cause.STILL_UNHEALTHY:
        return get_error_deadline(spec, task)
    if upgrades.is_upgrade(task) or START_TIMEOUT in spec.labels:
        return 0
    return task.updated_at if start_period and options(spec.labels).routes else 0


def _find_peer_start(p: Transaction, service: Service) -> int:
    """Return when the stack's last other task started; now, if one is starting or a job is running."""
    stack = service.spec.labels.get(STACK_LABEL)
    peers = p.view.services.by("stack", stack) if stack else ()
    starts = [
        task.status.started_at if task.status.state == TaskState.RUNNING and peer.job is None else p.now
        for peer in peers
        if peer.id != service.id
        for task in p.view.tasks.by("service", peer.id)
        if at_work(task) and not any(reason.code == "depends-on" for reason in task.reasons)
    ]
    return max(starts, default=0)
