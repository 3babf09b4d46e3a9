"""Keeps a port that is limited to some host addresses or clients from becoming public by accident. Pure.

Ports are part of a revision, but their limits are labels, so a change can separate the two.

1. A limit must belong to a port of the spec, and every node must be able to enforce it.
2. A rollback keeps a port's addresses and the list of clients, unless the earlier ones lie within them.
3. A rollback to a revision is refused if it adds a port whose limit is no longer known.
4. An update gives a private port all addresses only if it states 0.0.0.0 or ::.
5. An update that removes the list of clients gets a warning.
"""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec
from swarm_agent.core.objects.labels.http_routes import is_within
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.port_addresses import (
    ALLOW_LABEL,
    DEFAULT_LABEL,
    LABEL,
    MAX_BINDINGS,
    AddressTable,
    PortSelector,
    build_table,
    format_table,
)
from swarm_agent.core.objects.notices import Notice
from swarm_agent.core.objects.ports import map_addresses
from swarm_agent.core.objects.remedies import get_syntax
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.wording import join_names

_LABELS = (LABEL, DEFAULT_LABEL)


def has_addresses(spec: ServiceSpec | None) -> bool:
    return spec is not None and any(label in spec.labels for label in _LABELS)


def _has_limits(spec: ServiceSpec | None) -> bool:
    return spec is not None and (ALLOW_LABEL in spec.labels or has_addresses(spec))


def remember_addresses(before: Service, after: Service) -> Service:
    """Mark a service whose revisions may have private ports."""
    specs = (before.previous_spec, before.spec, after.spec)
    return replace(after, had_addresses=True) if any(map(_has_limits, specs)) else after


def check_spec(spec: ServiceSpec) -> None:
    _check_allowed(spec)
    own = _read_own(spec)
    if not own:
        return
    if unknown := sorted(own.keys() - map_addresses(spec).keys()):
        raise InvalidSpec(
            f"label {LABEL} names {_describe(unknown)}, which the service does not publish: "
            "change the label together with the ports",
            f"Labels['{LABEL}']",
        )


def _check_allowed(spec: ServiceSpec) -> None:
    if ALLOW_LABEL not in spec.labels:
        if ALLOW_LABEL in (defaults.container(spec.task_template).labels or ()):
            raise InvalidSpec(
                f"label {ALLOW_LABEL} has no effect on containers, so every client would be admitted: "
                "put it on the service, with deploy.labels in a Compose file or with --label",
                f"TaskTemplate.ContainerSpec.Labels['{ALLOW_LABEL}']",
            )
        return
    path, ports = f"Labels['{ALLOW_LABEL}']", map_addresses(spec)
    if not ports:
        raise InvalidSpec(
            f"label {ALLOW_LABEL} limits published ports, and the service has none: remove the label. "
            "For an HTTPS route, use swarm-agent.http.allow",
            path,
        )
    if (
        len(ports) * len(options(spec.labels).publish_allow) > MAX_BINDINGS
    ):  # nodes get the list for each port
        raise InvalidSpec(
            f"label {ALLOW_LABEL} results in more than {MAX_BINDINGS} combinations of client and port: "
            "list fewer, larger subnets",
            path,
        )


def keep_private(restored: ServiceSpec, present: ServiceSpec) -> tuple[ServiceSpec, list[str]]:
    """Return ``restored`` with the present limits of its ports where its own are wider, and warnings.

    Specs of earlier releases lack the addresses that their Compose files had.
    """
    warnings, ports, addresses = [], map_addresses(restored), map_addresses(present)
    if ports and _is_wider(options(restored.labels).publish_allow, options(present.labels).publish_allow):
        restored = _with_allowed(restored, present.labels[ALLOW_LABEL])
        warnings.append(
            f"the rollback would open the ports of service {restored.name} to more clients, so the label "
            f"{ALLOW_LABEL} is kept. To open them, change or remove the label"
        )
    kept = {
        port: had
        for port, subnets in ports.items()
        if _is_private(had := addresses.get(port, ())) and _is_wider(subnets, had)
    }
    if not kept:
        return restored, warnings
    warning = (
        f"the rollback would serve {_describe(list(kept))} of service {restored.name} on more addresses, so "
        "its address is kept. To open the port, deploy it with another address, or with 0.0.0.0"
    )
    return _with_own(restored, _read_own(restored) | kept), [*warnings, warning]


def _is_wider(subnets: tuple[str, ...], limits: tuple[str, ...]) -> bool:
    """An empty list stands for all addresses."""
    return bool(limits) and not (subnets and is_within(subnets, limits))


def restore_ports(spec: ServiceSpec, earlier: ServiceSpec) -> ServiceSpec:
    """Return ``spec`` with the endpoint of ``earlier``, and with the limits that belong to it."""
    restored = replace(spec, endpoint_spec=earlier.endpoint_spec)
    if map_addresses(spec).keys() == map_addresses(earlier).keys():
        return restored
    labels = {key: value for key, value in spec.labels.items() if key not in _LABELS}
    labels |= {key: value for key, value in earlier.labels.items() if key in _LABELS}
    allowed = spec.labels.get(ALLOW_LABEL) or earlier.labels.get(ALLOW_LABEL, "")
    return keep_private(_with_allowed(replace(restored, labels=labels), allowed), spec)[0]


def fit_to_revision(service: Service, restored: ServiceSpec) -> ServiceSpec:
    """Return ``restored``, which has a revision's ports, without the addresses of other ports."""
    present, ports = map_addresses(service.spec), map_addresses(restored)
    unknown = [port for port, subnets in ports.items() if port not in present and not subnets]
    if unknown and (service.had_addresses or any(map(_has_limits, (service.spec, service.previous_spec)))):
        raise FailedPrecondition(
            f"the revision publishes {_describe(unknown)}, which may have been private, because revisions "
            "do not record addresses. First publish the port again, or use swarmctl stack rollback"
        )
    if not ports:
        restored = _with_allowed(restored, "")
    own = _read_own(restored)
    kept = {port: subnets for port, subnets in own.items() if port in ports}
    return restored if kept == own else _with_own(restored, kept)


def check_update(before: ServiceSpec, spec: ServiceSpec) -> None:
    """Refuse to open a private port for which ``spec`` has no address.

    Clients that replace all labels, and ``docker stack deploy``, drop an address unasked.
    """
    opened = _list_opened(before, spec)
    stated = map_addresses(spec) if opened else {}
    if omitted := [port for port in opened if not stated[port]]:
        if STACK_LABEL in spec.labels and get_syntax().reads_codes:
            place = "in ports"
        elif get_syntax().is_ansible:
            place = "as host_ip"
        else:
            place = f"in the label {LABEL}, such as {format_table({omitted[0]: ['0.0.0.0']})}"
        raise FailedPrecondition(
            f"{_describe(omitted)} of service {spec.name} would become public, because this change omits "
            f"its address. State the address again {place}, or state 0.0.0.0 to open the port"
        ).with_cause(Cause.OPENS_PORT)


def list_warnings(before: ServiceSpec, spec: ServiceSpec) -> list[str]:
    if not _admits_everyone(before, spec):
        return []
    warning = (
        f"this change removes the label {ALLOW_LABEL}, which opens the ports of service {spec.name} "
        "to every client"
    )
    return [Notice(warning, Cause.OPENS_PORT)]


def _admits_everyone(before: ServiceSpec, after: ServiceSpec) -> bool:
    """Whether the change leaves published ports without their list of clients."""
    return ALLOW_LABEL in before.labels and ALLOW_LABEL not in after.labels and bool(map_addresses(after))


def _with_allowed(spec: ServiceSpec, allowed: str) -> ServiceSpec:
    """Set the list of clients, or remove it if it is empty or the spec has no ports."""
    labels = {key: value for key, value in spec.labels.items() if key != ALLOW_LABEL}
    return replace(spec, labels=labels | ({ALLOW_LABEL: allowed} if allowed and map_addresses(spec) else {}))


def _list_opened(before: ServiceSpec, after: ServiceSpec) -> list[PortSelector]:
    if not has_addresses(before):
        return []
    had = map_addresses(before)
    public = (port for port, subnets in map_addresses(after).items() if not _is_private(subnets))
    return [port for port in public if _is_private(had.get(port, ()))]


def _is_private(subnets: tuple[str, ...]) -> bool:
    return not all(subnet.endswith("/0") for subnet in subnets)


def _read_own(spec: ServiceSpec) -> AddressTable:
    return build_table(options(spec.labels).port_addresses)


def _with_own(spec: ServiceSpec, table: AddressTable) -> ServiceSpec:
    labels = {key: value for key, value in spec.labels.items() if key != LABEL}
    return replace(spec, labels=labels | ({LABEL: format_table(table)} if table else {}))


def _describe(ports: list[PortSelector]) -> str:
    return join_names(map(str, ports), 1)
