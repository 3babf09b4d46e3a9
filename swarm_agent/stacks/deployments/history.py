"""Records the deployments of a stack, with what is needed to return to the latest ones. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Container, Iterable

import msgspec
from msgspec.structs import replace

from swarm_agent.core.control.names import meant
from swarm_agent.core.control.orchestrator import dependencies
from swarm_agent.core.control.revisions import canonical, revision_of, same_but_placement
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.control.slot_states import StateReason
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec, StackSpec
from swarm_agent.core.objects.spec.stack_errors import name_errors
from swarm_agent.core.objects.stored.deployment_records import (
    FAILED,
    PENDING,
    SUCCEEDED,
    UNPROVEN,
    DeployedService,
    Deployment,
    DeploymentAuthor,
)
from swarm_agent.core.objects.stored.records import Config, Secret, Service, Stack
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments import manual_maintenance
from swarm_agent.stacks.deployments.service_state import classify_update
from swarm_agent.stacks.deployments.texts import has_change, list_changed, list_service_changes

KEPT_DEPLOYMENTS = 20
RESTORABLE = 6  # the current deployment and five earlier ones, besides the last good one
MAX_STACK_BYTES = 1 << 20  # each deployment rewrites the whole record
ALWAYS_RESTORABLE = 2  # whatever their size
MAX_IMAGES = 10  # recorded for one deployment
MIN_STEADY = 5 * defaults.SECOND  # a shorter run is no evidence that a release works

_UNPROVEN = (StateReason.UPDATING, StateReason.PAUSED, StateReason.UPDATE_FAILED)

States = dict[str, DeployedService]


def find_deployed(view: View, service: Service) -> DeployedService | None:
    """Return the service as the latest deployment of its stack has left it."""
    stack = view.stacks.get(service.spec.labels.get(STACK_LABEL, ""))
    return (
        stack.deployments[-1].services.get(service.spec.name or "") if stack and stack.deployments else None
    )


def capture(view: View, stack: str, deployed: StackSpec | None = None) -> States:
    """Return the present state of a stack's services, by name. ``deployed``: its spec, if that is new."""
    if deployed is None and (stored := view.stacks.get(stack)):
        deployed = stored.spec
    return {one.spec.name or "": _capture(view, one, deployed) for one in list_services(view, stack)}


def _capture(view: View, service: Service, deployed: StackSpec | None) -> DeployedService:
    revision = view.revisions.get(service.revision_id)
    return DeployedService(
        spec=with_network_names(view, manual_maintenance.remove(service.spec, deployed)),
        revision_id=service.revision_id,
        contents=revision.contents if revision is not None else (),
        tracked=service.tracked,
        registry_auth=service.registry_auth,
        awaited=dependencies.is_awaited(view, service),
        change=get_change(service).number,
    )


def list_awaited(stack: str, specs: Iterable[ServiceSpec]) -> set[str]:
    """Return the names, in lower case, that these specs wait for to complete. Raises InvalidSpec."""
    found: set[str] = set()
    for spec in specs:
        with name_errors("service", spec):
            awaited = (one.service for one in options(spec.labels).depends_on if one.condition == "completed")
        found |= {own for name in awaited for own in (name.lower(), f"{stack}_{name}".lower())}
    return found


def list_concerned(deployment: Deployment) -> list[str]:
    """Return the services that a deployment's client awaits, and those that it has removed."""
    return [*list_changed(deployment), *(deployment.released or ())]


def list_released(view: View, stack: Stack, new: Deployment) -> list[str]:
    """Return the unchanged services that a deployment's client awaits. ``view``: the store without it.

    These had never run, because they waited for one that it changes. If it only removes services or changes
    none, they are those of the release before it, because a removal may repair that.
    """
    changed = set(list_changed(new))
    present = {
        one.spec.name or "": one for one in list_services(view, stack.id) if one.spec.name not in changed
    }
    waiting = {
        name: {other for one in wanted for other in meant(service, one.service)}
        for name, service in sorted(present.items())
        if (wanted := options(service.spec.labels).depends_on)
        and not any(0 < t.status.started_at < new.at for t in view.tasks.by("service", service.id))
        and service.created_at < new.at
    }
    released: list[str] = []
    while found := [name for name, needs in waiting.items() if name not in changed and needs & changed]:
        changed.update(found)
        released += found
    last = next(
        (one for one in reversed(stack.deployments) if one.number < new.number and _list_kept(one)), None
    )
    if last is not None and new.state != "rollback" and not _list_kept(new):
        repeated = (name for name in _list_kept(last) if name in present and name not in changed)
        released += (name for name in repeated if has_deployed_run(last, present[name]))
    return released


def _list_kept(deployment: Deployment) -> list[str]:
    return [name for name in list_changed(deployment) if not has_change(deployment, name, "remove")]


def has_deployed_run(deployment: Deployment, service: Service) -> bool:
    """Return False for a job that has run again since the deployment."""
    return service.job is None or service.job.last_execution <= deployment.at + MIN_STEADY


def list_one_time(states: States) -> set[str]:
    """Return the names of the services that ran once in these states."""
    return {
        name
        for name, one in states.items()
        if dependencies.is_declared_once(one.spec) or (not defaults.is_job(one.spec) and one.awaited)
    }


def with_network_names(view: View, spec: ServiceSpec) -> ServiceSpec:
    template = spec.task_template
    networks = tuple(
        replace(attached, target=network.spec.name)
        if (network := view.networks.get(attached.target or "")) is not None
        else attached
        for attached in template.networks or ()
    )
    return replace(spec, task_template=replace(template, networks=networks or template.networks))


def prefer_serving(view: View, stack: Stack, states: States) -> States:
    """Replace each state whose update has no ready task, and runs or has failed, by the one that serves.

    A rollback to the unproven one could stop those tasks.
    """
    found = dict(states)
    for service in list_services(view, stack.id):
        name = service.spec.name or ""
        if name not in states or classify_update(service) not in _UNPROVEN:
            continue
        serving = {task.revision_id for task in view.tasks.by("service", service.id) if task.ready}
        kept = (one.services.get(name) for one in reversed(stack.deployments))
        if service.revision_id not in serving:
            proven = (one for one in kept if one and serving & list_revisions(view, service, one))
            found[name] = next(proven, states[name])
    return found


def list_revisions(view: View, service: Service, state: DeployedService) -> set[str]:
    """Return the id of a state's revision, and of those that rotations of its secrets have made of it."""
    found, template = {state.revision_id}, canonical(msgspec.to_builtins(state.spec.task_template))
    tracked = {ref.owner for ref in state.tracked}
    for revision in view.revisions.by("service", service.id):
        if revision.contents == state.contents or len(revision.contents) != len(state.contents):
            continue
        is_rotated = all(
            new == old or (new.owner == old.owner and old.owner in tracked and new.number > old.number)
            for new, old in zip(revision.contents, state.contents, strict=True)
        )
        spec = replace(state.spec, task_template=revision.template)
        if (
            is_rotated
            and canonical(msgspec.to_builtins(with_network_names(view, spec).task_template)) == template
            # Ports and some labels are part of a revision too.
            and same_but_placement(
                revision, revision_of(service.id, spec, revision.networks, revision.contents)
            )
        ):
            found.add(revision.id)
    return found


def runs_release(view: View, service: Service, state: DeployedService) -> bool:
    """Return whether a service still has a state's revision, apart from rotations."""
    revision_id = service.revision_id
    return revision_id == state.revision_id or revision_id in list_revisions(view, service, state)


def mark_held(view: View, states: States) -> States:
    """Mark the services whose revision has never passed its condition ``completed``."""
    return {name: replace(state, held=_is_held(view, name, state)) for name, state in states.items()}


def _is_held(view: View, name: str, state: DeployedService) -> bool:
    service = next(iter(view.services.by("name", name.lower())), None)
    return service is not None and all(
        dependencies.is_held(view, replace(service, spec=state.spec), revision_id)
        for revision_id in list_revisions(view, service, state)
    )


def add_origin(deployment: Deployment, author: DeploymentAuthor, changed: Iterable[Service]) -> Deployment:
    """Record who made a deployment, and the images of the services that it changed."""
    images = sorted({defaults.container(one.spec.task_template).image or "" for one in changed} - {""})
    kept = tuple(images[:MAX_IMAGES])
    return replace(deployment, author=author, images=kept, omitted_images=len(images) - len(kept))


def compute_fingerprint(view: View, stack: Stack) -> str:
    """Return a digest that changes with each deployment, and with each change to a service, secret or config.

    The progress of tasks and autoscaling do not count. It is made from ids and versions, never from values.
    """
    rows: list[Secret | Config] = [*view.secrets.all(), *view.configs.all()]
    contents = (row for row in rows if (row.spec.labels or {}).get(STACK_LABEL) == stack.id)
    state = (
        stack.created_at,
        [one.number for one in stack.deployments],
        sorted((one.id, one.spec_version) for one in list_services(view, stack.id)),
        sorted((one.id, one.number) for one in contents),
    )
    return hashlib.sha256(msgspec.msgpack.encode(state)).hexdigest()[:32]


def append(view: View, stack: Stack, deployment: Deployment) -> Stack:
    """Add a deployment to the history. ``view``: the store without it."""
    earlier = list(stack.deployments)
    if earlier:
        last = earlier[-1]
        last = replace(last, services=mark_held(view, last.services))
        earlier[-1] = end(last, "superseded", deployment.at) if last.state == "running" else last
    return replace(stack, deployments=(*earlier, deployment))


def has_failed(deployment: Deployment) -> bool:
    return deployment.state in ("failed", "rolled back") or bool(deployment.failure)


def summarize(deployment: Deployment) -> str:
    """Return the overall result: succeeded, unproven, failed, rolled back or pending; "" if unknown.

    It is also unproven if it has kept an earlier release that does not work. A release that waits for a
    person has failed it, as its client reports, unless the deployment rolls back on failure.
    """
    if has_failed(deployment):
        return deployment.state if deployment.state == "rolled back" else FAILED
    results = {name: one.result for name, one in deployment.services.items() if one.result is not None}
    doubtful = {name: one for name, one in results.items() if one.state != SUCCEEDED}
    own = (doubtful[name] for name in list_changed(deployment) if name in doubtful)
    if deployment.state in ("", "rollback") and any(one.cause for one in own):
        return FAILED
    if deployment.state == "running" or any(r.state == PENDING and not r.message for r in doubtful.values()):
        return PENDING
    if not results:
        return deployment.summary
    return UNPROVEN if doubtful else SUCCEEDED


def list_later(stack: Stack, target: Deployment) -> list[Deployment]:
    """Return the deployments after ``target``. The first stands for those that have left the history."""
    forgotten = Deployment(number=0, at=0, changes=target.forgotten)
    return [forgotten, *(one for one in stack.deployments if one.number > target.number)]


def end(deployment: Deployment, state: str, now: int, message: str = "") -> Deployment:
    return replace(deployment, state=state, message=message, ended_at=now, before={})


def end_latest(stack: Stack, state: str, now: int, message: str = "", blamed: str = "") -> Stack:
    """``blamed``: the service that has failed."""
    *earlier, last = stack.deployments
    if blamed:
        last = replace(last, blamed=blamed, failure="")
    return replace(stack, deployments=(*earlier, end(last, state, now, message)))


def trim(view: View, stack: Stack, protected: Container[int]) -> Stack:
    """Drop the oldest deployments, and the services of others, except for ``protected`` numbers."""
    old, recent = stack.deployments[:-KEPT_DEPLOYMENTS], stack.deployments[-KEPT_DEPLOYMENTS:]
    rescued = [one for one in old if one.number in protected]
    deployments = [*(_absorb(view, one, old) for one in rescued), *recent]
    size = len(msgspec.msgpack.encode(replace(stack, deployments=tuple(deployments))))
    for index, deployment in enumerate(deployments[: max(0, len(deployments) - ALWAYS_RESTORABLE)]):
        surplus = index < len(deployments) - RESTORABLE or size > MAX_STACK_BYTES
        if deployment.number in protected:
            continue
        if surplus and deployment.services and deployment.state != "running":
            size -= len(msgspec.msgpack.encode(deployment.services))
            deployments[index] = replace(deployment, services={}, inputs=None, summary=summarize(deployment))
    return replace(stack, deployments=tuple(deployments))


def _absorb(view: View, kept: Deployment, dropped: Iterable[Deployment]) -> Deployment:
    """Note what a rollback to ``kept`` must know about the later deployments among ``dropped``."""
    later = [one for one in dropped if one.number > kept.number]
    changes = (change for one in later for change in (*list_service_changes(one), *one.forgotten))
    refs = (ref for one in (kept, *later) for ref in one.contents)
    return replace(
        kept,
        forgotten=tuple(dict.fromkeys((*kept.forgotten, *changes))),
        contents=tuple(dict.fromkeys(ref for ref in refs if view.contents.get(f"{ref.owner}.{ref.number}"))),
    )
