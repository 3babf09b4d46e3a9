"""What the recommended defaults take over from ``docker compose`` for a service's containers.

1. ``privileged`` and ``pid: host`` become labels, except in a restricted stack.
2. A service that seems meant to run once is not restarted after it has succeeded.
3. A name server at a service's fixed address is refused, because no task gets that address.

Switching the defaults replaces no task, so a service keeps what it was deployed with.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.compose.fields import ComposeFields
from swarm_agent.objects.labels.http_routes import HOSTS_LABEL
from swarm_agent.objects.labels.options import DEFAULTS, PID, PRIVILEGED
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.specs import STACK_LABEL, RestartPolicy, ServiceSpec
from swarm_agent.recommended.choice import is_recommended

_NAME = re.compile(r"[\w.-]+")
_ON_FAILURE = RestartPolicy(condition="on-failure")


class _HostAccess(NamedTuple):
    field: str
    label: str
    on: str
    off: str
    alternative: str


_PRIVILEGED = _HostAccess(
    "privileged", PRIVILEGED, "true", "false", "add the capabilities it needs in cap_add:"
)
_HOST_PID = _HostAccess(
    "pid", PID, "host", "private", "to read the host's processes, write volumes: [/proc:/host/proc:ro]"
)


def apply_conventions(
    services: Mapping[str, ComposeFields], specs: Mapping[str, ServiceSpec]
) -> dict[str, ServiceSpec]:
    """Return the specs with the rules above applied. All mappings have the services' keys."""
    needed = _list_needed(services, specs)
    has_restarts = any(
        defaults.restart(spec.task_template).condition == "any" and spec.task_template.restart_policy
        for spec in specs.values()
    )
    _check_name_servers(services)
    applied = {}
    for key, spec in specs.items():
        given = services[key]
        applied[key] = replace(spec, labels={**_grant_host_access(given, spec), **spec.labels})
        if has_restarts and key not in needed and _may_be_one_shot(given, spec):
            applied[key] = _stop_after_success(given, applied[key])
    return applied


def _list_needed(services: Mapping[str, ComposeFields], specs: Mapping[str, ServiceSpec]) -> set[str]:
    """Return the services that another one depends on, links to, or names in its environment or command."""
    owners = {given.text("container_name"): key for key, given in services.items()} | {k: k for k in specs}
    needed = set()
    for key, given in services.items():
        container = defaults.container(specs[key].task_template)
        values = [line.partition("=")[2] for line in container.env or ()]
        texts = (*values, *(container.command or ()), *(container.args or ()), *(given.texts("links") or ()))
        words = {*given.entries("depends_on"), *(word for text in texts for word in _NAME.findall(text))}
        needed |= {owners[word] for word in words if word in owners} - {key}
    return needed


def _check_name_servers(services: Mapping[str, ComposeFields]) -> None:
    owners = {
        network.text(field): key
        for key, given in services.items()
        for network in given.entries("networks").values()
        for field in ("ipv4_address", "ipv6_address")
    }
    for given in services.values():
        for address in given.texts("dns") or ():
            if given.reading.is_recommended and address in owners:
                advice = "remove dns:, or publish that service's port 53 and write a host's address"
                given.error(
                    "dns", f"service {owners[address]} cannot have the fixed address {address}: {advice}"
                )


def _get_stored(given: ComposeFields, spec: ServiceSpec) -> ServiceSpec | None:
    return given.reading.sources.deployed.get(spec.name or "")


def _grant_host_access(given: ComposeFields, spec: ServiceSpec) -> dict[str, str]:
    asked = [_HOST_PID] if given.text("pid") == "host" else []
    if given.text("pid") and not asked:
        given.ignore(pid="programs that share their processes must run in one service")
    asked += [_PRIVILEGED] if given.truth("privileged") else []
    values = {one.label: _choose_value(given, spec, one) for one in asked if one.label not in spec.labels}
    return {label: value for label, value in values.items() if value}


def _choose_value(given: ComposeFields, spec: ServiceSpec, access: _HostAccess) -> str:
    """Return the value of the label; "" if the service gets none."""
    stored = _get_stored(given, spec)
    if spec.labels.get(STACK_LABEL) in given.reading.sources.policies:
        given.warn(access.field, "has no effect in a restricted stack")
        return ""
    value = stored.labels.get(access.label, "") if stored else ""
    if not value and given.reading.is_recommended:
        value = access.on if stored is None or is_recommended(stored) else access.off
    if not value:
        given.ignore(**{access.field: f"{access.alternative}, or use the recommended defaults"})
    elif value == access.off:
        advice = f'write {access.label}: "{access.on}" in deploy.labels, which replaces its tasks'
        given.warn(access.field, f"the service already runs without it: {advice}")
    return value


def _may_be_one_shot(given: ComposeFields, spec: ServiceSpec) -> bool:
    """A server also exits with 0 when its host shuts down, so any sign of one keeps Docker's default."""
    is_server = any(key in given for key in ("ports", "expose", "healthcheck")) or HOSTS_LABEL in spec.labels
    is_single = defaults.is_replicated(spec) and defaults.replicas(spec) <= 1
    return is_single and not is_server and spec.task_template.restart_policy is None


def _stop_after_success(given: ComposeFields, spec: ServiceSpec) -> ServiceSpec:
    stored = _get_stored(given, spec)
    if stored is None and given.reading.is_recommended:
        text = "is not restarted after it exits with 0, because only other services have restart:"
        given.note("", f"{text} (for a server, write restart: always)")
    elif not (stored and DEFAULTS in stored.labels and stored.task_template.restart_policy == _ON_FAILURE):
        return spec
    return replace(spec, task_template=replace(spec.task_template, restart_policy=_ON_FAILURE))
