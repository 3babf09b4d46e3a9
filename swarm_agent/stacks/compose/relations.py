"""What the services of a project expect of each other under ``docker compose``.

1. A service that another awaits to complete is not restarted, unless it has a restart condition.
2. ``container_name`` and the aliases in ``links`` resolve to their service, unless another has that name.
3. So does a ``hostname`` that only one service has. A task's own address changes with every update, and
   clients such as nginx look a name up only once.
4. A health check can reach its own task by the service's name.
5. An empty ``entrypoint`` beside a ``command`` removes the image's entrypoint.

Rules 2 to 5 do not change a deployed service, because new tasks would lose its anonymous volumes.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Mapping

from msgspec.structs import replace

from swarm_agent.core.objects.labels.options import NAMES
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import RestartPolicy, ServiceSpec
from swarm_agent.core.objects.wording import join_names
from swarm_agent.stacks.compose.fields import ComposeFields

# The host in "http://web/", "-h db", "--host=db" and "kafka:9092".
_CHECKED_HOST = re.compile(
    r"(?:://|\s-h ?|\s--host[= ]|\s(?=[\w.-]{1,63}:\d))([\w.-]+)(?![\w.-]|[^\s/]{0,200}@)"
)
_HOSTNAME = re.compile(r"[a-zA-Z0-9][\w.-]{0,62}", re.ASCII)


def apply_relations(
    services: Mapping[str, ComposeFields], specs: Mapping[str, ServiceSpec]
) -> dict[str, ServiceSpec]:
    """Return the specs with the rules above applied. All mappings have the services' keys."""
    related = dict(specs)
    owners = {name.lower(): key for key, spec in specs.items() for name in _list_names(spec)}

    def add_name(user: str, field: str, target: str, name: str) -> None:
        owner = owners.setdefault(name.lower(), target)
        deployed = services[user].reading.sources.deployed.get(specs[target].name or "")
        if owner != target:
            services[user].warn(
                field, f"the name {name} already belongs to service {owner}: connect to {target} instead"
            )
        elif deployed and name not in (*_list_names(deployed), *_list_names(specs[target])):
            advice = (
                f"To add the name, write aliases: [{name}] in that service's networks, which replaces its "
                "tasks"
            )
            services[user].warn(
                field, f"service {target} is already deployed without the name {name}. {advice}"
            )
        else:
            add_alias(user, target, name)

    def add_alias(user: str, target: str, name: str) -> None:
        networks = {one.target for one in specs[user].task_template.networks or ()}
        related[target] = _add_alias(related[target], name, networks)
        services[user].reading.output.charge(services[user].place, len(_list_names(related[target])))

    for key, given in services.items():
        related[key] = _clear_entrypoint(given, related[key])
        for name, entry in given.entries("depends_on").items():
            if name in specs and entry.text("condition") == "service_completed_successfully":
                related[name] = _run_once(related[name])
        _note_links(given, specs)
        if container_name := given.text("container_name"):
            add_name(key, "container_name", key, container_name)
        for target, _, alias in (link.partition(":") for link in given.texts("links") or ()):
            if target not in specs:
                given.warn("links", f"there is no service {target}, or its profile is not active")
            elif alias:
                add_name(key, "links", target, alias)
    hostnames = Counter(_get_hostname(spec).lower() for spec in specs.values())
    for key, spec in specs.items():
        name = _get_hostname(spec)
        if _HOSTNAME.fullmatch(name) and hostnames[name.lower()] == 1 and name.lower() not in owners:
            deployed = services[key].reading.sources.deployed.get(spec.name or "")
            if deployed is None or _get_hostname(deployed) != name or name in _list_names(deployed):
                add_alias(key, key, name)
    return {key: _resolve_own_name(services[key], spec) for key, spec in related.items()}


def _note_links(given: ComposeFields, services: Collection[str]) -> None:
    """Compose starts a linked service first. Waiting for it here would change deployed stacks."""
    linked = dict.fromkeys(link.partition(":")[0] for link in given.texts("links") or ())
    if names := [name for name in linked if name in services and name not in given.entries("depends_on")]:
        given.note("links", f"sets no start order: to wait for {join_names(names)}, use depends_on")


def _get_hostname(spec: ServiceSpec) -> str:
    return defaults.container(spec.task_template).hostname or ""


def _list_names(spec: ServiceSpec) -> list[str]:
    networks = spec.task_template.networks or ()
    return [spec.name or "", *(alias for network in networks for alias in network.aliases or ())]


def _add_alias(spec: ServiceSpec, name: str, targets: Collection[str | None]) -> ServiceSpec:
    """Networks without any alias get none: they are the engine's, or the service hides its name there.

    The service's key stays last, so that an exported file yields the same spec.
    """
    networks = tuple(
        replace(one, aliases=(*one.aliases[:-1], name, one.aliases[-1]))
        if one.target in targets and one.aliases and name not in (spec.name, *one.aliases)
        else one
        for one in spec.task_template.networks or ()
    )
    return replace(spec, task_template=replace(spec.task_template, networks=networks))


def _run_once(spec: ServiceSpec) -> ServiceSpec:
    policy = spec.task_template.restart_policy
    if defaults.is_job(spec) or (policy is not None and policy.condition):
        return spec
    # A policy with only a delay or a number of attempts asks for retries.
    policy = RestartPolicy(condition="none") if policy is None else replace(policy, condition="on-failure")
    return replace(spec, task_template=replace(spec.task_template, restart_policy=policy))


def _clear_entrypoint(given: ComposeFields, spec: ServiceSpec) -> ServiceSpec:
    """Write an empty entrypoint as ``[""]``, because an empty list in a spec selects the image's."""
    if given.words("entrypoint") != ():
        return spec
    container = defaults.container(spec.task_template)
    deployed = given.reading.sources.deployed.get(spec.name or "")
    if not container.args or (deployed and not defaults.container(deployed.task_template).command):
        advice = 'to remove it, write entrypoint: [""] and a command'
        given.note("entrypoint", f"an empty entrypoint does not remove the image's entrypoint: {advice}")
        return spec
    template = replace(spec.task_template, container_spec=replace(container, command=("",)))
    return replace(spec, task_template=template)


def _has_compose_names(given: ComposeFields, spec: ServiceSpec) -> bool:
    return spec.labels.get(NAMES, "compose" if given.reading.is_recommended else "") == "compose"


def _resolve_own_name(given: ComposeFields, spec: ServiceSpec) -> ServiceSpec:
    """Make the name that a health check connects to the host name, which leads to the task itself.

    A service's name leads only to healthy tasks, so the first task would never become healthy.
    """
    container = defaults.container(spec.task_template)
    test = " ".join(container.healthcheck.test or ()) if container.healthcheck else ""
    names = set(_CHECKED_HOST.findall(test)).intersection(_list_names(spec)) - {container.hostname}
    if not names:
        return spec
    name = min(names)
    is_single = defaults.is_replicated(spec) and defaults.replicas(spec) <= 1
    deployed = given.reading.sources.deployed.get(spec.name or "")
    is_new_name = deployed is not None and _get_hostname(deployed) != name
    if container.hostname or is_new_name or len(names) > 1 or not is_single or not _HOSTNAME.fullmatch(name):
        if _has_compose_names(given, spec):
            return spec
        given.note(
            "healthcheck",
            f"the name {name} resolves only to tasks that are already healthy: use localhost instead",
        )
        return spec
    template = replace(spec.task_template, container_spec=replace(container, hostname=name))
    return replace(spec, task_template=template)
