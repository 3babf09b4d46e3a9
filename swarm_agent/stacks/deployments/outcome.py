"""Reports how one client's change has ended, by the records of the services that it awaits. Pure.

For each service, the first rule decides:

1. It has rolled the change back by itself: rolled back, once that rollback has been decided.
2. It has a later change, apart from retries and rotations, or was removed: superseded. A stop fails it.
3. The record's state. A pending one has failed if it waits for a person (``obstacles``).

A change has the worst outcome of its services. A success stays pending for a short time while a route's first
certificate is being issued. The leader watches a deployment that rolls back on failure, and decides its end.

A request that changed nothing repeats the latest deployment, so that a second try of a failed one fails too.
It asks about the present of that deployment's services.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from swarm_agent.core.control.orchestrator import abandonment
from swarm_agent.core.control.orchestrator.dependencies import runs_once
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.stored.change_records import ChangeKind, ServiceChange
from swarm_agent.core.objects.stored.deployment_records import (
    FAILED,
    PENDING,
    SUCCEEDED,
    DeployedService,
    Deployment,
    ServiceResult,
)
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import certificates, history, obstacles, reading, results
from swarm_agent.stacks.deployments.texts import list_changed

ROLLED_BACK, SUPERSEDED = "rolled back", "superseded"
_WORST_FIRST = (SUPERSEDED, FAILED, PENDING, ROLLED_BACK, SUCCEEDED)


class ChangeOutcome(NamedTuple):
    """See ``answers.OutcomeView``. Until ``conclude`` has made a sentence, ``message`` is only the cause."""

    state: str
    reason: str = StateReason.RUNNING
    message: str = ""
    service: str = ""
    task_id: str = ""
    services: tuple[str, ...] = ()
    cause: str = ""
    route: str = ""
    stuck: str = ""  # the service whose rollback has failed too
    is_blocked: bool = False  # it has failed only because it waits for a person


def judge_deployment(view: View, stack: Stack, number: int, asked_at: int, now: int) -> ChangeOutcome:
    """``asked_at``: the request's time, which is after the deployment's if the request changed nothing."""
    subject, latest = f"deployment {number} of stack {stack.id}", stack.deployments[-1]
    deployment = next((one for one in stack.deployments if one.number == number), None)
    if deployment is None and number > latest.number and latest.at < asked_at:
        return ChangeOutcome(PENDING, StateReason.NOT_APPLIED)  # this manager's state is behind
    if deployment is None or deployment.at > asked_at:  # it is no longer kept, or the stack is a new one
        return conclude(subject, _supersede(f"deployment {latest.number}"))
    names = history.list_concerned(deployment)
    ending = deployment.state if deployment.ended_at >= asked_at else ""
    if ending == SUPERSEDED:
        outcome = _supersede(f"deployment {number + 1}")
    elif ending == FAILED:
        outcome = _recall_failure(deployment)
    elif ending == ROLLED_BACK:
        rollback = history.list_later(stack, deployment)[1]
        outcome = _await_rollback(view, stack, rollback, _recall_failure(deployment), now)
        names += list_changed(rollback)
    else:
        outcomes = _follow_deployment(view, stack, deployment, asked_at, now)
        if ending == SUCCEEDED:  # the leader has judged these services
            outcomes = [one for one in outcomes if one.state == SUPERSEDED and not one.cause]
        outcome = _await_certificates(view, names, sum_up(view, outcomes), deployment.at, now)
        is_unstored = not ending and _awaits_history(deployment, outcome, is_latest=deployment is latest)
        if deployment.state == "running" or is_unstored:
            outcome = _postpone(outcome)
    return conclude(subject, outcome)._replace(services=tuple(dict.fromkeys(names)))


def judge_change(view: View, service: Service, number: int, now: int) -> ChangeOutcome:
    """Judge the change of a service that has this number."""
    change = get_change(service)
    own = next((one for one in (change, change.previous) if one and reading.answers(one, number)), None)
    subject = f"revision {_get_number(view, own.revision_id)}" if own else "the change"
    return _conclude_service(view, service, subject, follow(view, service, number, now), now)


def judge_revision(view: View, service: Service, number: int, now: int) -> ChangeOutcome:
    """Judge the present of the revision with this number."""
    change, current = get_change(service), get_revision_number(view, service)
    undone = change.previous if change.kind == ChangeKind.UNDO else None
    if current == number:
        outcome = report(view, service, reading.read_present(view, service, now), now)
    elif undone is not None and _get_number(view, undone.revision_id) == number:
        outcome = follow(view, service, undone.number, now)
    else:
        outcome = _supersede(f"revision {current}")
    return _conclude_service(view, service, f"revision {number}", outcome, now)


def judge_revisions(view: View, stack: str, numbers: dict[str, int], now: int) -> ChangeOutcome:
    """Judge the services that a partial deployment has found unchanged, by their revisions' ``numbers``."""
    present = {service.spec.name: service for service in list_services(view, stack)}
    outcomes = [
        judge_revision(view, present[name], number, now)
        if name in present
        else conclude(f"the deployment of {name}", _supersede("its removal"))
        for name, number in sorted(numbers.items())
    ]
    return sum_up(view, outcomes)._replace(services=tuple(numbers))


def judge_run(view: View, service: Service, iteration: int, now: int) -> ChangeOutcome:
    """Judge the run of a job with this number."""
    name, change = service.spec.name or "", reading.read_run(view, service, now)
    if change.iteration < iteration:  # this manager's state is behind
        outcome = ChangeOutcome(PENDING, StateReason.NOT_APPLIED)
    elif change.iteration > iteration:
        outcome = _supersede(f"run {change.iteration}")
    else:
        outcome = report(view, service, change, now)
    return conclude(f"run {iteration} of job {name}", outcome)._replace(services=(name,))


def await_retried(
    view: View, stack: str, outcome: ChangeOutcome, asked_at: int, now: int, *, only_own: bool = False
) -> ChangeOutcome:
    """Keep a success pending until the request's retries have ended. ``only_own``: those of its services.

    A retry that fails makes the deployment fail only if the service is a part of it, or was started by it.
    A task that an abandoned run has left running counts as a retry.
    """
    for service in list_services(view, stack) if outcome.state == SUCCEEDED else ():
        change, is_started = get_change(service), service.started_at == asked_at
        is_part = service.spec.name in outcome.services or is_started
        is_retried = is_started or service.retried_at == asked_at
        if (is_retried or abandonment.is_abandoned(service)) and (is_part or not only_own):
            own = judge_change(view, service, change.number, now)
            if own.state == PENDING or (own.state == FAILED and is_part):
                return own._replace(services=tuple(dict.fromkeys((*outcome.services, *own.services))))
    return outcome


def get_revision_number(view: View, service: Service) -> int:
    return _get_number(view, service.revision_id)


def follow(view: View, service: Service, number: int, now: int) -> ChangeOutcome:
    """Apply the rules above to the service's change with this number."""
    change, name = reading.read(view, service, now), service.spec.name or ""
    if change.number < number:  # this manager's state is behind
        return ChangeOutcome(PENDING, StateReason.NOT_APPLIED, service=name)
    if reading.answers(change, number):
        return report(view, service, change, now)
    own = change.previous if change.previous and reading.answers(change.previous, number) else None
    if own is not None and change.kind == ChangeKind.UNDO:
        return _combine(report(view, service, own, now), report(view, service, change, now))
    if own is not None and change.kind == ChangeKind.STOP:
        message = reading.describe_failure(view, service, "it was stopped")
        stopped = ChangeOutcome(FAILED, StateReason.STOPPED, message, name, cause=Cause.REQUESTED)
        return stopped if own.is_pending else report(view, service, own, now)
    by = f"another update of service {name}, which is at revision {get_revision_number(view, service)}"
    return _supersede(by)._replace(service=name)


def follow_request(view: View, service: Service, asked_at: int, now: int) -> ChangeOutcome:
    """Follow the change that a request has opened or found."""
    if (change := reading.read_request(view, service, asked_at, now)) is not None:
        return report(view, service, change, now)
    return follow(view, service, reading.find_number(service, asked_at), now)


def report(view: View, service: Service, change: ServiceChange, now: int) -> ChangeOutcome:
    """Apply rule 3."""
    name, reason = service.spec.name or "", change.reason or StateReason.RUNNING
    if change.has_failed:
        message = reading.describe_failure(view, service, change.message)
        return ChangeOutcome(FAILED, reason, message, name, change.task_id, (), change.cause, change.route)
    if not change.is_pending or change.kind == ChangeKind.STOP:
        return ChangeOutcome(SUCCEEDED, reason, service=name)
    if obstacle := obstacles.find_obstacle(view, service, change, now):
        message = reading.describe_failure(view, service, obstacle.message)
        blocked = ChangeOutcome(FAILED, obstacle.reason, message, name, change.task_id, (), obstacle.cause)
        return blocked._replace(is_blocked=True)
    return ChangeOutcome(PENDING, reason, "", name, change.task_id)


def sum_up(view: View, outcomes: Sequence[ChangeOutcome]) -> ChangeOutcome:
    """Return the worst outcome. Others may have failed, or wait, because of a job or a rollback."""
    undone = [one for one in outcomes if one.state == ROLLED_BACK or one.reason == StateReason.ROLLING_BACK]
    if undone:
        outcomes = [one for one in outcomes if one in undone or not _waits_for_another(one)]

    def rank(one: ChangeOutcome) -> tuple[object, ...]:
        is_job = one.state == FAILED and any(runs_once(view, s) for s in _find(view, [one.service]))
        return (
            _WORST_FIRST.index(one.state),
            not is_job,
            _waits_for_another(one),
            not one.task_id,
            one.service,
        )

    worst = min(outcomes, key=rank, default=ChangeOutcome(SUCCEEDED))
    return _postpone(undone[0], StateReason.ROLLING_BACK) if undone and worst.state == PENDING else worst


def conclude(subject: str, outcome: ChangeOutcome) -> ChangeOutcome:
    """Return the outcome with its sentence."""
    message = {
        SUCCEEDED: f"{subject} has succeeded",
        FAILED: f"{subject} failed: {outcome.message}",
        ROLLED_BACK: f"{subject} was rolled back: {outcome.message}",
        SUPERSEDED: f"{subject} was superseded by {outcome.message}",
    }.get(outcome.state, "")
    if outcome.stuck:
        message = f"{subject} failed ({outcome.message}), and so did the rollback of {outcome.stuck}"
    if outcome.state == SUCCEEDED:
        outcome = ChangeOutcome(SUCCEEDED)
    return outcome._replace(message=message, service="" if outcome.state == SUPERSEDED else outcome.service)


def _follow_deployment(
    view: View, stack: Stack, deployment: Deployment, asked_at: int, now: int
) -> list[ChangeOutcome]:
    changed = set(list_changed(deployment))
    for later in history.list_later(stack, deployment):
        if both := sorted(changed.intersection(list_changed(later))):
            return [_supersede(f"deployment {later.number}, which changed {', '.join(both)}")]
    present = {service.spec.name: service for service in list_services(view, stack.id)}
    is_own, outcomes = asked_at == deployment.at, []
    for name in history.list_concerned(deployment):
        service, deployed = present.get(name), deployment.services.get(name)
        if service is None:
            outcomes += [_supersede(f"the removal of service {name}")] if is_own and deployed else []
        elif options(service.spec.labels).schedule is not None:
            continue  # a deployment neither starts nor awaits its runs
        elif is_own and deployed is not None and name in changed:
            outcomes.append(_follow_deployed(view, service, deployed, now))
        elif history.has_deployed_run(deployment, service):
            outcomes.append(follow_request(view, service, asked_at, now))
    return outcomes


def _follow_deployed(view: View, service: Service, deployed: DeployedService, now: int) -> ChangeOutcome:
    """A stored success stays, even if a later retry fails. Until it is stored, it must still hold."""
    outcome, result = follow(view, service, reading.get_number(service, deployed), now), deployed.result
    if result is not None and result.state == SUCCEEDED and outcome.state != SUPERSEDED:
        return ChangeOutcome(SUCCEEDED, service=outcome.service)
    if outcome.state != SUCCEEDED:
        return outcome
    if result is not None and result.state == FAILED:
        return _recall(outcome.service, result)
    return report(view, service, reading.read_present(view, service, now), now)


def _awaits_history(deployment: Deployment, outcome: ChangeOutcome, *, is_latest: bool) -> bool:
    """Return whether the result is not stored yet. The client's next command could erase its evidence."""
    stored = results.get_results(deployment) if is_latest else {}
    unknown = [name for name in list_changed(deployment) if name in stored and stored[name].state == PENDING]
    if outcome.state == SUCCEEDED:
        return bool(unknown)
    return outcome.state in (FAILED, ROLLED_BACK) and outcome.service in unknown and not outcome.is_blocked


def _recall_failure(deployment: Deployment) -> ChangeOutcome:
    result = results.get_results(deployment).get(deployment.blamed) or ServiceResult(
        state=FAILED, deployment=0
    )
    return _recall(deployment.blamed, result)._replace(message=deployment.message)


def _recall(name: str, result: ServiceResult) -> ChangeOutcome:
    reason = result.reason or StateReason.UPDATE_FAILED
    return ChangeOutcome(FAILED, reason, result.message, name, result.task_id, (), result.cause, result.route)


def _await_rollback(
    view: View, stack: Stack, rollback: Deployment, failure: ChangeOutcome, now: int
) -> ChangeOutcome:
    if warnings := decoder.decode_rollback_warnings(rollback.message):  # no response has carried them
        failure = failure._replace(message=f"{failure.message}; warning: {warnings}")
    if rollback is not stack.deployments[-1]:  # the services' state is no longer that of the rollback
        return _combine(failure, ChangeOutcome(SUCCEEDED))
    outcomes = _follow_deployment(view, stack, rollback, rollback.at, now)
    # Services that have rolled themselves back are not among the rollback's changes.
    for service in _find(view, list_changed(stack.deployments[-2])):
        if (change := reading.read(view, service, now)).kind == ChangeKind.UNDO:
            outcomes.append(report(view, service, change, now))
    outcome = sum_up(view, [one for one in outcomes if one.state != SUPERSEDED])
    return _combine(
        failure, _postpone(outcome) if _awaits_history(rollback, outcome, is_latest=True) else outcome
    )


def _combine(failure: ChangeOutcome, rollback: ChangeOutcome) -> ChangeOutcome:
    """Return the outcome of a failure that is being rolled back."""
    if rollback.state == PENDING:
        return _postpone(failure, StateReason.ROLLING_BACK)
    if rollback.state == FAILED:
        return failure._replace(stuck=rollback.service)
    return failure._replace(state=ROLLED_BACK)


def _conclude_service(
    view: View, service: Service, subject: str, outcome: ChangeOutcome, now: int
) -> ChangeOutcome:
    name = service.spec.name or ""
    outcome = _await_certificates(view, [name], outcome, service.updated_at, now)
    return conclude(f"{subject} of service {name}", outcome)._replace(services=(name,))


def _await_certificates(
    view: View, names: list[str], outcome: ChangeOutcome, since: int, now: int
) -> ChangeOutcome:
    is_due = outcome.state == SUCCEEDED and certificates.are_pending(view, _find(view, names), since, now)
    return _postpone(outcome) if is_due else outcome


def _waits_for_another(outcome: ChangeOutcome) -> bool:
    return outcome.reason in (StateReason.DEPENDENCY, StateReason.DEPENDENCY_FAILED)


def _postpone(outcome: ChangeOutcome, reason: str = "") -> ChangeOutcome:
    if outcome.state in (SUCCEEDED, SUPERSEDED):
        return ChangeOutcome(PENDING)
    return ChangeOutcome(PENDING, reason or outcome.reason, "", outcome.service, outcome.task_id)


def _supersede(by: str) -> ChangeOutcome:
    return ChangeOutcome(SUPERSEDED, StateReason.SUPERSEDED, by)


def _find(view: View, names: Iterable[str]) -> Iterable[Service]:
    return (service for name in names for service in view.services.by("name", name.lower()))


def _get_number(view: View, revision_id: str) -> int:
    revision = view.revisions.get(revision_id)
    return revision.number if revision is not None else 0
