"""What a file with the meaning of ``docker compose`` gives a service's containers.

1. ``privileged`` and ``pid: host`` become labels, except in a restricted stack.
2. A new service without ``restart:`` can finish (``labels.finishing``), unless it has a route, a port or a
   health check. If the file does not state its meaning, a service with a field that only a swarm reads was
   written for one, and keeps restarting.
3. A service's name leads to its tasks before they are healthy.

With either meaning, a name server at a service's fixed address is refused, because no task gets that address.

Switching the defaults replaces no task, so a service keeps what it was deployed with.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.objects.labels.finishing import UNTIL_FINISHED
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL
from swarm_agent.core.objects.labels.options import DEFAULTS, NAMES, PID, PRIVILEGED, RESTART
from swarm_agent.core.objects.labels.recommended import is_recommended
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, RestartPolicy, ServiceSpec
from swarm_agent.core.objects.wording import join_names
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.sources import Remark

_ON_FAILURE = RestartPolicy(condition="on-failure")
_SWARM_FIELDS = ("placement", "update_config", "rollback_config", "endpoint_mode")  # of deploy


class _HostAccess(NamedTuple):
    field: str
    label: str
    on: str
    off: str
    alternative: str


_PRIVILEGED = _HostAccess(
    "privileged", PRIVILEGED, "true", "false", "list the capabilities that the program needs under cap_add"
)
_HOST_PID = _HostAccess(
    "pid", PID, "host", "private", "to read the host's processes, write volumes: [/proc:/host/proc:ro]"
)


def apply_conventions(
    services: Mapping[str, ComposeFields], specs: Mapping[str, ServiceSpec]
) -> dict[str, ServiceSpec]:
    """Return the specs with the rules above applied. All mappings have the services' keys."""
    _check_name_servers(services)
    applied = {}
    for key, spec in specs.items():
        given = services[key]
        names = {NAMES: "compose"} if given.reading.is_recommended and not defaults.is_job(spec) else {}
        applied[key] = replace(spec, labels={**_grant_host_access(given, spec), **names, **spec.labels})
        if may_finish(spec) and "expose" not in given:
            applied[key] = _let_finish(given, applied[key])
    _note_finishing(services, specs, applied)
    return applied


def _check_name_servers(services: Mapping[str, ComposeFields]) -> None:
    owners = {
        network.text(field): key
        for key, given in services.items()
        for network in given.entries("networks").values()
        for field in ("ipv4_address", "ipv6_address")
    }
    for given in services.values():
        for address in given.texts("dns") or ():
            if address in owners:
                advice = (
                    "remove the field dns, or publish that service's port 53 and list a host's address "
                    "under dns"
                )
                given.error(
                    "dns", f"service {owners[address]} cannot have the fixed address {address}: {advice}"
                )


def _get_stored(given: ComposeFields, spec: ServiceSpec) -> ServiceSpec | None:
    return given.reading.sources.deployed.get(spec.name or "")


def _grant_host_access(given: ComposeFields, spec: ServiceSpec) -> dict[str, str]:
    asked = [_HOST_PID] if given.text("pid") == "host" else []
    if given.text("pid") and not asked:
        given.ignore(pid="programs that must see each other's processes have to run in one service")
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
        given.ignore(**{access.field: f"{access.alternative}, or write x-swarm-defaults: recommended"})
    elif value == access.off:
        advice = f'write {access.label}: "{access.on}" in deploy.labels, which replaces its tasks'
        given.warn(access.field, f"the service already runs without it: {advice}")
    return value


def may_finish(spec: ServiceSpec) -> bool:
    """Return whether the spec has no restart policy, and no sign of a server."""
    check = defaults.container(spec.task_template).healthcheck
    has_check = check is not None and check.test != ("NONE",)
    is_server = has_check or HOSTS_LABEL in spec.labels or (spec.endpoint_spec and spec.endpoint_spec.ports)
    return not (is_server or defaults.is_job(spec)) and spec.task_template.restart_policy is None


def _let_finish(given: ComposeFields, spec: ServiceSpec) -> ServiceSpec:
    stored, reading = _get_stored(given, spec), given.reading
    if stored is None:
        finishes = reading.is_recommended
        if finishes and not reading.states_meaning and RESTART not in spec.labels:
            finishes = not _is_written_for_swarm(given, spec)
    elif _has_earlier_default(stored) and RESTART not in spec.labels:
        return replace(spec, task_template=replace(spec.task_template, restart_policy=_ON_FAILURE))
    else:
        finishes = DEFAULTS in stored.labels and stored.labels.get(RESTART) == UNTIL_FINISHED
    return replace(spec, labels={RESTART: UNTIL_FINISHED, **spec.labels}) if finishes else spec


def _is_written_for_swarm(given: ComposeFields, spec: ServiceSpec) -> bool:
    deploy = given.fields("deploy") or ()
    return defaults.is_global(spec) or any(field in deploy for field in _SWARM_FIELDS)


def _note_finishing(
    services: Mapping[str, ComposeFields],
    specs: Mapping[str, ServiceSpec],
    applied: Mapping[str, ServiceSpec],
) -> None:
    """Name the new services that can finish only because of the swarm's setting."""
    keys = [
        key
        for key, given in services.items()
        if RESTART in applied[key].labels.keys() - specs[key].labels.keys()
        and not (given.reading.states_meaning or _get_stored(given, specs[key]))
    ]
    if keys:
        first = services[keys[0]]
        text = (
            f"as under Compose, an exit with 0 does not restart {join_names(keys)}. For a server or a "
            "worker, write restart: always"
        )
        names = tuple(specs[key].name or "" for key in keys)
        first.reading.notes[Remark(*first.place, "", text, services=names)] = None


def _has_earlier_default(stored: ServiceSpec) -> bool:
    """Up to 0.9.0, the defaults gave this policy to a single replica that looked like a one-time task."""
    is_single = defaults.is_replicated(stored) and defaults.replicas(stored) <= 1
    return is_single and DEFAULTS in stored.labels and stored.task_template.restart_policy == _ON_FAILURE
