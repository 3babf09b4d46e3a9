"""Turns verdicts into the results that a deployment stores for its services. Pure.

Only the latest deployment is reviewed. A service that it did not change inherits its result, so a release is
still watched when the next deployment has begun. For each service, the first rule decides:

1. It has returned to its earlier release, by itself or on request: failed.
2. A client has changed or removed it: a decided result stays. A pending one becomes unproven, or a success if
   the release has no replicas.
3. It is pending or lacks evidence: the verdict. One with a doubt is unproven, unless the release has no
   replicas. A failure after a rotation leaves a release unproven if it had run before.
4. It has succeeded: that is final, unless a task exits early or the verdict fails within ``PROBATION``.
5. It has failed: that stays until its tasks work. After a rotation they must have run for ``PROBATION``,
   and a failure of requests stays, because running tasks show nothing about these.

A failure also applies to the earlier deployments in which the same release was not final. A success does not,
because a later change of another service may have brought it about.

A deployment also records the releases that it only *finds*, such as a change by hand to a service that it
holds back. No client waits for these, so an undecided one notes whether it was running without a failure.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from msgspec.structs import replace

from swarm_agent.core.control import route_errors
from swarm_agent.core.control.names import meant
from swarm_agent.core.control.orchestrator.restart import STABLE, ended_at, has_failed, ran_long
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import MINUTE
from swarm_agent.core.objects.stored.deployment_records import (
    FAILED,
    PENDING,
    SUCCEEDED,
    UNPROVEN,
    DeployedService,
    Deployment,
    ServiceResult,
)
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import history
from swarm_agent.stacks.deployments.restoration import has_replaced_worker
from swarm_agent.stacks.deployments.texts import list_changed
from swarm_agent.stacks.deployments.verdict import (
    EXITED,
    DeploymentVerdict,
    explain_return,
    explain_stranded,
    explain_undone,
    explain_unfinished,
    get_cause,
    judge_each,
    was_undone,
)

PROBATION = STABLE
PATIENCE = 10 * MINUTE  # for which successes wait to be stored together with those that are still pending
_EXITS = (StateReason.TASK_FAILED, StateReason.CRASH_LOOP)

Results = dict[str, ServiceResult]


def get_results(deployment: Deployment) -> Results:
    """Return the results by the services' names; none for an older or a trimmed record."""
    return {name: one.result for name, one in deployment.services.items() if one.result is not None}


def is_open(result: ServiceResult, now: int) -> bool:
    """Return whether the leader still watches the release."""
    return result.state == PENDING or (result.state == SUCCEEDED and now < result.judged_at + PROBATION)


def may_recover(result: ServiceResult) -> bool:
    """Return whether later evidence would make the release a success."""
    return result.state == FAILED or result.lacks_evidence


def was_found_running(result: ServiceResult) -> bool:
    """Return whether a release that no deployment made was running when it was left undecided."""
    return result.state == UNPROVEN and result.reason == StateReason.RUNNING


def list_released(view: View, deployment: Deployment, present: dict[str, Service]) -> list[str]:
    """Return the unchanged services that had never run, because they waited for one that it changed."""
    changed = set(list_changed(deployment))
    released: list[str] = []
    waiting = {
        name: {other for one in wanted for other in meant(service, one.service)}
        for name, service in sorted(present.items())
        if name not in changed
        and (wanted := options(service.spec.labels).depends_on)
        and not any(0 < t.status.started_at < deployment.at for t in view.tasks.by("service", service.id))
        and service.created_at < deployment.at
    }
    while found := [name for name, needs in waiting.items() if name not in changed and needs & changed]:
        changed.update(found)
        released += found
    return released


def review(view: View, stack: Stack, now: int) -> Stack:
    """Return the stack with the present results of its latest deployment."""
    return _store(stack, dict(_judge(view, stack, now))) if stack.deployments else stack


def record(view: View, stack: Stack, now: int) -> Stack | None:
    """Return the stack if it has results to write.

    A deployment's successes are written together, once no service that its client awaits is pending.
    """
    last = stack.deployments[-1]
    stored = get_results(last)
    news = {name: one for name, one in _judge(view, stack, now) if one.state != stored[name].state}
    pending = {name for name, one in (stored | news).items() if one.state == PENDING}
    if now < last.at + PATIENCE and pending.intersection(list_changed(last)):
        news = {n: one for n, one in news.items() if one.state != SUCCEEDED or one.deployment != last.number}
    return _store(stack, news) if news else None


def hand_over(view: View, stack: Stack, new: Deployment) -> tuple[Stack, Deployment]:
    """Close the results of the stack's latest deployment, and open those of the one that replaces it."""
    stack = review(view, stack, new.at)
    last = stack.deployments[-1] if stack.deployments else replace(new, services={})
    present, changed = _map_services(view, stack), set(list_changed(new))
    opened = {
        name: _open(view, new, name, present.get(name), last.services.get(name)) for name in new.services
    }
    closed: Results = {}
    for name, result in get_results(last).items():
        service, deployed = present.get(name), last.services[name]
        is_running = service is not None and history.runs_release(view, service, deployed)
        is_kept = is_running and name in opened and name not in changed
        if is_kept:
            opened[name] = _inherit(result, deployed, new.services[name])
        if service is not None and is_running and _is_undecided_find(stack, name, result):
            closed[name] = _note_running(view, result, service, deployed)
        if result.state != PENDING:
            continue
        closed[name] = replace(closed.get(name, result), state=UNPROVEN, judged_at=new.at)
        if service is not None and not is_kept:
            verdict = explain_unfinished(view, service, result.since, new.at)
            if verdict.failure:
                closed[name] = record_failure(result, verdict, new.at)
    kept = {name: service for name, service in present.items() if name in new.services}
    new = replace(new, released=tuple(list_released(view, new, kept)))
    return _store(stack, closed), _assign(new, opened)


def _open(
    view: View, new: Deployment, name: str, service: Service | None, old: DeployedService | None
) -> ServiceResult:
    """Return the first result of a release. ``service`` and ``old`` are from before the deployment."""
    result = ServiceResult(state=PENDING, deployment=new.number, since=new.at)
    if service is None:
        return result
    if service.job is None:
        is_worker = has_replaced_worker(view, service) or _keeps_running(view, service, old, new.at)
        result = replace(result, replaces_worker=is_worker)
    if new.state == "running" and (verdict := explain_stranded(view, service, new.services[name])):
        return record_failure(result, verdict, new.at)
    return result if name in list_changed(new) else _note_running(view, result, service, new.services[name])


def _is_undecided_find(stack: Stack, name: str, result: ServiceResult) -> bool:
    origin = (one for one in stack.deployments if one.number == result.deployment)
    is_undecided = result.state == PENDING or result.lacks_evidence
    return is_undecided and any(name not in list_changed(one) for one in origin)


def _note_running(
    view: View, result: ServiceResult, service: Service, deployed: DeployedService
) -> ServiceResult:
    """Note whether a found release has had a ready task, and neither an exit nor failing requests."""
    revisions = history.list_revisions(view, service, deployed)
    tasks = [task for task in view.tasks.by("service", service.id) if task.revision_id in revisions]
    has_run = result.reason == StateReason.RUNNING or any(task.ready for task in tasks)
    has_exited = any(has_failed(task) or task.status.state == TaskState.COMPLETE for task in tasks)
    has_errors = service.route_errors is not None and service.route_errors.revision_id in revisions
    is_running = has_run and not (has_exited or has_errors)
    return replace(result, reason=StateReason.RUNNING.value if is_running else "")


def _keeps_running(view: View, service: Service, deployed: DeployedService | None, now: int) -> bool:
    """Return whether the service has run steadily, and has not then completed as a slow seed does."""
    last = max(view.tasks.by("service", service.id), key=lambda task: task.status.started_at, default=None)
    if last is not None and last.status.state == TaskState.COMPLETE:
        return False
    if deployed is not None and deployed.result is not None and deployed.result.has_run_steadily:
        return True
    return last is not None and last.ready and ran_long(last, now)


def _inherit(result: ServiceResult, old: DeployedService, new: DeployedService) -> ServiceResult:
    """Nothing shows whether a rotation has repaired the requests, so they count neither way from now on."""
    is_unknown = result.cause == Cause.ROUTE_ERRORS and old.revision_id != new.revision_id
    return replace(result, state=UNPROVEN) if is_unknown and result.state == FAILED else result


def _map_services(view: View, stack: Stack) -> dict[str, Service]:
    return {service.spec.name or "": service for service in list_services(view, stack.id)}


def _judge(view: View, stack: Stack, now: int) -> Iterator[tuple[str, ServiceResult]]:
    """Yield the results that may have changed."""
    last = stack.deployments[-1]
    stored = get_results(last)
    present = _map_services(view, stack) if stored else {}
    # A service that is starting excuses crashes only in the deployment whose client waits for it.
    groups: dict[int, list[tuple[Service, int]]] = {}
    released = last.released or ()
    for name, result in stored.items():
        service = present.get(name)
        if service is not None and history.runs_release(view, service, last.services[name]):
            if may_recover(result) or is_open(result, now):
                number = last.number if name in released else result.deployment
                groups.setdefault(number, []).append((service, result.since))
            elif result.state == SUCCEEDED and result.route:
                yield name, note_route(result, service)
        else:
            yield name, _judge_replaced(view, stack, name, service, now)
    # A service that runs its release has not undone it, so any rollback of its own concerned a later change.
    verdicts = {v.service: v for one in groups.values() for v in judge_each(view, one, now, now + 1)}
    for service, _ in chain.from_iterable(groups.values()):
        name = service.spec.name or ""
        verdict = verdicts.get(name, DeploymentVerdict())  # a job with a schedule has none
        yield name, _decide(stored[name], service, last.services[name], verdict, now)


def _judge_replaced(view: View, stack: Stack, name: str, service: Service | None, now: int) -> ServiceResult:
    """Apply rules 1 and 2 to a release that the service no longer runs."""
    deployed = stack.deployments[-1].services[name]
    result = deployed.result
    assert result is not None
    is_pending = result.state == PENDING
    is_own = is_pending or result.deployment == stack.deployments[-1].number
    if service is not None and is_pending and was_undone(service, result.since):
        return record_failure(result, explain_undone(view, service, now), now)
    may_fail = is_own and result.state != FAILED
    if (
        service is not None
        and may_fail
        and (verdict := explain_return(view, stack, service, result.since, now))
    ):
        return record_failure(result, verdict, now)
    if not is_pending:
        return result
    if service is not None and result.reason == StateReason.RUNNING:
        result = _note_running(view, result, service, deployed)
    return replace(
        result, state=SUCCEEDED if defaults.has_no_replicas(deployed.spec) else UNPROVEN, judged_at=now
    )


def _decide(
    result: ServiceResult, service: Service, deployed: DeployedService, verdict: DeploymentVerdict, now: int
) -> ServiceResult:
    """Apply rules 3 to 5."""
    is_rotated = service.revision_id != deployed.revision_id
    blank = ServiceResult(
        state=PENDING,
        deployment=result.deployment,
        since=result.since,
        judged_at=now,
        replaces_worker=result.replaces_worker,
    )
    if verdict.doubt and not defaults.has_no_replicas(deployed.spec):
        passed = result if result.lacks_evidence else replace(blank, state=UNPROVEN, message=verdict.doubt)
    else:
        passed = note_route(replace(blank, state=SUCCEEDED, has_run_steadily=verdict.is_steady), service)
    if result.state == FAILED:
        return passed if _has_recovered(result, verdict, now, is_rotated=is_rotated) else result
    if result.state == SUCCEEDED:
        if is_rotated or service.job is not None:
            return result
        if not verdict.failure and verdict.doubt != EXITED:
            return blank if _has_exited_early(verdict) else note_route(result, service)
    if not verdict.failure:
        return _note_obstacle(result, verdict) if verdict.pending and not verdict.doubt else passed
    if is_rotated and deployed.revision_id not in service.unproven_revisions:
        return replace(blank, state=UNPROVEN)
    return record_failure(blank, verdict, now)


def _has_exited_early(verdict: DeploymentVerdict) -> bool:
    is_late = verdict.task is not None and ran_long(verdict.task, ended_at(verdict.task))
    return verdict.pending and verdict.reason in _EXITS and not is_late


def _has_recovered(result: ServiceResult, verdict: DeploymentVerdict, now: int, *, is_rotated: bool) -> bool:
    if verdict.pending or verdict.failure or verdict.doubt:
        return False
    return not is_rotated or (result.cause != Cause.ROUTE_ERRORS and verdict.started_at <= now - PROBATION)


def _note_obstacle(result: ServiceResult, verdict: DeploymentVerdict) -> ServiceResult:
    """Add what keeps a release pending until a person acts, and the cause that its client reports."""
    if result.state != PENDING:
        return result
    cause = str(get_cause(verdict.reason)) if verdict.obstacle else ""
    return replace(result, message=verdict.obstacle, cause=cause)


def note_route(result: ServiceResult, service: Service) -> ServiceResult:
    """Errors that only warn leave a success, but the next release is compared with it."""
    route = route_errors.get_broken_route(service)
    return replace(result, cause=Cause.ROUTE_ERRORS.value if route else "", route=route)


def record_failure(result: ServiceResult, verdict: DeploymentVerdict, now: int) -> ServiceResult:
    return replace(
        result,
        state=FAILED,
        judged_at=now,
        cause=str(verdict.cause),
        route=verdict.route,
        reason=verdict.reason.value,
        message=verdict.failure,
        task_id=verdict.task.id if verdict.task is not None else "",
    )


def _store(stack: Stack, news: Results) -> Stack:
    if not news:
        return stack
    *earlier, last = stack.deployments
    stored = get_results(last)
    # A success that is taken back is withdrawn from every deployment that has inherited it.
    doubts = {name: one for name, one in news.items() if one.state != SUCCEEDED and one != stored[name]}
    for index, entry in enumerate(earlier if doubts else ()):
        revised = {
            name: new if new.state == FAILED else replace(new, state=UNPROVEN)
            for name, old in get_results(entry).items()
            if (new := doubts.get(name)) is not None
            and old.deployment == new.deployment
            and (old.state == UNPROVEN or (old == stored[name] and is_open(old, new.judged_at)))
        }
        earlier[index] = _assign(entry, revised) if revised else entry
    return replace(stack, deployments=(*earlier, _assign(last, news)))


def _assign(deployment: Deployment, news: Results) -> Deployment:
    """Set results, and the sentence about the first service that the deployment changed and that failed."""
    services = {
        name: replace(one, result=news[name]) if name in news else one
        for name, one in deployment.services.items()
    }
    deployment = replace(deployment, services=services)
    if deployment.state in ("failed", "rolled back"):  # its message has the failure that ended it
        return deployment
    results = get_results(deployment)
    failed = [name for name in list_changed(deployment) if name in results and results[name].state == FAILED]
    blamed = min(failed, key=lambda name: results[name].judged_at, default="")
    return replace(deployment, blamed=blamed, failure=results[blamed].message if blamed else "")
