"""Rolls stacks back, on request or because a deployment has failed. ``deployments`` takes the decisions."""

from __future__ import annotations

import logging

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import run_surveys, set_result
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.http.server import HttpError, Response, json_response
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import FinishDeployment, RollBackStack
from swarm_agent.core.objects.errors import FailedPrecondition, NotFound, UserError
from swarm_agent.core.objects.stored.records import Stack
from swarm_agent.core.store import Group, Put
from swarm_agent.stacks.api import stack_plan
from swarm_agent.stacks.api.plans import MAX_TASKS
from swarm_agent.stacks.api.stack_plan import StackPlan
from swarm_agent.stacks.api.stack_writes import forecast_placements, survey_live_files
from swarm_agent.stacks.deployments import failed_releases, history, restoration, results, targets
from swarm_agent.stacks.deployments.results import DeploymentEnd
from swarm_agent.stacks.planning.live_files import LiveFiles

log = logging.getLogger(__name__)


async def roll_back(backend: Leader, command: RollBackStack) -> Response:
    await backend.read_barrier()
    live = LiveFiles([], [])
    if command.dry_run or not command.fingerprint:  # with a fingerprint, the client has seen the preview
        draft = _prepare(backend, command)[0].draft
        live = await survey_live_files(backend, draft, is_rollback=True)
    response = await _try_rollback(backend, command, live)
    if response is None:
        async with backend.hold_services():
            while (response := await _try_rollback(backend, command, live)) is None:
                pass
    return response


def _prepare(backend: Leader, command: RollBackStack) -> tuple[StackPlan, int, str]:
    """Return the plan, the number of the deployment that it restores, and the fingerprint."""
    stack = backend.store.stacks.get(command.name)
    if stack is None and list_services(backend.store, command.name):
        raise FailedPrecondition(
            f"stack {command.name} was never deployed with swarmctl stack deploy, so it has no history"
        )
    if stack is None:
        raise NotFound(f"stack {command.name} not found")
    fingerprint = history.compute_fingerprint(backend.store, stack)
    if command.fingerprint not in ("", fingerprint):
        raise HttpError(409, f"stack {command.name} has changed since the preview: review the rollback again")
    reviewed = results.review(backend.store, stack, backend.now())
    target = targets.choose_target(reviewed, command.to)
    plan = restoration.plan_return(backend.store, stack, target)
    if not command.to:
        plan = plan._replace(warnings=targets.describe_default(reviewed, target) + plan.warnings)
    message = f"rollback to deployment {target.number}"
    return stack_plan.plan_rollback(backend, stack, plan, message), target.number, fingerprint


async def _try_rollback(backend: Leader, command: RollBackStack, live: LiveFiles) -> Response | None:
    """Return None if somebody else changed the stack first."""
    plan, number, fingerprint = _prepare(backend, command)
    draft, now = plan.draft, backend.now()
    if command.dry_run:
        placements = forecast_placements(backend, draft) if draft.count_tasks() <= MAX_TASKS else {}
        preview = {**stack_plan.describe(plan, now, placements), "To": number, "Fingerprint": fingerprint}
        await run_surveys(backend, (service.spec for service, _ in draft.services))
        return json_response(live.add_to(preview))
    set_result(
        backend, response := json_response(live.add_to({**stack_plan.describe(plan, now, {}), "To": number}))
    )
    return response if await stack_plan.commit(backend, plan) else None


async def finish(backend: Leader, command: FinishDeployment) -> Response:
    """Record the result of a running deployment, and undo it if it has failed."""
    await backend.read_barrier()
    if not await _try_finish(backend, command.name):
        async with backend.hold_services():
            while not await _try_finish(backend, command.name):
                pass
    return Response(204)


async def _try_finish(backend: Leader, name: str) -> bool:
    """Return False if somebody else changed the stack first."""
    stack = backend.store.stacks.get(name)
    if stack is None or not stack.is_deploying:
        return True
    stack = results.review(backend.store, stack, backend.now())
    if (end := results.find_end(backend.store, stack, backend.now())) is None:
        return True
    if useless := failed_releases.explain_useless_rollback(backend.store, stack, end):
        return await _end(backend, stack, end, useless)
    return await (_undo if end.failure else _end)(backend, stack, end)


async def _undo(backend: Leader, stack: Stack, end: DeploymentEnd) -> bool:
    """Return False if somebody else changed the stack first."""
    deployment, failure = stack.deployments[-1], end.failure
    log.warning("deployment %d of stack %s has failed: %s", deployment.number, stack.id, failure)
    present = {service.spec.name for service in list_services(backend.store, stack.id)}
    if not any(deployment.before.values()) and present <= deployment.before.keys():
        return await _end(
            backend,
            stack,
            end,
            "the stack has no earlier deployment, so it stays in place for inspection",
        )
    try:
        plan = restoration.plan_undo(backend.store, stack)
        if risk := restoration.describe_risk(backend.store, stack, plan):
            return await _end(backend, stack, end, f"it is not rolled back, because {risk}")
        cause = decoder.reword_undone_failure(failure)
        ended = history.end_latest(stack, "rolled back", backend.now(), cause, end.service)
        message = "; ".join((f"rollback of deployment {deployment.number}", *plan.warnings))
        rollback = stack_plan.plan_rollback(backend, ended, plan, message, is_automatic=True)
        return await stack_plan.commit(backend, rollback)
    except UserError as err:
        if err.cause_code == Cause.WORK_IN_PROGRESS:
            return True  # the deployment stays in progress, so its watcher asks again
        return await _end(backend, stack, end, f"it cannot be rolled back: {err}")


async def _end(backend: Leader, stack: Stack, end: DeploymentEnd, why_it_stays: str = "") -> bool:
    if end.failure:
        message = f"{end.failure}; {why_it_stays}"
        ended = history.end_latest(stack, "failed", backend.now(), message, end.service)
    else:
        ended = history.end_latest(stack, "succeeded", backend.now())
    return (await backend.propose((Group(f"stack/{stack.id}", (Put(ended, stack.version),)),))).accepted[0]
