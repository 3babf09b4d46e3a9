"""``GET /swarm-agent/progress``: how far services are on their way to what is declared. Stacks show the same of theirs."""

from __future__ import annotations

from collections import defaultdict
from typing import Final

import msgspec

from swarm_agent.api import views
from swarm_agent.api.backend import Reader
from swarm_agent.api.resolve import resolve
from swarm_agent.control.diagnostics import volume_data
from swarm_agent.control.orchestrator import dependencies
from swarm_agent.control.orchestrator.jobs import finished, waits_for_its_time
from swarm_agent.control.orchestrator.slot import completed, decisive
from swarm_agent.control.revisions import up_to_date
from swarm_agent.control.slot_counts import count_slots, list_current_run, summarize_run
from swarm_agent.http.server import HttpError, Request, Response, json_response
from swarm_agent.manager.overview import task_fact
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.json_types import Json
from swarm_agent.objects.labels.options import options
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.specs import IMAGE_LABEL
from swarm_agent.objects.stored.records import Service, Task
from swarm_agent.store import Store

MOST_TASKS: Final = 20  # of a service, in an answer: a terminal shows no more
_STATES: Final = {
    "updating": "updating",
    "paused": "paused",
    "rollback_started": "rolling back",
    "rollback_paused": "paused",
    "rollback_completed": "rolled back",
}


async def of_services(backend: Reader, request: Request) -> Response:
    """``services``: names or ids, separated by commas."""
    names = [name for name in request.query.get("services", "").split(",") if name]
    if not names:
        raise HttpError(400, "name services: /swarm-agent/progress?services=web,db")
    store = backend.store
    return json_response([progress_of(store, resolve(store, Service, name)) for name in names])


def progress_of(store: Store, service: Service) -> Json:
    """An ``answers.ProgressView``."""
    tasks = list_current_run(service, store.tasks.by("service", service.id))
    status = service.update_status
    current = [t for t in tasks if up_to_date(store, t)]
    running = sum(1 for t in current if t.ready)
    job, failure = None, ""
    if service.job is not None:
        wanted = views.service_status(service, store)["DesiredTasks"]
        done = waits_for_its_time(service) or finished(service, tasks)
        run, scheduled = summarize_run(service, tasks), options(service.spec.labels).schedule is not None
        job = {"Completed": run.completed, "Total": run.total, "Scheduled": scheduled}
        if run.failure is not None:
            failure = run.failure.status.err or run.failure.status.message
    else:
        wanted = count_slots(store, service).desired
        ended = _completed(store, service, tasks)
        missing = wanted - running - (0 if defaults.is_global(service.spec) else ended)
        done = missing <= 0 and bool(running or ended or not defaults.replicas(service.spec))
    state = _STATES.get(status.state, "") if status is not None else ""
    if not state or (state == "rolled back" and not done):
        state = "converged" if done else "starting"
    if state == "starting" and (failure := dependencies.describe_failure(store, service)):
        state = "failed"
    elif state in ("starting", "updating") and (decision := volume_data.describe_decision(store, service)):
        state, failure = "failed", decision
    elif failure and job is not None and job["Scheduled"]:  # a deployment neither starts nor awaits its runs
        failure = f"the last run failed: {failure}"
    elif failure:
        state = "failed"
    spec = service.spec
    pace = defaults.update(spec.rollback_config if state == "rolling back" else spec.update_config)
    works = {t.slot_key for t in current if t.ready or (job and t.status.state == TaskState.COMPLETE)}
    errors = (t for t in current if t.status.err and t.slot_key not in works)
    latest = max(errors, key=lambda t: t.status.timestamp, default=None)
    message = (status.message if status is not None else "") or (latest.status.err if latest else "")
    failed = {
        t.slot_key: t
        for t in sorted(current, key=lambda t: t.created_at)
        if t.status.err and t.status.state.terminal and t.slot_key not in works
    }
    moving = [*failed.values(), *(t for t in tasks if not t.status.state.terminal and not t.ready)]
    return {
        "Name": spec.name,
        "Image": spec.labels.get(IMAGE_LABEL) or defaults.container(spec.task_template).image or "",
        "Running": running,
        "Wanted": wanted,
        "State": state,
        "Message": failure or (message if state != "converged" else ""),
        "WaitsFor": dependencies.unmet(store, service) if state in ("starting", "updating") else "",
        "Warnings": [one.what for one in volume_data.find_problems(store, service) if one.what != failure],
        "Job": job,
        "Order": pace.order,
        "Parallelism": pace.parallelism,
        "Rebalancing": bool(service.rebalancing),
        "Tasks": [
            msgspec.to_builtins(task_fact(store, task))
            for task in sorted(moving, key=lambda t: (t.slot, t.created_at))[:MOST_TASKS]
        ],
    }


def _completed(store: Store, service: Service, tasks: list[Task]) -> int:
    """How many slots have completed and are not started again, as with ``restart: "no"``."""
    slots: defaultdict[int | str, list[Task]] = defaultdict(list)
    for task in tasks:
        slots[task.slot_key].append(task)
    return sum(
        1 for of in slots.values() if completed(service, of) and up_to_date(store, decisive(service, of))
    )
