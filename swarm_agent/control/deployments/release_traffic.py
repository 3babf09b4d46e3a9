"""Decides from the proxies' reports whether a release fails the requests that the last one served. Pure.

A route *fails* if ``FAILED_SHARE`` of the new tasks' latest requests have failed, and the old task that was
used last served its own. The first rule that applies to a service decides:

1. Its errors are confirmed: they stay until the new tasks serve that route.
2. No route fails: there is no suspicion, unless a new leader still waits for the reports.
3. The release has succeeded already, or is a rollback: a later outage is not its failure.
4. The route has failed ``MIN_REQUESTS`` over ``MIN_DURATION_S``, and the stack's other services have been
   running for that long: confirmed.
5. Otherwise it is suspected, which delays the release's success. ``IDLE_S`` without a request ends that.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from swarm_agent.control import route_errors
from swarm_agent.control.deployments import history
from swarm_agent.control.deployments.verdict import MIN_MONITOR
from swarm_agent.control.tasks import at_work
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.labels.http_routes import HttpRoute, get_route_name
from swarm_agent.objects.labels.options import options
from swarm_agent.objects.samples import RequestStreak
from swarm_agent.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.objects.spec.specs import STACK_LABEL
from swarm_agent.objects.stored.deployment_records import RouteErrors
from swarm_agent.objects.stored.records import Service
from swarm_agent.store import View

FAILED_SHARE = 0.9
MIN_REQUESTS = 5
MIN_DURATION_S = 20.0  # many programs fail requests for a moment after they start to listen
IDLE_S = 15.0
MAX_EXCUSE = 2 * MINUTE  # for which other services that are starting postpone the decision


def decide(view: View, service: Service, streaks: Sequence[RequestStreak], now: int) -> RouteErrors | None:
    """Return the service's next ``route_errors``. ``streaks``: of its routes, from all proxy hosts."""
    stored, chosen = route_errors.get_errors(service), options(service.spec.labels)
    if chosen.route_errors == "ignore":
        return None
    if stored is not None and stored.is_confirmed:
        route = next((one for one in chosen.routes if one.name == stored.route), None)
        new = _split(view, service, route, streaks)[0] if route is not None else []
        return None if route is None or (new and not _is_failing(new)) else stored
    is_suspected = now < route_errors.get_decision_time(service)
    if is_suspected and not streaks:
        return stored
    if not is_suspected and not is_open(view, service, now):
        return None
    found = (_judge_route(view, service, route, streaks, now) for route in chosen.routes)
    return max(filter(None, found), key=lambda errors: errors.is_confirmed, default=None)


def is_open(view: View, service: Service, now: int) -> bool:
    """Whether the service's release is in progress, or too recent for a client to have seen it succeed."""
    status = service.update_status
    if status is None or status.state not in ("updating", "completed"):
        return False
    if status.state == "updating":
        return True
    tasks = view.tasks.by("service", service.id) if now - status.completed_at < MIN_MONITOR else ()
    return any(task.ready and now - task.updated_at < MIN_MONITOR for task in tasks)


def _judge_route(
    view: View, service: Service, route: HttpRoute, streaks: Sequence[RequestStreak], now: int
) -> RouteErrors | None:
    new, old = _split(view, service, route, streaks)
    if not old or not min(old, key=lambda streak: streak.idle_s).serves or not _is_failing(new):
        return None
    if min(streak.idle_s for streak in new) > IDLE_S:
        return None
    worst = max(new, key=lambda streak: streak.errors)
    suspicion = route_errors.get_errors(service) or RouteErrors(
        revision_id=service.revision_id, since=now, rolls_back=_is_watched(view, service)
    )
    requests, errors = sum(one.requests for one in new), sum(one.errors for one in new)
    lasts = max(one.duration_s + one.idle_s for one in new) - min(one.idle_s for one in new) >= MIN_DURATION_S
    if requests < MIN_REQUESTS or not lasts:
        return suspicion
    if now - suspicion.since < MAX_EXCUSE and _has_starting_peer(view, service, now):
        return suspicion
    return replace(
        suspicion, route=route.name, url=route.url, requests=requests, errors=errors, task_id=worst.task_id
    )


def _split(
    view: View, service: Service, route: HttpRoute, streaks: Sequence[RequestStreak]
) -> tuple[list[RequestStreak], list[RequestStreak]]:
    """Return the route's streaks of the release's ready tasks, and those of other revisions."""
    new, old = [], []
    for streak in (one for one in streaks if get_route_name(one.route_id) == route.name):
        task = view.tasks.get(streak.task_id)
        if task is None or task.revision_id != service.revision_id:
            old.append(streak)
        elif task.ready:
            new.append(streak)
    return new, old


def _is_failing(streaks: Sequence[RequestStreak]) -> bool:
    requests = sum(streak.requests for streak in streaks)
    return requests > 0 and sum(streak.errors for streak in streaks) >= FAILED_SHARE * requests


def _is_watched(view: View, service: Service) -> bool:
    """Whether a deployment that rolls back on failure has changed the service."""
    stack = view.stacks.get(service.spec.labels.get(STACK_LABEL, ""))
    last = stack.deployments[-1] if stack is not None and stack.deployments else None
    return last is not None and last.state == "running" and service.spec.name in last.before


def _has_starting_peer(view: View, service: Service, now: int) -> bool:
    """A deployment may restart the database too, and the old tasks would then have failed as well."""
    stack = service.spec.labels.get(STACK_LABEL)
    peers = (one for one in history.list_services(view, stack) if one.id != service.id) if stack else ()
    return any(
        task.status.state < TaskState.RUNNING or now - task.status.started_at < MIN_DURATION_S * SECOND
        for peer in peers
        if peer.job is None
        for task in view.tasks.by("service", peer.id)
        if at_work(task)
    )
