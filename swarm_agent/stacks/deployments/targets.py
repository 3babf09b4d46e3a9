"""Chooses the deployment to which a rollback returns, by the stored results. Pure.

A deployment is *good* if all its services have succeeded. A one-time job or a service without replicas does
not count, because no rollback starts it. An unproven release counts only if a rollback could replace it by an
earlier one that has worked, and if it is not still the present one. A change by hand that the deployment
found running counts only once it has exited or failed. The default target is:

1. the last good one, unless that would undo more than ``MAX_UNDONE`` deployments that have succeeded:
   a service that has been broken for long must not take all the others back with it;
2. otherwise the last one within that limit that brings back only releases that have worked;
3. otherwise the last *tolerable* one, which brings back no release that has failed. An automatic rollback
   never returns to such a deployment.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from enum import IntEnum
from itertools import takewhile
from typing import NamedTuple

from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.errors import FailedPrecondition, NotFound
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.deployment_records import (
    FAILED,
    PENDING,
    SUCCEEDED,
    DeployedService,
    Deployment,
)
from swarm_agent.core.objects.stored.records import Stack
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import history
from swarm_agent.stacks.deployments.results import (
    get_results,
    review,
    was_found_running,
)
from swarm_agent.stacks.deployments.texts import list_changed

MAX_UNDONE = 5


class _Effect(IntEnum):
    """What a return to a deployment does about its defect, from the worst to the mildest."""

    RESTORES_FAILED = 0
    RESTORES_UNDECIDED = 1
    RESTORES_UNPROVEN = 2
    CHANGES_NOTHING = 3


class _Defect(NamedTuple):
    effect: _Effect
    text: str  # the end of a sentence about the deployment


def choose_target(stack: Stack, number: int) -> Deployment:
    """Return the deployment with this number or, for 0, the default target.

    After a rollback, that one is usually what runs already, so only the previous one is a default.
    """
    choice = _describe_choice(stack)
    if not number and len(stack.deployments) < 2:
        raise FailedPrecondition(f"stack {stack.id} has no earlier deployment")
    wanted = number or stack.deployments[-2].number
    target = next((one for one in stack.deployments if one.number == wanted), None)
    if target is None:
        raise NotFound(f"stack {stack.id} has no deployment {wanted}: {choice}")
    if not target.services:
        raise FailedPrecondition(f"deployment {wanted} of stack {stack.id} is no longer kept: {choice}")
    if number or (defect := _find_defect(stack, target)) is None:
        return target
    is_second = stack.deployments[-1].state == "rollback"
    if is_second and defect.effect in (_Effect.RESTORES_UNDECIDED, _Effect.RESTORES_UNPROVEN):
        return target
    best = _find_recent(stack) or next(reversed(_list_tolerable(stack)), None)
    if best is None or (is_second and best is not target):
        raise FailedPrecondition(f"the previous deployment, {wanted}, {defect.text}: {choice}")
    return best


def describe_default(stack: Stack, target: Deployment) -> list[str]:
    """Return a warning for each deployment that the default target passes over, and for its own defect."""
    warnings = []
    is_second = stack.deployments[-1].state == "rollback"
    excuse = "a second rollback undoes the first" if is_second else "no recent deployment worked better"
    for one in stack.deployments[:-1]:
        defect = _find_defect(stack, one) if one.number >= target.number else None
        if one.number > target.number:
            why = defect.text if defect is not None else "is no longer kept"
            warnings.append(f"deployment {one.number} is skipped, because it {why}")
        elif defect is not None:
            warnings.insert(0, f"deployment {one.number} {defect.text}, but {excuse}")
    latest = get_results(stack.deployments[-1])
    return warnings + [
        f"deployment {target.number} has an unproven {name}, but no earlier release of it has worked"
        for name, result in sorted(get_results(target).items())
        if _has_never_worked(stack, target, name)
        and (name not in latest or latest[name].deployment != result.deployment)
    ]


def choose_fallback(view: View, stack: Stack) -> int:
    """Return ``returns_to`` for the stack's new deployment. ``view``: the store without its changes."""
    if len(stack.deployments) < 2 or stack.deployments[-1].state != "running":
        return 0
    *_, last, new = stack.deployments
    if last.returns_to and last.state == "running":  # both are undone together
        return last.returns_to
    present = {service.spec.name: service for service in list_services(view, stack.id)}
    is_needed = any(
        name in new.before.keys() - last.before.keys()
        and name in present
        and history.runs_release(view, present[name], state)
        for name, state in _list_doubtful(stack, last)
    )
    good = _find_recent(stack) if is_needed else None
    return good.number if good is not None else 0


def list_protected(stack: Stack) -> list[Deployment]:
    """Return the deployments that trimming and pruning must leave restorable: at most three.

    These are the last one in which everything has worked, a later default target, and that of an automatic
    rollback. Once the latest deployment has succeeded, it is the only one.
    """
    kept = [one for one in reversed(stack.deployments) if one.services]
    decided = (one for one in kept if all(result.state != PENDING for result in get_results(one).values()))
    good = [one for one in decided if _find_defect(stack, one) is None]
    proven = [one for one in good if _is_proven(stack, one)]
    numbers = {one.number for one in (*good[:1], *proven[:1])}
    numbers.update(one.returns_to for one in kept if one.state == "running")
    return [one for one in kept if one.number in numbers]


def _is_proven(stack: Stack, deployment: Deployment) -> bool:
    is_found = any(map(was_found_running, get_results(deployment).values()))
    return not (is_found or any(_list_doubtful(stack, deployment)))


def list_active_stacks(view: View) -> list[Stack]:
    """Leave out those without services: ``docker stack rm`` does not remove a stack's history."""
    names = {service.spec.labels.get(STACK_LABEL) for service in view.services.all()}
    return [stack for stack in view.stacks.all() if stack.id in names]


def list_protected_specs(view: View) -> list[ServiceSpec]:
    """Return the services' specs in the protected deployments of all active stacks."""
    protected = (one for stack in list_active_stacks(view) for one in list_protected(stack))
    return [state.spec for one in protected for state in one.services.values()]


def list_default_target(stack: Stack) -> list[Deployment]:
    """Return the deployment that a rollback would choose now, if there is one."""
    try:
        return [choose_target(stack, 0)]
    except FailedPrecondition:
        return []


def list_needing_stacks(
    view: View, owner_id: str, now: int, select: Callable[[Stack], list[Deployment]] = list_protected
) -> dict[int, set[str]]:
    """Return the stacks whose selected deployments use a secret or config, by the number of its version."""
    found: dict[int, set[str]] = {}
    for stack in list_active_stacks(view):
        if any(_list_versions(stack.deployments, owner_id)):
            for number in _list_versions(select(review(view, stack, now)), owner_id):
                found.setdefault(number, set()).add(stack.id)
    return found


def _list_versions(deployments: Iterable[Deployment], owner_id: str) -> Iterator[int]:
    states = (state for one in deployments for state in one.services.values())
    return (ref.number for state in states for ref in state.contents if ref.owner == owner_id)


def _never_started(state: DeployedService) -> bool:
    """A job is held before each run, and a service without replicas has nothing to start."""
    return state.held and not defaults.is_job(state.spec) and not defaults.has_no_replicas(state.spec)


def _list_doubtful(stack: Stack, deployment: Deployment) -> Iterator[tuple[str, DeployedService]]:
    """Yield the services that a rollback could restore, and whose stored result is no success."""
    states = deployment.services
    results = get_results(deployment).items()
    doubtful = sorted(name for name, one in results if one.state != SUCCEEDED and not was_found_running(one))
    once = history.list_one_time(states) if doubtful else set()
    for name in doubtful:
        starts_nothing = name in once or defaults.has_no_replicas(states[name].spec)
        if not (starts_nothing or _has_never_worked(stack, deployment, name)):
            yield name, states[name]


def _has_never_worked(stack: Stack, deployment: Deployment, name: str) -> bool:
    """Return whether a service's release lacks evidence, and no proven one is kept since its creation.

    Skipping the deployment would then repair nothing, and would undo the good releases of other services.
    """
    result = deployment.services[name].result
    if result is None or not result.lacks_evidence:
        return False
    earlier = (one for one in reversed(stack.deployments) if one.number < deployment.number and one.services)
    results = (one.services[name].result for one in takewhile(lambda one: name in one.services, earlier))
    return all(
        one is not None and one.state != SUCCEEDED for one in results
    )  # one without a result may have worked


def _find_defect(stack: Stack, deployment: Deployment) -> _Defect | None:
    """Return the worst reason why a deployment is not good."""
    if held := sorted(name for name, state in deployment.services.items() if _never_started(state)):
        return _Defect(_Effect.RESTORES_FAILED, f"never started {held[0]}")
    if history.has_failed(deployment):
        return _Defect(_Effect.RESTORES_FAILED, "has failed")
    stored = get_results(deployment)
    doubtful = {name: stored[name] for name, _ in _list_doubtful(stack, deployment)}
    latest, defects = get_results(stack.deployments[-1]), []
    for name, result in doubtful.items():
        is_present = name in latest and latest[name].deployment == result.deployment
        stays = is_present and not _starts_again(stack, deployment, name)
        if result.state == FAILED:
            effect = _Effect.CHANGES_NOTHING if stays else _Effect.RESTORES_FAILED
            defects.append(_Defect(effect, f"has the {name} that failed in deployment {result.deployment}"))
        elif result.lacks_evidence and not stays:
            defects.append(_Defect(_Effect.RESTORES_UNPROVEN, f"has an unproven {name} ({result.message})"))
        elif not stays or latest[name].state == FAILED:
            effect = _Effect.CHANGES_NOTHING if stays else _Effect.RESTORES_UNDECIDED
            defects.append(_Defect(effect, f"was replaced before {name} had worked"))
    return min(defects, default=None)


def _starts_again(stack: Stack, deployment: Deployment, name: str) -> bool:
    """Return whether a return to the deployment gives tasks to a service that the latest one has at 0."""
    present, restored = stack.deployments[-1].services[name], deployment.services[name]
    return defaults.has_no_replicas(present.spec) and not defaults.has_no_replicas(restored.spec)


def _find_recent(stack: Stack) -> Deployment | None:
    """Apply rules 1 and 2."""
    undone, second = 0, None
    for one in reversed(stack.deployments[:-1]):
        if one.services:
            if (defect := _find_defect(stack, one)) is None:
                return one
            if second is None and defect.effect == _Effect.CHANGES_NOTHING:
                second = one
        undone += _has_succeeded(one)
        if undone > MAX_UNDONE:
            break
    return second


def _has_succeeded(deployment: Deployment) -> bool:
    """Return whether its client reported a success. A trimmed one counts unless it failed.

    Evidence is not needed, or a service that never runs would lift the limit of rule 1.
    """
    changed = list_changed(deployment)
    own = (one for name, one in get_results(deployment).items() if name in changed)
    return not history.has_failed(deployment) and all(
        one.state == SUCCEEDED or one.lacks_evidence for one in own
    )


def _list_tolerable(stack: Stack) -> list[Deployment]:
    defects = ((one, _find_defect(stack, one)) for one in stack.deployments[:-1] if one.services)
    return [one for one, defect in defects if defect is None or defect.effect > _Effect.RESTORES_FAILED]


def _describe_choice(stack: Stack) -> str:
    """Offer the earlier deployments that are kept and not known to be bad; ``--to`` accepts others too."""
    tolerable = _list_tolerable(stack)
    offered = ", ".join(str(one.number) for one in tolerable)
    unproven = ", ".join(str(one.number) for one in tolerable if _find_defect(stack, one))
    if not offered:
        return f"no good earlier deployment is kept; see swarmctl stack history {stack.id}"
    return f"choose a deployment with --to (restorable: {offered})" + (unproven and f"; unproven: {unproven}")
