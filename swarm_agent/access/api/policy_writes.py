"""Sets and removes stack policies."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from swarm_agent.access.policy.admission import describe_violations
from swarm_agent.access.policy.audit import audit_policies
from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader.writes import set_result
from swarm_agent.core.http.server import Response, error_response, json_response
from swarm_agent.core.objects.commands import SetPolicies
from swarm_agent.core.objects.errors import FailedPrecondition, NotFound
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.core.store import Group, PendingView, Store, View
from swarm_agent.core.store.policies import get_policy

PolicyCheck = Callable[[View, View, str], Iterable[str]]
"""Takes the state before and after a change, and a stack; describes what its new policy forbids."""


async def set_(backend: Leader, command: SetPolicies, *, list_violations: PolicyCheck) -> Response:
    """Change all policies at once, unless an existing object violates one."""
    store = backend.store
    before = {policy.id: policy.spec for policy in store.tables[StackPolicy].all()}
    for stack, spec in command.policies.items():
        if spec is None and stack not in before:
            raise NotFound(f"stack {stack} has no policy")
    wanted = {**dict.fromkeys(before if command.replace else ()), **command.policies}
    changed = {stack: spec for stack, spec in wanted.items() if spec != before.get(stack)}
    verbs = {stack: "removed" if spec is None else "changed" for stack, spec in changed.items()}
    changes = [f"policy of stack {s} {verbs[s] if s in before else 'created'}" for s in sorted(changed)]
    while True:
        view = _draft(store, changed)
        audit = audit_policies(view, [stack for stack, spec in changed.items() if spec is not None])
        for stack in changed:
            audit.violations.extend(list_violations(store, view, stack))
        _check(audit.violations)
        for service in audit.services:
            view.put(service)
        set_result(
            backend, json_response({"Changes": changes, "Warnings": list(dict.fromkeys(audit.warnings))})
        )
        if await _commit(backend, view):
            break
    if new := [stack for stack in changed if stack not in before and get_policy(store, stack)]:
        audit.warnings.extend(await _audit_again(backend, new))
    audit.warnings.extend(
        (
            f"the deployer {identity.id} can no longer change stack {stack}, because deployers can change "
            "only stacks that have a policy"
        )
        for identity in store.tables[Identity].all()
        for stack in identity.stacks
        if identity.role == "deployer" and stack in changed and changed[stack] is None
    )
    return json_response({"Changes": changes, "Warnings": list(dict.fromkeys(audit.warnings))})


async def _audit_again(backend: Leader, stacks: list[str]) -> list[str]:
    """Take new policies back if a write that was admitted just before them violates one. Returns warnings.

    A changed policy needs no second audit, because writes to its stack conflict with the change.
    """
    await backend.propose(())  # the log has all earlier writes before this entry
    while True:
        audit = audit_policies(PendingView(backend.store), stacks)
        view = _draft(backend.store, dict.fromkeys(stacks if audit.violations else ()))
        for service in () if audit.violations else audit.services:
            view.put(service)
        if audit.violations:
            set_result(backend, error_response(_make_refusal(audit.violations)))
        if await _commit(backend, view):
            _check(audit.violations)
            return audit.warnings


def _draft(store: Store, policies: Mapping[str, PolicySpec | None]) -> PendingView:
    view = PendingView(store)
    view.group("policies")
    for stack, spec in policies.items():
        if spec is None:
            view.remove(StackPolicy, stack)
        else:
            stored = get_policy(store, stack)
            view.put(StackPolicy(id=stack, spec=spec, orders=stored.orders if stored else ()))
    return view


async def _commit(backend: Leader, view: PendingView) -> bool:
    groups: tuple[Group, ...] = view.groups()
    return not groups or (await backend.propose(groups)).accepted[0]


def _check(violations: list[str]) -> None:
    if violations:
        raise _make_refusal(violations)


def _make_refusal(violations: list[str]) -> FailedPrecondition:
    return FailedPrecondition(
        describe_violations("no policy was changed, because existing objects would violate it", violations)
    )
