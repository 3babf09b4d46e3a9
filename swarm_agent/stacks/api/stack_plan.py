"""Plans a deployment or a rollback of a stack. The plan is a value, and nothing changes until its commit.

1. ``stack_draft`` applies the objects to a private view of the store.
2. The refusals and the warnings follow from that draft.
3. A deployment also starts its stopped services, and retries its failed ones.
4. Each of these changes opens a record on its service.
5. The draft becomes the next entry of the stack's history, with the numbers of those records. A start or a
   retry alone adds no entry, so the repetitions of a broken release do not push others out of the history.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from swarm_agent.core.api.backend import Leader
from swarm_agent.core.api.leader import service_rows
from swarm_agent.core.api.leader.writes import check_policies, get_author
from swarm_agent.core.control.changes import AcceptedRemoval, AcceptedService, DeclaredService
from swarm_agent.core.control.orchestrator import dependencies, stopping
from swarm_agent.core.control.service_changes import get_change, open_change
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.commands import ApplyStack
from swarm_agent.core.objects.errors import (
    Conflict,
    FailedPrecondition,
    InvalidSpec,
    UserError,
)
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.notices import with_code
from swarm_agent.core.objects.spec import stack_checks
from swarm_agent.core.objects.spec.specs import (
    STEP_LABEL,
    ServiceSpec,
    StackSpec,
)
from swarm_agent.core.objects.spec.stack_errors import name_errors
from swarm_agent.core.objects.stored.change_records import ChangeKind
from swarm_agent.core.objects.stored.deployment_records import (
    SUCCEEDED,
    DeployedService,
    Deployment,
)
from swarm_agent.core.objects.stored.records import (
    Service,
    Stack,
)
from swarm_agent.core.store import View
from swarm_agent.data.api.volume_views import describe_stores
from swarm_agent.data.findings import unsaved_data
from swarm_agent.data.operations.stack_data import describe_data
from swarm_agent.stacks.api import recovery_writes
from swarm_agent.stacks.api.stack_draft import StackDraft, StackImages, draft_deployment, draft_rollback
from swarm_agent.stacks.deployments import history, outcome, recording, texts
from swarm_agent.stacks.deployments.restoration import StackRestoration
from swarm_agent.stacks.planning import (
    databases,
    expected_volumes,
    selection,
    stack_warnings,
    standbys,
)
from swarm_agent.stacks.planning.second_writers import check_second_writers
from swarm_agent.stacks.planning.successors import check_successors
from swarm_agent.status import labels

MAX_FORECASTS = 100  # of updates in one change; each may visit all tasks of a full node or network


class StackPlan(NamedTuple):
    """A change of a stack that has passed every check. ``draft.view`` has all its writes."""

    draft: StackDraft
    warnings: list[str]
    number: int = 0  # of the new deployment
    change: str = ""  # with which the client asks for the outcome
    held: list[str] | None = None  # the services that a partial deployment leaves out
    retried: list[Service] | None = None  # unchanged ones; None if no retry was requested
    conflicts: Sequence[Conflict] = ()  # that only cause warnings
    standbys: standbys.StandbyReport | None = None


def plan_deployment(
    backend: Leader, command: ApplyStack, held: Sequence[ServiceSpec], images: StackImages
) -> StackPlan:
    """Return the plan, or raise its refusal. ``held``: the services that ``only`` leaves out."""
    store, name = backend.store, command.name
    before = history.capture(store, name)
    wanted = {(service.name or "").lower() for service in command.spec.services}
    removed = _list_removed(command, before, wanted)
    kept = [one.spec for key, one in before.items() if key.lower() not in wanted and key not in removed]
    stack_checks.check_size(name, command.spec, command.registry_auth, kept)
    stack_checks.check_names(command.spec)
    command = replace(command, spec=stack_checks.drop_repeats(command.spec))
    # Before conflicts of ports and routes, which a client may resolve by removing the old service.
    shared = _check_data(store, command, before, kept, held, images.paths)

    draft = draft_deployment(backend, command, held, removed, images)
    _check_services(backend, draft)
    report, terms = standbys.review(store, draft.view, command, backend.now(), draft.changes)
    warnings = [*shared, *draft.warnings, *_warn_of_files(store, draft, command.spec)]
    warnings += [*_warn_of_services(backend, draft), *terms, *_spare_others(draft, command, wanted)]

    stack = _remember(store, draft, command, (one.name for one in held), before)
    warnings += _warn_of_rollbacks(stack, draft, command)
    state = "running" if command.rollback_on_failure else ""
    entry = _begin_entry(backend, draft, stack, state, only=command.only)
    is_new = bool(draft.changes) or not stack.deployments
    asked_at = entry.at if is_new else max(entry.at, stack.deployments[-1].at + 1)
    _start_stopped(draft, wanted, asked_at)
    retried = _retry_unchanged(backend, draft, wanted, asked_at) if command.retry else None
    _open_changes(store, draft, history.list_concerned(entry) if is_new else (), asked_at)
    stack = _append(backend, draft, stack, entry) if is_new else stack
    draft.view.put(stack)
    last = stack.deployments[-1]
    _check_writes(backend, draft)
    return StackPlan(
        draft,
        warnings,
        number=last.number if is_new else 0,
        change=_name_change(draft, last, asked_at, command.only),
        held=sorted({one.name or "" for one in held}) if command.only else None,
        retried=retried,
        conflicts=[conflict for conflicts in shared.values() for conflict in conflicts],
        standbys=report,
    )


def plan_rollback(
    backend: Leader, stack: Stack, restoration: StackRestoration, message: str, *, is_automatic: bool = False
) -> StackPlan:
    """Return the plan, or raise its refusal. An automatic one is recorded even if it changes no service."""
    draft = draft_rollback(backend, stack.id, restoration, message, is_automatic=is_automatic)
    for service, revision in () if is_automatic else draft.services:
        service_rows.check_rollback_keeps_data(draft.view, service, revision)
    warnings = [*draft.warnings, *restoration.warnings, *_warn_of_services(backend, draft)]
    warnings += (
        f"service {service.spec.name} {wanted}, and the rollback will not change that"
        for service, revision in draft.services
        for wanted in dependencies.list_impossible(draft.view, service, revision.id)
    )
    last = stack.deployments[-1]
    if not (draft.changes or is_automatic):
        _check_writes(backend, draft)
        change = _name_change(draft, last, max(backend.now(), last.at + 1))
        return StackPlan(draft, warnings, change=change if last.state == "rollback" else "")
    specs = {spec.name: spec for spec in stack.spec.services if spec.name not in restoration.removed}
    specs |= {spec.name: spec for spec in draft.specs}
    stack = replace(
        stack, spec=replace(stack.spec, services=tuple(specs.values()), inputs=restoration.inputs)
    )
    entry = _begin_entry(backend, draft, stack, "rollback", message)
    _open_changes(backend.store, draft, history.list_concerned(entry), entry.at)
    draft.view.put(_append(backend, draft, stack, entry))
    _check_writes(backend, draft)
    return StackPlan(draft, warnings, entry.number, _name_change(draft, entry, entry.at))


async def commit(backend: Leader, plan: StackPlan) -> bool:
    """Write the plan. Return False if somebody else changed one of its rows first."""
    groups = plan.draft.view.groups()
    return not groups or (await backend.propose(groups)).accepted[0]


def describe(
    plan: StackPlan, now: int, placements: dict[str, Json], images: Mapping[str, ImageFacts] | None = None
) -> Json:
    """Return an ``answers.StackAppliedView``."""
    draft = plan.draft
    stores = describe_stores(draft.view, draft.name, now, images)
    return {
        "Changes": [{**change, **placements.get(change.get("ID", ""), {})} for change in draft.changes],
        "Warnings": with_code(Cause.NOTE, dict.fromkeys(plan.warnings)),
        "Deployment": plan.number,
        **({} if plan.retried is None else {"Retried": sorted(s.spec.name or "" for s in plan.retried)}),
        **({} if plan.held is None else {"HeldBack": plan.held}),
        **({"Conflicts": msgspec.to_builtins(plan.conflicts)} if plan.conflicts else {}),
        **({"Backups": stores} if stores else {}),
        **standbys.describe(plan.standbys),
        **describe_data(draft.view, draft.name, placements),
        **({"Change": plan.change} if plan.change else {}),
    }


def _list_removed(command: ApplyStack, before: history.States, wanted: set[str]) -> set[str]:
    """Return the stack's services that the deployment removes. ``wanted``: names in lower case."""
    listed = {name.lower() for name in command.remove}
    if both := sorted(listed & wanted):
        raise InvalidSpec(f"service {both[0]} is in the stack's spec, so it cannot be removed", "Remove")
    dropped = [name for name in before if name.lower() not in wanted]
    steps = {name for name in dropped if before[name].spec.labels.get(STEP_LABEL, "").lower() in wanted}
    return steps | {name for name in dropped if command.prune or name.lower() in listed}


def _check_data(
    store: View,
    command: ApplyStack,
    before: history.States,
    kept: list[ServiceSpec],
    held: Sequence[ServiceSpec],
    paths: expected_volumes.ImagePaths,
) -> dict[str, list[Conflict]]:
    """Compare the services with those that stay, and return the warnings about shared data.

    A held service has not left the files.
    """
    spec, held_names = command.spec, {one.name for one in held}
    for one in (*spec.services, *held):
        with name_errors("service", one):
            options(one.labels)
    selection.check_held(store, spec.services, held, {name: one.spec for name, one in before.items()})
    stored = map(kept_volumes.complete_spec, list_services(store, command.name))
    present = {one.name: one for one in stored if one.name not in held_names}
    expected = expected_volumes.complete(store, command.name, spec, paths)
    check_successors(present.values(), expected.services, {name for name in paths if paths[name] is None})
    added = [one for one in spec.services if one.name not in before]
    return check_second_writers([present[one.name] for one in kept if one.name in present], added)


def _check_services(backend: Leader, draft: StackDraft) -> None:
    for service, revision in draft.services:
        before = backend.store.services.get(service.id)
        service_rows.check_data_kept(draft.view, service, revision)
        backend.admission.check(draft.view, DeclaredService(before, service))
        if before is not None:
            _check_route_kept(before, service)


def _check_route_kept(before: Service, after: Service) -> None:
    """Refuse to take a site offline because of a label that was meant to keep its route."""
    if HOSTS_LABEL in before.spec.labels and (label := labels.find_ineffective(after, HOSTS_LABEL)):
        raise UserError(
            f"service {after.spec.name} would lose its route, because the label {label} is misplaced or "
            f"misspelt. Write {HOSTS_LABEL} in deploy.labels, or remove the label"
        )


def _check_writes(backend: Leader, draft: StackDraft) -> None:
    """Raise what a commit would raise, and refuse what the store would reject at every attempt."""
    groups = draft.view.groups()
    check_policies(backend, groups)
    if not all(map(backend.store.accepts, groups)):
        raise FailedPrecondition(
            f"stack {draft.name} cannot be deployed: it would reuse a name, port or subnet, or it needs "
            "an object that does not exist"
        )


def _warn_of_files(store: View, draft: StackDraft, spec: StackSpec) -> Iterator[str]:
    yield from with_code(Cause.NO_EFFECT, stack_warnings.list_unmet(draft.view, spec))
    yield from stack_warnings.list_traefik_hints(store, spec)
    yield from databases.list_renamed_brokers(spec)
    yield from unsaved_data.list_stack_warnings(draft.view, list_services(draft.view, draft.name))
    for service, _ in draft.services:
        if (before := store.services.get(service.id)) is not None:
            yield from stack_warnings.list_interruptions(before, service, draft.specs)
            yield from stack_warnings.list_ended_maintenance(before, service)


def _warn_of_services(backend: Leader, draft: StackDraft) -> Iterator[str]:
    """Yield what single writes would warn of. It needs the whole draft: one may free what another needs."""
    store, usage = backend.store, backend.controllers.usage
    for number, (service, _) in enumerate(draft.services):
        accepted = AcceptedService(usage, service, may_forecast=number < MAX_FORECASTS)
        yield from stack_warnings.name_service(
            service.spec, service_rows.warnings(backend, draft.view, accepted)
        )
    previous = list(filter(None, (store.services.get(one.id) for one, _ in draft.services)))
    yield from standbys.list_ended(store, draft.view, previous)
    yield from backend.admission.list_warnings(draft.view, AcceptedRemoval(store, draft.removed))


def _spare_others(draft: StackDraft, command: ApplyStack, wanted: set[str]) -> list[str]:
    """Keep new versions of contents from held services, and return warnings about the services left out."""
    if command.only:
        return selection.hold_versions(draft.view, draft.name, command.only, draft.list_new_versions())
    return selection.warn_of_followers(draft.view, draft.name, wanted, draft.list_new_versions())


def _warn_of_rollbacks(stack: Stack, draft: StackDraft, command: ApplyStack) -> Iterator[str]:
    """Yield a warning if a rollback that somebody has asked for will not take place."""
    for last in stack.deployments[-1:]:
        unwatched = sorted(last.before.keys() - {change["Name"] for change in draft.changes})
        if draft.changes and command.only and unwatched:
            yield (
                f"this supersedes deployment {last.number}, which is then no longer rolled back if "
                f"{' or '.join(unwatched)} fails"
            )
        is_too_late = command.rollback_on_failure and not (draft.changes or last.state)
        if is_too_late and history.summarize(last) != SUCCEEDED:
            yield (
                f"nothing has changed, so deployment {last.number} continues without an automatic rollback. "
                f"If it fails, run swarmctl stack rollback {draft.name}"
            )


def _remember(
    store: View, draft: StackDraft, command: ApplyStack, held: Iterable[str | None], before: history.States
) -> Stack:
    """Return the stack with the spec that it remembers. The docker command may have made it without one."""
    bare = replace(
        command.spec,
        services=tuple(draft.specs),
        origins=None,
        standbys=None,
        secrets=tuple(replace(one, data=None) for one in command.spec.secrets),
        configs=tuple(replace(one, data=None) for one in command.spec.configs),
    )
    stack = store.stacks.get(draft.name) or Stack(id=draft.name, spec=bare)
    if command.only:
        names, gone = set(held), {one["Name"] for one in draft.changes if one["Action"] == "remove"}
        present = (one.spec for name, one in before.items() if name in names)
        bare = selection.merge_specs(stack.spec, bare, present, gone)
    return replace(stack, spec=bare)


def _begin_entry(
    backend: Leader,
    draft: StackDraft,
    stack: Stack,
    state: str,
    message: str = "",
    only: tuple[str, ...] = (),
) -> Deployment:
    """Return the draft's entry of the history, still without its services."""
    store, earlier = backend.store, stack.deployments
    before: dict[str, DeployedService | None] = {}
    if state == "running":
        serving = history.prefer_serving(store, stack, history.capture(store, stack.id))
        marked = history.mark_held(store, serving)
        before = {c["Name"]: marked.get(c["Name"]) for c in draft.changes if c["Kind"] == "service"}
        unproven = earlier[-1].before if earlier else {}  # what that one changed is not yet proven either
        before |= {name: one for name, one in unproven.items() if not only or name in before}
    deployment = Deployment(
        number=earlier[-1].number + 1 if earlier else 1,
        at=backend.now(),
        changes=tuple(texts.format_change(c["Kind"], c["Name"], c["Action"]) for c in draft.changes),
        only=only,
        contents=tuple(draft.list_new_versions()),
        state=state,
        message=message,
        before=before,
        inputs=stack.spec.inputs,
    )
    return replace(deployment, released=tuple(history.list_released(store, stack, deployment)))


def _open_changes(store: View, draft: StackDraft, awaited: Container[str], now: int) -> None:
    """Open the records of the services' changes, all at one time.

    An awaited service that has not succeeded gets one even if it is unchanged, so its deadlines begin again.
    """
    for service in list_services(draft.view, draft.name):
        stored = store.services.get(service.id)
        if service == stored and service.spec.name not in awaited:
            continue
        opened = open_change(stored, service, now)
        is_unsolved = stored and opened.change == stored.change and get_change(stored).state != SUCCEEDED
        if is_unsolved and service.spec.name in awaited and not service.stopped_at:
            opened = open_change(stored, service, now, ChangeKind.RETRY)
        draft.view.put(opened)
    draft.services[:] = [(draft.view.services.get(s.id) or s, revision) for s, revision in draft.services]


def _append(backend: Leader, draft: StackDraft, stack: Stack, entry: Deployment) -> Stack:
    """Return the stack with the draft as its latest deployment."""
    entry = replace(entry, services=history.capture(draft.view, stack.id, stack.spec))
    changed = (service for service, _ in draft.services)
    return recording.append(backend.store, stack, history.add_origin(entry, get_author(backend), changed))


def _name_change(draft: StackDraft, last: Deployment, asked_at: int, only: Collection[str] = ()) -> str:
    """Have the client wait for the latest deployment, which a request without changes repeats."""
    change = f"{last.number}-{asked_at}"
    if only and not (draft.services or last.before.keys() & only):
        # The latest deployment may be about other services.
        own = (one for one in list_services(draft.view, draft.name) if one.spec.name in only)
        change += "".join(f",{s.spec.name}:{outcome.get_revision_number(draft.view, s)}" for s in own)
    return change


def _start_stopped(draft: StackDraft, wanted: Container[str], now: int) -> None:
    """Start the stopped services, and add that to the draft's changes. ``wanted``: names in lower case."""
    noted = {change["Name"]: change for change in draft.changes if change["Kind"] == "service"}
    for service in list_services(draft.view, draft.name):
        name = service.spec.name or ""
        if service.stopped_at and name.lower() in wanted:
            draft.view.put(stopping.resume(service, now))
            if name not in noted:
                noted[name] = {"Action": "update", "Kind": "service", "Name": name, "ID": service.id}
                noted[name] |= {"NewRevision": False, "Changes": []}
                draft.changes.append(noted[name])
            noted[name]["Changes"].append({"Path": "State", "Before": "stopped", "After": "running"})


def _retry_unchanged(backend: Leader, draft: StackDraft, wanted: Container[str], now: int) -> list[Service]:
    changed = {service.id for service, _ in draft.services}
    retried = []
    for service in list_services(draft.view, draft.name):
        is_unchanged = (service.spec.name or "").lower() in wanted and service.id not in changed
        if is_unchanged and (marked := recovery_writes.mark(backend, service, now)):
            draft.view.put(marked)
            retried.append(marked)
    return retried
