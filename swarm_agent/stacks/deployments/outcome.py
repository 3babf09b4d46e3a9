"""Reports how one client's change has ended, for the commands and modules that wait for it. Pure.

A deployment concerns only the services that it changed, and those that still waited for them. The first rule
decides:

1. The leader watches it, because it rolls back on failure: the leader's result, once a rollback is over.
2. A later deployment or another client has changed one of these services: superseded.
3. Their stored results; an unproven release is no failure. A service that rolls itself back is awaited, and
   so are the others meanwhile.
4. A success stays pending for a short time while a route's first certificate is being issued.

A request that changed nothing repeats the latest deployment, so that a second try of a failed one fails too.
One that creates or updates no service, such as a prune, likewise concerns the services of the last that did.
These ask about the present, so ``verdict`` answers them, as it does for any change without stored results.
"""

from __future__ import annotations

from typing import NamedTuple

from swarm_agent.core.control.orchestrator.dependencies import runs_once
from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.control.orchestrator.update import going
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.stored.deployment_records import (
    FAILED,
    PENDING,
    UNPROVEN,
    Deployment,
    ServiceResult,
)
from swarm_agent.core.objects.stored.records import Service, Stack, Task
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import certificates, history, results
from swarm_agent.stacks.deployments.restoration import specs_differ
from swarm_agent.stacks.deployments.service_state import classify_update, has_rolled_itself_back
from swarm_agent.stacks.deployments.texts import has_change, list_changed
from swarm_agent.stacks.deployments.verdict import (
    MIN_MONITOR,
    STOPPED,
    DeploymentVerdict,
    blame,
    explain_undone,
    judge_current_run,
    judge_services,
    recall,
    was_undone,
)


class ChangeOutcome(NamedTuple):
    """``state``: pending, succeeded, failed, rolled back or superseded. See ``answers.OutcomeView``."""

    state: str
    reason: StateReason
    message: str
    service: str = ""
    task: Task | None = None
    services: tuple[str, ...] = ()
    cause: str = ""
    route: str = ""


def judge_deployment(view: View, stack: Stack, number: int, asked_at: int, now: int) -> ChangeOutcome:
    """``asked_at``: the request's time, which is after the deployment's if the request changed nothing."""
    subject = f"deployment {number} of stack {stack.id}"
    deployment = next((one for one in stack.deployments if one.number == number), None)
    if deployment is None and number > stack.deployments[-1].number and stack.deployments[-1].at < asked_at:
        return ChangeOutcome("pending", StateReason.NOT_APPLIED, "")  # this manager's state is behind
    if deployment is None or deployment.at > asked_at:  # it is no longer kept, or the stack is a new one
        return _supersede(subject, f"deployment {stack.deployments[-1].number}")
    present = {service.spec.name or "": service for service in list_services(view, stack.id)}
    names = list_changed(deployment)
    later = [one for one in stack.deployments if one.number > number]
    is_watched = deployment.state == "running" or deployment.ended_at >= asked_at
    if is_watched and deployment.state == "superseded":
        outcome = _supersede(subject, f"deployment {number + 1}")
    elif is_watched and deployment.state in ("failed", "rolled back"):
        outcome = _report_failure(view, subject, deployment, later, present, now)
        names += list_changed(later[0]) if deployment.state == "rolled back" else ()
    elif deployment.state != "running" and (
        by := _find_successor(view, stack, deployment, asked_at, present)
    ):
        outcome = _supersede(subject, by)
    else:
        repeated = _list_repeated(stack, deployment, present)
        released = [*(deployment.released or ()), *repeated]
        judged = released if is_watched and deployment.state == "succeeded" else [*names, *released]
        own = [present[name] for name in judged if name in present]
        names += released
        if asked_at > deployment.at:
            own = [one for one in own if not one.job or one.job.last_execution <= deployment.at + MIN_MONITOR]
        outcome = judge_change(view, subject, own, (deployment.at, asked_at), now)
        if outcome.service in repeated and _is_earlier_crash(outcome, deployment):
            outcome = _postpone(outcome)
        changed = (present[name] for name in names if name in present)
        if deployment.state == "running" or (
            outcome.state == "succeeded" and certificates.are_pending(view, changed, deployment.at, now)
        ):
            outcome = _postpone(outcome)
    return outcome._replace(services=tuple(dict.fromkeys(names)))


def judge_revision(view: View, service: Service, number: int, now: int) -> ChangeOutcome:
    """Judge the change that gave a service the revision with this number."""
    name, status = service.spec.name or "", service.update_status
    subject, current = f"revision {number} of service {name}", get_revision_number(view, service)
    if current == number:
        since = status.started_at if status is not None else _get_change_time(view, service)
        outcome = judge_change(view, subject, [service], (since, now + 1), now)
        if outcome.state == "succeeded" and certificates.are_pending(
            view, [service], service.updated_at, now
        ):
            outcome = _postpone(outcome)
    elif has_rolled_itself_back(service):
        outcome = judge_change(view, subject, [service], (0, 0), now)
    else:
        outcome = _supersede(subject, f"revision {current}")
    return outcome._replace(services=(name,))


def judge_revisions(view: View, stack: str, numbers: dict[str, int], now: int) -> ChangeOutcome:
    """Judge the services that a partial deployment has found unchanged, by their revisions' ``numbers``."""
    present = {service.spec.name: service for service in list_services(view, stack)}
    outcomes = [
        judge_revision(view, present[name], number, now)
        if name in present
        else _supersede(f"the deployment of {name}", "its removal")
        for name, number in sorted(numbers.items())
    ]
    worst = min(outcomes, key=lambda one: (one.state == "succeeded", one.state == "pending"))
    return worst._replace(services=tuple(numbers))


def judge_run(view: View, service: Service, iteration: int, now: int) -> ChangeOutcome:
    """Judge the run of a job with this number."""
    assert service.job is not None
    name, current = service.spec.name or "", service.job.iteration
    subject = f"run {iteration} of job {name}"
    if current < iteration:  # this manager's state is behind
        outcome = ChangeOutcome("pending", StateReason.NOT_APPLIED, "")
    elif current > iteration:
        outcome = _supersede(subject, f"run {current}")
    else:
        outcome = _conclude(subject, judge_current_run(view, service, now))
    return outcome._replace(services=(name,))


def get_revision_number(view: View, service: Service) -> int:
    revision = view.revisions.get(service.revision_id)
    return revision.number if revision is not None else 0


def _list_repeated(stack: Stack, deployment: Deployment, present: dict[str, Service]) -> list[str]:
    """Return the services of the release before a deployment that has released none itself."""
    if deployment.state == "rollback":
        return []
    for one in reversed([one for one in stack.deployments if one.number <= deployment.number]):
        if names := [name for name in list_changed(one) if not has_change(one, name, "remove")]:
            jobs = {name: present[name].job for name in names if name in present and one is not deployment}
            return [
                name for name, job in jobs.items() if not job or job.last_execution <= one.at + MIN_MONITOR
            ]
    return []


def _is_earlier_crash(outcome: ChangeOutcome, deployment: Deployment) -> bool:
    """A removed service may have caused the crash loop, so the next attempt decides."""
    is_loop = outcome.state == "failed" and outcome.reason == StateReason.CRASH_LOOP
    return is_loop and outcome.task is not None and ended_at(outcome.task) < deployment.at


def _get_change_time(view: View, service: Service) -> int:
    """Without an update, the revision's tasks came with it, and each must prove itself."""
    revision = view.revisions.get(service.revision_id)
    return revision.created_at if revision is not None else service.updated_at


def judge_change(
    view: View, subject: str, services: list[Service], times: tuple[int, int], now: int
) -> ChangeOutcome:
    """``times``: of the change, and from which on a service's own rollback undoes it."""
    _, asked_at = times
    undone = [one for one in services if was_undone(one, asked_at)]
    others = [one for one in services if one not in undone]
    verdict = _read_verdict(view, others, times, now)
    if verdict.obstacle:  # the leader waits for a person's decision, but a client should not
        verdict = blame(verdict, verdict.service, verdict.obstacle)
    if not undone or (verdict.failure and verdict.reason != StateReason.DEPENDENCY_FAILED):
        return _conclude(subject, verdict)
    cause = explain_undone(view, undone[0], now)
    return _await_rollback(subject, cause, _name_stuck(undone), busy=any(map(going, services)))


def _read_verdict(view: View, services: list[Service], times: tuple[int, int], now: int) -> DeploymentVerdict:
    """Sum up the stored results of a request, and judge only the services that have none."""
    since, asked_at = times
    pending, others = [], []
    for service in sorted(services, key=lambda one: (not runs_once(view, one), one.spec.name)):
        if (result := _find_result(view, service, asked_at)) is None:
            others.append(service)
        elif result.state == FAILED:
            return recall(view, service.spec.name or "", result)
        elif result.state == PENDING:
            pending.append(service)
    verdict = judge_services(view, pending + others, since, now, asked_at)
    # Until the leader has decided, the verdict only describes the delay.
    if pending and not any(verdict.service == one.spec.name for one in others):
        return verdict._replace(pending=True, failure="", cause="", route="")
    return verdict


def _find_result(view: View, service: Service, asked_at: int) -> ServiceResult | None:
    """Return the result that a request has opened, unless a stop, update or rotation left it undecided."""
    deployed = history.find_deployed(view, service)
    result = deployed.result if deployed is not None and not service.stopped_at else None
    if result is None or result.since != asked_at:
        return None
    is_undecided = result.state == UNPROVEN and (not result.lacks_evidence or result.message == STOPPED)
    return None if is_undecided else result


def _conclude(subject: str, verdict: DeploymentVerdict) -> ChangeOutcome:
    if verdict.failure:
        state, message = "failed", f"{subject} failed: {verdict.failure}"
    else:
        state, message = ("pending", "") if verdict.pending else ("succeeded", f"{subject} has succeeded")
    return _report(state, message, verdict)


def _report(state: str, message: str, verdict: DeploymentVerdict) -> ChangeOutcome:
    outcome = ChangeOutcome(state, verdict.reason, message, verdict.service, verdict.task)
    return outcome._replace(cause=verdict.cause, route=verdict.route)


def _postpone(outcome: ChangeOutcome) -> ChangeOutcome:
    return outcome._replace(state="pending", message="", cause="", route="")


def _supersede(subject: str, by: str) -> ChangeOutcome:
    return ChangeOutcome("superseded", StateReason.SUPERSEDED, f"{subject} was superseded by {by}")


def _name_stuck(services: list[Service]) -> str:
    return ", ".join(s.spec.name or "" for s in services if classify_update(s) == StateReason.UPDATE_FAILED)


def _await_rollback(subject: str, cause: DeploymentVerdict, stuck: str, *, busy: bool) -> ChangeOutcome:
    """``stuck``: the services whose rollback has failed."""
    if busy:
        return _report("pending", "", cause._replace(reason=StateReason.ROLLING_BACK))
    if stuck:
        message = f"{subject} failed ({cause.failure}), and so did the rollback of {stuck}"
        return _report("failed", message, cause)
    return _report("rolled back", f"{subject} was rolled back: {cause.failure}", cause)


def _report_failure(
    view: View,
    subject: str,
    deployment: Deployment,
    later: list[Deployment],
    present: dict[str, Service],
    now: int,
) -> ChangeOutcome:
    cause = _recall_cause(view, deployment)
    if deployment.state == "failed":
        return _conclude(subject, cause)
    if len(later) > 1:  # the services' state is no longer that of the rollback
        return _await_rollback(subject, cause, "", busy=False)
    restored = [present[name] for name in list_changed(later[0]) if name in present]
    verdict = _read_verdict(view, restored, (later[0].at, later[0].at), now)
    # Services that have rolled themselves back are not among the rollback's changes.
    undone = [
        present[n] for n in list_changed(deployment) if n in present and has_rolled_itself_back(present[n])
    ]
    stuck = verdict.service if verdict.failure else _name_stuck(undone)
    return _await_rollback(subject, cause, stuck, busy=verdict.pending or any(map(going, undone)))


def _recall_cause(view: View, deployment: Deployment) -> DeploymentVerdict:
    name = deployment.blamed
    result = results.get_results(deployment).get(name) or ServiceResult(
        state=FAILED, deployment=deployment.number
    )
    return recall(view, name, result)._replace(failure=deployment.message)


def _find_successor(
    view: View, stack: Stack, deployment: Deployment, asked_at: int, present: dict[str, Service]
) -> str:
    """Name what has replaced a part of the deployment; "" if nothing has."""
    names = list_changed(deployment)
    for later in (one for one in stack.deployments if one.number > deployment.number):
        if both := sorted(set(names).intersection(list_changed(later))):
            return f"deployment {later.number}, which changed {', '.join(both)}"
    for name in names:
        service, deployed = present.get(name), deployment.services.get(name)
        if service is None:
            if asked_at == deployment.at and not has_change(deployment, name, "remove"):
                return f"the removal of service {name}"
            continue
        if deployed is not None and asked_at == deployment.at:
            changed = specs_differ(history.with_network_names(view, service.spec), deployed.spec)
        else:  # the specs are not kept, or the request has accepted the ones that it found
            revision = view.revisions.get(service.revision_id)
            accepted_at = max(asked_at, stack.updated_at)
            if deployed is not None and deployed.result is not None:  # results are written later
                accepted_at = asked_at if service.revision_id != deployed.revision_id else accepted_at
            changed = revision is not None and revision.created_at > accepted_at
        if changed and not has_rolled_itself_back(service):
            return (
                f"another update of service {name}, which is at revision {get_revision_number(view, service)}"
            )
    return ""
