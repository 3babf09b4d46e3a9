"""Findings about jobs. Pure.

1. A job has failed if a slot of its current run failed for good, or keeps failing. An earlier run's failure
   lasts until a later run ends or the job is changed, so that a frequent schedule does not flap.
2. It is overdue if a task cannot start, or if a scheduled run was skipped or has not begun.
3. A service that another one waits for to complete counts as a job once it has a fault. The advice for
   services does not suit it: a rollback would run its old revision, such as an earlier migration.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from swarm_agent.core.control import slot_states
from swarm_agent.core.control.orchestrator import dependencies, jobs
from swarm_agent.core.control.slot_states import GRACE, SlotFault, StateReason
from swarm_agent.core.control.tasks import group_by_slot
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.findings import INFO
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.records import JobStatus, Service, Task
from swarm_agent.core.objects.timetable import Timetable
from swarm_agent.core.store import View, rehearsal
from swarm_agent.diagnostics.findings import services
from swarm_agent.diagnostics.findings.services import list_due, summarize
from swarm_agent.status.findings import Finding

_SERVICE_FAULTS = ("SERVICE_FAILED", "SERVICE_SHORT", "UPDATE_STUCK", "UPDATE_PAUSED")


def find_problems(view: View, service: Service, now: int) -> Iterator[Finding]:
    name, job = service.spec.name or "", service.job or JobStatus()
    tasks = [t for t in view.tasks.by("service", service.id) if t.desired_state != TaskState.REMOVE]
    current = [task for task in tasks if task.iteration == job.iteration]
    failed, late = _judge_run(view, service, current, now)
    if not failed and not jobs.finished(service, current):
        earlier = [t for t in tasks if t.iteration < job.iteration and t.revision_id == service.revision_id]
        last = max((task.iteration for task in earlier), default=0)
        failed, _ = _judge_run(view, service, [task for task in earlier if task.iteration == last], now)
    if failed:
        yield summarize("JOB_FAILED", name, f"job {name} has failed", failed)
    elif late := late or ([] if rehearsal.is_active(view) else _check_schedule(service, current, now)):
        yield summarize("JOB_OVERDUE", name, f"job {name} is overdue", late)


def find_service_problems(view: View, service: Service, now: int) -> Iterator[Finding]:
    """Yield the findings of a service that is not declared as a job, with rule 3 applied."""
    found = list(services.find_problems(view, service, now))
    faults = [one for one in found if one.code in _SERVICE_FAULTS and one.severity != INFO]
    if not faults or not dependencies.is_awaited(view, service):
        yield from found
        return
    yield from (one for one in found if one not in faults)
    if dependencies.completed(view, service):
        return
    name = service.spec.name or ""
    tasks = (t for t in view.tasks.by("service", service.id) if t.desired_state != TaskState.REMOVE)
    failed, late = _judge_run(view, service, [t for t in tasks if t.revision_id == service.revision_id], now)
    if failed:
        advice = f"swarmctl why {name} shows the failed task's log; to try again, run swarmctl retry {name}"
        yield replace(summarize("JOB_FAILED", name, f"job {name} has failed", failed), do=advice)
    else:
        late = late or [SlotFault(service.updated_at, faults[0].what)]
        yield summarize("JOB_OVERDUE", name, f"job {name} is overdue", late)


def _judge_run(
    view: View, service: Service, run: list[Task], now: int
) -> tuple[list[SlotFault], list[SlotFault]]:
    """Return the slots that have failed or keep failing, and those that cannot start."""
    states = [slot_states.classify_slot(view, service, slot, now) for slot in group_by_slot(run).values()]
    failed = (slot for slot in states if slot.reason == StateReason.GIVEN_UP or slot.is_in_crash_loop)
    return list_due(failed, now), list_due((slot for slot in states if not slot.failures), now)


def _check_schedule(service: Service, current: list[Task], now: int) -> list[SlotFault]:
    schedule, job = options(service.spec.labels).schedule, service.job or JobStatus()
    if schedule is None or schedule.manual:
        return []
    table = Timetable.parse(schedule.cron, schedule.timezone)
    if job.iteration and job.due > job.last_execution and not jobs.finished(service, current):
        fault = SlotFault(
            table.after(job.last_execution), "its previous run has not ended, so a run was skipped"
        )
    else:
        fault = SlotFault(table.after(job.due or service.created_at), "its scheduled run has not begun")
    return [fault] if now - fault.since >= GRACE else []
