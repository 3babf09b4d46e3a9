"""Decides from the proxies' reports whether a release fails the requests that the last one served. Pure.

A route *fails* if ``FAILED_SHARE`` of the new tasks' latest requests have failed, and the old task that was
used last served its own. The first rule that applies to a service decides:

1. Its errors are confirmed: they stay until the new tasks serve that route.
2. No route fails: there is no suspicion, unless a new leader still waits for the reports.
3. The release has succeeded already, or is a rollback: a later outage is not its failure.
4. The route has failed ``MIN_REQUESTS`` over ``MIN_DURATION_S``, and the stack's other services have been
   running for that long: confirmed.
5. Otherwise it is suspected, which delays the release's success. ``IDLE_S`` without a request ends that.

A service may also be the backend of a route whose own tasks have not changed. Once a deployment has replaced
all its tasks, all routes of the stack are therefore compared with the time before it. The
record belongs to the updates that were still open then. Nothing shows when a backend without a health check
has started, so it gets ``MAX_EXCUSE``.

After a failed release, a route need not have been served, unless it had failed before that release too. If
the old tasks failed it for another reason, the same rules record an *outage*, which only warns and gives way
to any other record. So does a *refusal*: a route that mostly gave 2xx has given only 4xx since some time
during the release. That may be intended, so it delays nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.orchestrator import upgrades
from swarm_agent.core.control.revisions import up_to_date
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.http_routes import HttpRoute, get_route_name
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.samples import MIN_REFUSALS, RequestStreak
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.deployment_records import Deployment, RouteErrors
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments.failed_releases import find_previous_failure
from swarm_agent.stacks.deployments.history import MIN_STEADY

FAILED_SHARE = 0.9
MIN_REQUESTS = 5
MIN_DURATION_S = 20.0  # many programs fail requests for a moment after they start to listen
IDLE_S = 15.0
MAX_EXCUSE = 2 * MINUTE  # for which other services that are starting postpone the decision

Streaks = Mapping[str, Sequence[RequestStreak]]
"""From all proxy hosts, by the id of the service that has the route."""


def decide(view: View, service: Service, streaks: Streaks, now: int) -> RouteErrors | None:
    """Return the service's next ``route_errors``."""
    if options(service.spec.labels).route_errors == "ignore":
        return None
    stored, blank = route_errors.get_errors(service), replace(service, route_errors=None)
    refusal = stored if stored is not None and stored.is_refusal else None
    is_outage = stored is not None and stored.broken_by == route_errors.OUTAGE
    with_outage = service if is_outage and refusal is None else blank
    return (
        _decide_release(view, blank if is_outage else service, streaks, now)
        or _decide_own(view, with_outage, streaks.get(service.id, ()), now, is_outage=True)
        or _decide_refusal(view, service, refusal, streaks, now)
    )


def _decide_refusal(
    view: View, service: Service, stored: RouteErrors | None, streaks: Streaks, now: int
) -> RouteErrors | None:
    """Judge the service's own routes and, after a deployment, the other ones of its stack."""
    if stored is not None:
        routed = next(iter(view.services.by("name", stored.routed_service.lower())), None)
        reported = streaks.get(routed.id, ()) if routed else ()
        own = [one for one in reported if get_route_name(one.route_id) == stored.route]
        latest = min(_select_staying(view, own), key=lambda one: one.idle_s, default=None)
        return None if routed is None or (latest and not latest.refusals) else stored
    if not is_open(view, service, now) or service.update_status is None:
        return None
    stack = view.stacks.get(name := service.spec.labels.get(STACK_LABEL, ""))
    is_deployed = (
        stack is not None and bool(stack.deployments) and _was_updated_by(stack.deployments[-1], service)
    )
    age_s = (now - service.update_status.started_at) / SECOND
    for routed in filter(None, map(view.services.get, sorted(streaks))):
        is_related = routed.id == service.id or (is_deployed and routed.spec.labels.get(STACK_LABEL) == name)
        chosen = options(routed.spec.labels)
        for route in chosen.routes if is_related and chosen.route_errors != "ignore" else ():
            count = _count_refusals(view, _select_route(route, streaks[routed.id]), age_s)
            if count >= MIN_REFUSALS and _may_record_refusal(view, service, route):
                return RouteErrors(
                    revision_id=service.revision_id,
                    since=now,
                    broken_by=route_errors.OUTAGE,
                    routed_service=routed.spec.name or "",
                    route=route.name,
                    url=route.url,
                    requests=count,
                    errors=count,
                    is_refusal=True,
                )
    return None


def _count_refusals(view: View, streaks: Sequence[RequestStreak], age_s: float) -> int:
    """Return how many requests got 4xx, if nothing else came since, and most got 2xx until ``age_s`` ago."""
    ready = [one for one in _select_staying(view, streaks) if one.idle_s < age_s]
    if not ready or not all(one.refusals and one.idle_s + one.refusing_s < age_s for one in ready):
        return 0
    if any(one.successes and one.idle_s + one.duration_s < age_s for one in ready):
        return 0  # a new task has served, so these are probably requests for other paths
    ended = [one for one in streaks if one not in ready]
    if any(one.refusals >= MIN_REFUSALS and one.idle_s + one.refusing_s >= age_s for one in ended):
        return 0  # the previous release refused them too
    count, successes = sum(one.refusals for one in ready), sum(one.successes for one in streaks)
    earlier = sum(one.requests - one.refusals for one in streaks)
    return count if 2 * successes >= earlier > 0 else 0


def _may_record_refusal(view: View, service: Service, route: HttpRoute) -> bool:
    """Only one of a stack's updated services gets the record, so that there is one warning."""
    stack = service.spec.labels.get(STACK_LABEL)
    others = map(route_errors.get_errors, list_services(view, stack) if stack else ())
    return not any(one and one.is_refusal and one.url == route.url for one in others)


def _decide_release(view: View, service: Service, streaks: Streaks, now: int) -> RouteErrors | None:
    stored = route_errors.get_errors(service)
    if stored is None or not stored.routed_service:
        own = _decide_own(view, service, streaks.get(service.id, ()), now)
        return own or _decide_as_backend(view, service, None, streaks, now)
    routed = next(iter(view.services.by("name", stored.routed_service.lower())), None)
    if routed is None or (chosen := options(routed.spec.labels)).route_errors == "ignore":
        return None
    reported = streaks.get(routed.id, ())
    if stored.is_confirmed:
        route = next((one for one in chosen.routes if one.name == stored.route), None)
        ready = _select_ready(view, _select_route(route, reported)) if route is not None else []
        has_ended = route is None or (ready and not _is_failing(ready))
        return None if has_ended else replace(stored, routed_label=chosen.route_errors)
    own = _decide_own(view, replace(service, route_errors=None), streaks.get(service.id, ()), now)
    if own is not None or now >= route_errors.get_decision_time(service):
        return own
    return _decide_as_backend(view, service, stored, streaks, now) if reported else stored


def _decide_own(
    view: View, service: Service, streaks: Sequence[RequestStreak], now: int, *, is_outage: bool = False
) -> RouteErrors | None:
    stored, chosen = route_errors.get_errors(service), options(service.spec.labels)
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
    wanted = (one for one in found if one and (one.broken_by == route_errors.OUTAGE) == is_outage)
    return max(wanted, key=lambda errors: (errors.is_confirmed, not errors.broken_by), default=None)


def is_open(view: View, service: Service, now: int) -> bool:
    """Whether the service's release is in progress, or too recent for a client to have seen it succeed."""
    status = service.update_status
    if status is None or status.state not in ("updating", "completed"):
        return False
    if status.state == "updating":
        return True
    tasks = view.tasks.by("service", service.id) if now - status.completed_at < MIN_STEADY else ()
    return any(task.ready and now - task.running_since < MIN_STEADY for task in tasks)


def _judge_route(
    view: View, service: Service, route: HttpRoute, streaks: Sequence[RequestStreak], now: int
) -> RouteErrors | None:
    new, old = _split(view, service, route, streaks)
    if not _is_failing(new) or min(streak.idle_s for streak in new) > IDLE_S:
        return None
    if old and min(old, key=lambda streak: streak.idle_s).serves:
        broken_by = ""
    elif _is_left_broken(view, service, route, old, now, if_unknown=True):
        broken_by = route_errors.RELEASE
    elif old:
        broken_by = route_errors.OUTAGE
    else:
        return None
    suspicion = route_errors.get_errors(service) or RouteErrors(revision_id=service.revision_id, since=now)
    return _confirm(view, service, replace(suspicion, broken_by=broken_by), route, new, now)


def _confirm(
    view: View,
    service: Service,
    suspicion: RouteErrors,
    route: HttpRoute,
    new: Sequence[RequestStreak],
    now: int,
) -> RouteErrors:
    """Return the suspicion, with its figures if the failing streaks ``new`` suffice."""
    worst = max(new, key=lambda streak: streak.errors)
    requests, errors = sum(one.requests for one in new), sum(one.errors for one in new)
    lasts = max(one.duration_s + one.idle_s for one in new) - min(one.idle_s for one in new) >= MIN_DURATION_S
    if requests < MIN_REQUESTS or not lasts:
        return suspicion
    if now - suspicion.since < MAX_EXCUSE and _has_starting_peer(view, service, now):
        return suspicion
    if now - upgrades.find_stack_upgrade(view, service, now) < MIN_DURATION_S * SECOND:
        return suspicion
    return replace(
        suspicion, route=route.name, url=route.url, requests=requests, errors=errors, task_id=worst.task_id
    )


def _decide_as_backend(
    view: View, service: Service, stored: RouteErrors | None, streaks: Streaks, now: int
) -> RouteErrors | None:
    """Judge all routes of the stack. ``stored``: the present suspicion about one of them."""
    name = service.spec.labels.get(STACK_LABEL, "")
    stack = view.stacks.get(name)
    if stack is None or not stack.deployments or (stored is None and not is_open(view, service, now)):
        return None
    deployment = stack.deployments[-1]
    since = stored.deployed_at if stored is not None else deployment.at
    if stored is None and not _was_updated_by(deployment, service):
        return None
    broken = _list_broken(view, service, streaks, since, now)
    if not broken:
        return None
    updated = [one for one in list_services(view, name) if _was_updated_by(deployment, one)]
    if any(_is_replacing_tasks(view, one) for one in updated):
        return None
    if len(updated) < 2:  # the comparison with its old tasks is the better one
        broken = [one for one in broken if one[0].id != service.id]
    tasks = [task for task in view.tasks.by("service", service.id) if task.ready]
    if stored is None:  # errors that ended with the restart do not delay a success
        age_s = (now - max((task.running_since for task in tasks), default=0)) / SECOND
        broken = [one for one in broken if min(streak.idle_s for streak in one[2]) < age_s]
        stored = RouteErrors(revision_id=service.revision_id, since=now, deployed_at=since)
    are_checked = all(upgrades.has_health_check(one.spec) for one in updated)
    grace = MIN_DURATION_S * SECOND if are_checked else MAX_EXCUSE
    found = []
    for routed, route, failing, broken_by in broken:
        label = options(routed.spec.labels).route_errors
        errors = replace(
            stored, routed_service=routed.spec.name or "", routed_label=label, broken_by=broken_by
        )
        if now - errors.since >= grace:
            errors = _confirm(view, service, errors, route, failing, now)
        found.append(replace(errors, task_id=tasks[0].id) if errors.is_confirmed and tasks else errors)
    return max(found, key=lambda one: (one.is_confirmed, one.routed_label != "warn"), default=None)


def _list_broken(
    view: View, service: Service, streaks: Streaks, since: int, now: int
) -> list[tuple[Service, HttpRoute, list[RequestStreak], str]]:
    """Return the stack's failing routes that were served at ``since``, or that a release had broken."""
    found = []
    for routed in filter(None, map(view.services.get, sorted(streaks))):
        if routed.spec.labels.get(STACK_LABEL) != service.spec.labels[STACK_LABEL]:
            continue
        chosen, own = options(routed.spec.labels), route_errors.get_errors(routed)
        is_judged = own is not None and not own.routed_service and own.broken_by != route_errors.OUTAGE
        if chosen.route_errors == "ignore" or is_judged:
            continue
        for route in chosen.routes:
            reported = _select_route(route, streaks[routed.id])
            ready = _select_ready(view, reported)
            is_failing = _is_failing(ready) and min(streak.idle_s for streak in ready) <= IDLE_S
            if is_failing and _was_served(reported, (now - since) / SECOND):
                found.append((routed, route, ready, ""))
            elif is_failing and _is_left_broken(view, service, route, reported, now, if_unknown=False):
                found.append((routed, route, ready, route_errors.RELEASE))
    return found


def _is_left_broken(
    view: View,
    service: Service,
    route: HttpRoute,
    streaks: Sequence[RequestStreak],
    now: int,
    *,
    if_unknown: bool,
) -> bool:
    """Whether the route's errors may stem from the service's previous release, which had failed.

    ``if_unknown``: the result if no requests are known from before that release.
    """
    failed = find_previous_failure(view, service)
    if failed is None:
        return False
    age_s = (now - failed.deployment.at) / SECOND
    return route.url in failed.routes or _was_served(streaks, age_s, if_unknown=if_unknown)


def _was_served(streaks: Sequence[RequestStreak], age_s: float, *, if_unknown: bool = False) -> bool:
    """Whether the last requests before that time succeeded. Of simultaneous ones, a failure decides."""
    known = []
    for streak in streaks:
        if streak.idle_s + streak.duration_s > age_s:
            known.append((max(streak.idle_s, age_s), streak.serves))
        elif streak.follows_success or streak.serves:
            known.append((age_s, True))
    return min(known)[1] if known else if_unknown


def _was_updated_by(deployment: Deployment, service: Service) -> bool:
    deployed, status = deployment.services.get(service.spec.name or ""), service.update_status
    if deployed is None or status is None or deployment.state == "rollback":
        return False
    return deployed.revision_id == service.revision_id and status.started_at >= deployment.at


def _is_replacing_tasks(view: View, service: Service) -> bool:
    if service.update_status is None or service.update_status.state != "updating":
        return False
    tasks = [task for task in view.tasks.by("service", service.id) if task.node_id and at_work(task)]
    replaced = {task.slot_key for task in tasks if task.ready and up_to_date(view, task)}
    return not tasks or any(task.slot_key not in replaced for task in tasks)  # the last old task may linger


def _select_route(route: HttpRoute, streaks: Sequence[RequestStreak]) -> list[RequestStreak]:
    return [streak for streak in streaks if get_route_name(streak.route_id) == route.name]


def _select_ready(view: View, streaks: Sequence[RequestStreak]) -> list[RequestStreak]:
    return [one for one in streaks if (task := view.tasks.get(one.task_id)) is not None and task.ready]


def _select_staying(view: View, streaks: Sequence[RequestStreak]) -> list[RequestStreak]:
    """Return the streaks of ready tasks, without an old task that lingers beside its ready replacement."""
    ready = [(one, task) for one in streaks if (task := view.tasks.get(one.task_id)) and task.ready]
    replaced = {task.slot_key for _, task in ready if up_to_date(view, task)}
    return [one for one, task in ready if task.slot_key not in replaced or up_to_date(view, task)]


def _split(
    view: View, service: Service, route: HttpRoute, streaks: Sequence[RequestStreak]
) -> tuple[list[RequestStreak], list[RequestStreak]]:
    """Return the route's streaks of the release's ready tasks, and those of other revisions."""
    new, old = [], []
    for streak in _select_route(route, streaks):
        task = view.tasks.get(streak.task_id)
        if task is None or task.revision_id != service.revision_id:
            old.append(streak)
        elif task.ready:
            new.append(streak)
    return new, old


def _is_failing(streaks: Sequence[RequestStreak]) -> bool:
    requests = sum(streak.requests for streak in streaks)
    return requests > 0 and sum(streak.errors for streak in streaks) >= FAILED_SHARE * requests


def _has_starting_peer(view: View, service: Service, now: int) -> bool:
    """A deployment may restart the database too, and the old tasks would then have failed as well."""
    stack = service.spec.labels.get(STACK_LABEL)
    peers = (one for one in list_services(view, stack) if one.id != service.id) if stack else ()
    return any(
        task.status.state < TaskState.RUNNING or now - task.status.started_at < MIN_DURATION_S * SECOND
        for peer in peers
        if peer.job is None
        for task in view.tasks.by("service", peer.id)
        if at_work(task)
    )
