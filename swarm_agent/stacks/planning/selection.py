"""Narrows a deployment to the services that ``--only`` names, and holds the others back. Pure.

1. The named services are deployed with the jobs that they wait for to complete, directly or through a job.
2. So are the networks, secrets and configs that these use. Volumes are parts of their services.
3. Any other service of the stack keeps its spec, and its versions of the stack's secrets and configs.
4. A deployment is refused if it needs a change of a service that it holds back.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from typing import Any

from msgspec.structs import replace

from swarm_agent.core.control.names import meant, named_service
from swarm_agent.core.control.references import dealt_with, references
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.labels.http_routes import list_pages
from swarm_agent.core.objects.labels.options import PREFIX, options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.core.objects.spec.stack_errors import name_errors
from swarm_agent.core.objects.stored.deployment_records import ContentRef
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import PendingView, View
from swarm_agent.stacks.planning.second_writers import list_shared_data

_MAX_NAMES = 20


def select_services(stack: str, spec: StackSpec, names: Iterable[str]) -> tuple[str, ...]:
    """Return the full names of the services to deploy. ``names`` may be short ones. Raises InvalidSpec."""
    services = {(one.name or "").lower(): one for one in spec.services}

    def find(name: str) -> ServiceSpec | None:
        return services.get(f"{stack}_{name}".lower()) or services.get(name.lower())

    selected: dict[str, ServiceSpec] = {}
    for name in names:
        if (found := find(name)) is None:
            known = sorted((one.name or "").removeprefix(f"{stack}_") for one in spec.services)
            raise InvalidSpec(
                f"the files have no service {name!r}, or its profile is not active. Their services are "
                f"{join_names(known, _MAX_NAMES)}"
            )
        selected[found.name or ""] = found
    for one in (pending := list(selected.values())):
        with name_errors("service", one):
            awaited = [each for each in options(one.labels).depends_on if each.condition == "completed"]
        for job in filter(None, (find(each.service) for each in awaited)):
            if job.name not in selected:
                selected[job.name or ""] = job
                pending.append(job)
    return tuple(sorted(selected))


def narrow(stack: str, spec: StackSpec, selected: Collection[str]) -> StackSpec:
    """Return the part of a stack that the selected services need."""
    services = tuple(one for one in spec.services if one.name in selected)
    networks = {each.target for one in services for each in one.task_template.networks or ()}
    containers = (defaults.container(one.task_template) for one in services)
    used = {(ref.kind, ref.name) for container in containers for ref in references(container)}
    for name in (name for one in services for name in _list_labelled_secrets(one)):
        used |= {("secret", name), ("secret", f"{stack}_{name}")}
    for name in (name for one in services for name in list_pages(one.labels).values()):
        used |= {("config", name), ("config", f"{stack}_{name}")}
    return replace(
        spec,
        services=services,
        networks=tuple(one for one in spec.networks if one.name in networks),
        secrets=tuple(one for one in spec.secrets if ("secret", one.name) in used),
        configs=tuple(one for one in spec.configs if ("config", one.name) in used),
    )


def _list_labelled_secrets(spec: ServiceSpec) -> Iterator[str]:
    """Yield the secrets of routes and backups, which no container mounts."""
    for label, value in spec.labels.items():
        if label.startswith(PREFIX) and (label.endswith("secret") or value.startswith("secret:")):
            yield value.removeprefix("secret:")


def check_held(
    view: View,
    selected: Sequence[ServiceSpec],
    held: Sequence[ServiceSpec],
    before: Mapping[str, ServiceSpec],
) -> None:
    """Apply rule 4. ``held``: as the files have them; ``before``: the stack's present services."""
    names = {one.name for one in held}
    for spec in selected:
        service, old = Service(id="", spec=spec), before.get(spec.name or "")
        for wanted in options(spec.labels).depends_on:
            missing = names.intersection(meant(service, wanted.service)) - before.keys()
            if missing and named_service(view, service, wanted.service) is None:
                raise _refuse(spec, f"depends on {min(map(str, missing))}, which has not been deployed yet")
        for other in (one for one in held if one.name in before):
            running = before[other.name or ""]
            intended = {*list_shared_data(spec, other), *(list_shared_data(old, running) if old else ())}
            if shared := sorted(set(list_shared_data(spec, running)) - intended):
                raise _refuse(spec, f"would write to {', '.join(shared)}, which {other.name} still uses")


def _refuse(spec: ServiceSpec, cause: str) -> FailedPrecondition:
    return FailedPrecondition(f"service {spec.name} {cause}: deploy both together")


def hold_versions(
    view: PendingView, stack: str, selected: Collection[str], new: Iterable[ContentRef]
) -> list[str]:
    """Mark the ``new`` versions as handled by the other services, which would otherwise follow them.

    Return a warning for each service that now differs from the deployed ones in such a version.
    """
    warnings = []
    for service, skipped, names in _list_followers(view, stack, selected, new):
        tracked = {ref.owner: ref for ref in service.tracked} | skipped
        view.put(replace(service, tracked=tuple(tracked.values())))
        warnings.append(
            f"service {service.spec.name} is held back, so it keeps its earlier version of {names}"
        )
    return warnings


def warn_of_followers(
    view: View, stack: str, declared: Collection[str], new: Iterable[ContentRef]
) -> list[str]:
    """Return a warning for each service that has left the files, but is restarted by the ``new`` versions."""
    return [
        f"service {service.spec.name} is not in the files, but it also gets the new version of {names}"
        for service, _, names in _list_followers(view, stack, declared, new)
    ]


def _list_followers(
    view: View, stack: str, selected: Collection[str], new: Iterable[ContentRef]
) -> Iterator[tuple[Service, dict[str, ContentRef], str]]:
    """Yield each other service that tracks a renewed secret or config, with the versions and their names."""
    renewed, deployed = {ref.owner: ref for ref in new}, {name.lower() for name in selected}
    for service in sorted(list_services(view, stack), key=lambda one: one.spec.name or ""):
        versions = {ref.owner: ref for ref in dealt_with(view, service.spec) if ref.owner in renewed}
        if versions and (service.spec.name or "").lower() not in deployed:
            used = references(defaults.container(service.spec.task_template))
            names = dict.fromkeys(f"{ref.kind} {ref.name}" for ref in used if ref.owner in versions)
            yield service, versions, join_names(names)


def merge_specs(
    stored: StackSpec, deployed: StackSpec, held: Iterable[ServiceSpec], gone: Collection[str]
) -> StackSpec:
    """Return the spec that a stack remembers after a part of it was deployed.

    ``held``: the present specs of the other services in the files, for those that it does not remember.
    """

    def merge(*parts: Iterable[Any]) -> tuple[Any, ...]:
        return tuple({one.name: one for part in parts for one in part}.values())

    services = merge(held, stored.services, deployed.services)
    return replace(
        deployed,
        services=tuple(one for one in services if one.name not in gone),
        networks=merge(stored.networks, deployed.networks),
        secrets=merge(stored.secrets, deployed.secrets),
        configs=merge(stored.configs, deployed.configs),
    )
