"""Decides what a rollback of a stack restores. Pure; ``stacks.api.stack_rollback`` checks and writes it.

The first rule that applies to a service decides:

1. An automatic rollback leaves what the undone deployments did not change, and what was updated since.
2. A service that later deployments added is removed, except a job that is still in its first attempt.
3. A job without a schedule stays as it is, or stays removed, because any change would run it. So does a
   service that has completed, or that another one waits for to complete.
4. Any other service gets its earlier spec, and is created again if it was removed. It keeps what
   ``rollback_protections`` decides, for which a removed service counts with its last deployed spec.
5. A service that is not restored changes only if it would get another one's restricted address.

Its secrets and configs return to the versions that it used, unless they were rotated outside a deployment.
Those of its routes do not: a route has no version of its own, and an old one would readmit removed users.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from msgspec import to_builtins
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import dependencies, upgrades
from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.control.references import Reference, references, versions
from swarm_agent.core.control.replica_count import keep_live_count
from swarm_agent.core.control.revisions import canonical
from swarm_agent.core.control.rollback_protections import keep_protections
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.objects.data_mounts import list_of_service
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.finishing import can_finish
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL, list_secrets
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.diff import service_diff
from swarm_agent.core.objects.spec.specs import ProjectInputs, ServiceSpec
from swarm_agent.core.objects.stored.deployment_records import DeployedService, Deployment
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.core.store import View
from swarm_agent.https.control.route_secrets import find_secret
from swarm_agent.stacks.deployments import history
from swarm_agent.stacks.deployments.service_state import has_rolled_itself_back
from swarm_agent.stacks.deployments.texts import has_change, list_changed


class RestoredService(NamedTuple):
    """``versions``: of its secrets and configs, by their ids."""

    spec: ServiceSpec
    versions: dict[str, int]
    registry_auth: str
    held: bool


class StackRestoration(NamedTuple):
    restored: list[RestoredService]
    removed: set[str]  # names
    warnings: list[str]
    inputs: ProjectInputs | None = None  # with which the restored services were deployed, if known


def plan_return(view: View, stack: Stack, target: Deployment) -> StackRestoration:
    """Restore the services as ``target`` left them."""
    later = history.list_later(stack, target)
    present = history.capture(view, stack.id)
    wanted: dict[str, DeployedService | None] = dict(target.services)
    warnings = [f"deployment {target.number} had failed"] if history.has_failed(target) else []
    for name in sorted(present.keys() - wanted.keys()):
        if any(has_change(one, name, "create") for one in later):
            wanted[name] = None
        else:
            warnings.append(f"service {name} is not removed, because it was not created by a deployment")
    plan = _plan(view, stack, wanted)
    for restored in plan.restored:
        name = restored.spec.name or ""
        now, deployed = present.get(name), stack.deployments[-1].services.get(name)
        if (
            now
            and deployed
            and specs_differ(now.spec, deployed.spec)
            and specs_differ(now.spec, restored.spec)
        ):
            warnings.append(
                f"service {name} was changed after its last deployment, and the rollback undoes that change"
            )
    warnings += _describe_route_secrets(view, stack, plan, later)
    return plan._replace(warnings=warnings + plan.warnings, inputs=target.inputs)


def plan_undo(view: View, stack: Stack) -> StackRestoration:
    """Restore the services that the running deployment changed, as they were before it.

    With ``returns_to``, all that was changed after that deployment is restored as it was there. A partial
    deployment restores only its own services in that way.
    """
    deployment = stack.deployments[-1]
    present = {service.spec.name: service for service in list_services(view, stack.id)}
    states, undone, warnings = dict(deployment.before), [deployment], []
    if good := next((one for one in stack.deployments if one.number == deployment.returns_to), None):
        undone = history.list_later(stack, good)
        states |= {
            name: good.services.get(name)
            for one in undone
            for name in list_changed(one)
            if name in good.services or has_change(one, name, "create")
            if not deployment.only or name in deployment.before
        }
        warnings.append(f"it returns to deployment {good.number}, the last one that worked")
    wanted = {}
    for name, state in states.items():
        if was_changed_since(deployment, name, present.get(name)):
            warnings.append(
                f"service {name} is not rolled back, because someone changed it during the deployment"
            )
            continue
        wanted[name] = state
    plan = _plan(view, stack, wanted)
    warnings += _describe_route_secrets(view, stack, plan, undone)
    target = good or next(reversed(stack.deployments[:-1]), None)
    return plan._replace(warnings=warnings + plan.warnings, inputs=target.inputs if target else None)


def describe_risk(view: View, stack: Stack, plan: StackRestoration) -> str:
    """Return why the swarm must not carry out a plan by itself; "" if it may."""
    risks = (
        upgrades.describe_rollback_risk(view, service, one.spec)
        for one in plan.restored
        for service in _list_last_users(view, stack, plan, one.spec)
    )
    return next(filter(None, risks), "")


def _list_last_users(view: View, stack: Stack, plan: StackRestoration, spec: ServiceSpec) -> list[Service]:
    """Return the services that last had the data of a restored one.

    For one that is created again, these are its last release, and whatever has replaced it on its volumes.
    """
    present = {service.spec.name: service for service in list_services(view, stack.id)}
    if spec.name in present:
        return [present[spec.name]]
    releases = [state for one in stack.deployments if (state := one.services.get(spec.name or ""))]
    sources = {mount.source for mount in list_of_service(Service(id="", spec=spec))}
    return [Service(id="", spec=state.spec) for state in releases[-1:]] + [
        service
        for service in map(present.__getitem__, sorted(plan.removed))
        if service.predecessors or any(mount.source in sources for mount in list_of_service(service))
    ]


def _describe_route_secrets(
    view: View, stack: Stack, plan: StackRestoration, undone: Iterable[Deployment]
) -> list[str]:
    """Return a warning for each password file or certificate that an undone deployment has changed."""
    changed = {ref.owner for one in undone for ref in one.contents}
    services = {one.spec.name: one for one in list_services(view, stack.id)}
    services |= {one.spec.name: Service(id="", spec=one.spec) for one in plan.restored}
    secrets = (
        find_secret(view, service, name)
        for service in services.values()
        if service.spec.name not in plan.removed
        for name in list_secrets(service.spec.labels, "auth", "certificate").values()
    )
    kept = {one.spec.name or "": one.number for one in secrets if one and one.id in changed}
    return [
        (
            f"routes keep using version {number} of secret {name}. To roll that back too, deploy the "
            "secret's earlier content"
        )
        for name, number in sorted(kept.items())
    ]


def was_changed_since(deployment: Deployment, name: str, service: Service | None) -> bool:
    """Return whether a client has since created or removed the service, or changed its containers."""
    state = deployment.services.get(name)
    if service is None or state is None:
        return (service is None) != (state is None)
    now, deployed = (
        defaults.container(service.spec.task_template),
        defaults.container(state.spec.task_template),
    )
    return canonical(to_builtins(now)) != canonical(to_builtins(deployed)) and not has_rolled_itself_back(
        service
    )


def specs_differ(one: ServiceSpec, other: ServiceSpec) -> bool:
    """Ignore forced updates and the number of replicas that autoscaling has set."""
    forced = replace(one.task_template, force_update=other.task_template.force_update)
    return bool(service_diff(replace(one, task_template=forced), keep_live_count(other, one)))


def _plan(view: View, stack: Stack, wanted: Mapping[str, DeployedService | None]) -> StackRestoration:
    present = {service.spec.name: service for service in list_services(view, stack.id)}
    once = history.list_one_time({name: one for name, one in wanted.items() if one is not None})
    plan = StackRestoration([], set(), [])
    for name, state in sorted(wanted.items()):
        service = present.get(name)
        if state is None:
            if (
                service is not None
                and dependencies.runs_once(view, service)
                and _is_in_first_attempt(view, service)
            ):
                plan.warnings.append(f"job {name} is not changed, because it is still running")
            elif service is not None:
                plan.removed.add(name)
        elif service is None and name in once:
            plan.warnings.append(f"job {name} is not created again, because that would run it")
        elif service is not None and (name in once or _acts_as_job(view, service)):
            if specs_differ(history.with_network_names(view, service.spec), state.spec):
                plan.warnings.append(f"job {name} is not rolled back, and its effects are not undone")
        else:
            numbers = _choose_versions(view, stack, state, plan.warnings)
            auth = state.registry_auth if service is None else ""
            plan.restored.append(RestoredService(state.spec, numbers, auth, state.held))
    return _keep_protections(view, stack, plan)


def _keep_protections(view: View, stack: Stack, plan: StackRestoration) -> StackRestoration:
    present = history.capture(view, stack.id)
    before = {name: one.spec for name, one in present.items()}
    last = {name: state.spec for one in stack.deployments for name, state in one.services.items()} | before
    planned = {one.spec.name or "": one for one in plan.restored}
    after = {name: spec for name, spec in before.items() if name not in plan.removed}
    after |= {name: one.spec for name, one in planned.items()}
    restored = []
    for name, spec in sorted(after.items()):
        others = (_list_reachable(specs, name) for specs in (before, after))
        kept, warnings = keep_protections(spec, last.get(name, spec), *others)
        plan.warnings.extend(warnings)
        if name in planned:
            restored.append(planned[name]._replace(spec=kept))
        elif kept != spec:
            used = {ref.owner: ref.number for ref in present[name].contents}
            restored.append(RestoredService(kept, used, "", present[name].held))
    return plan._replace(restored=restored)


def _list_reachable(specs: Mapping[str, ServiceSpec], besides: str) -> list[ServiceSpec]:
    return [
        spec
        for name, spec in specs.items()
        if name != besides and (HOSTS_LABEL in spec.labels or spec.endpoint_spec)
    ]


def _acts_as_job(view: View, service: Service) -> bool:
    """Whether a service that is not declared as a job is awaited, or has behaved like one."""
    if service.job is not None:
        return False
    if dependencies.is_awaited(view, service):
        return True
    template = service.spec.task_template
    ends = can_finish(service.spec.labels, template) or defaults.restart(template).condition != "any"
    return ends and dependencies.completed(view, service) and not has_replaced_worker(view, service)


def has_replaced_worker(view: View, service: Service) -> bool:
    """Whether an earlier release ran until it was stopped. The exit of this one may then be its fault.

    ``restart: "no"`` declares a one-time task. Without a stored result, the remaining tasks decide.
    """
    if defaults.restart(service.spec.task_template).condition == "none":
        return False
    deployed = history.find_deployed(view, service)
    if deployed is not None and deployed.result is not None and deployed.result.replaces_worker:
        return True
    tasks = view.tasks.by("service", service.id)
    earlier = (task for task in tasks if task.revision_id != service.revision_id and task.status.started_at)
    last = max(earlier, key=lambda task: task.created_at, default=None)
    if last is None or last.status.state != TaskState.SHUTDOWN:
        return False
    return ended_at(last) - last.status.started_at >= history.MIN_STEADY


def _is_in_first_attempt(view: View, service: Service) -> bool:
    tasks = view.tasks.by("service", service.id)
    return any(at_work(t) and t.status.state == TaskState.RUNNING and not t.failures for t in tasks)


def _choose_versions(view: View, stack: Stack, state: DeployedService, warnings: list[str]) -> dict[str, int]:
    used = {ref.owner: ref.number for ref in state.contents}
    known = {ref.owner: ref.number for ref in state.tracked}
    deployed = {(ref.owner, ref.number) for one in stack.deployments for ref in one.contents}
    chosen = {}
    for ref in references(defaults.container(state.spec.task_template)):
        if _was_removed(view, ref):
            warnings.append(f"{ref.kind} {ref.name} was removed and created again, so its data may differ")
            continue
        chosen[ref.owner] = used[ref.owner]
        if ref.owner in known:
            newer = (one.number for one in versions(view, ref.owner) if one.number > known[ref.owner])
            if rotated := max((n for n in newer if (ref.owner, n) not in deployed), default=0):
                warnings.append(f"{ref.kind} {ref.name} was rotated since, so version {rotated} is used")
                chosen[ref.owner] = rotated
    return chosen


def _was_removed(view: View, ref: Reference) -> bool:
    return (view.secrets if ref.kind == "secret" else view.configs).get(ref.owner) is None
