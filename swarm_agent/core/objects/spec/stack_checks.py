"""Checks a stack's spec by size and names, and prepares its objects for their own checks. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping

import msgspec

from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.limits import MIB, STACK_BYTES, STACK_SERVICE_BYTES
from swarm_agent.core.objects.remedies import PRUNE
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ConfigSpec, NetworkCreate, SecretSpec, ServiceSpec, StackSpec
from swarm_agent.core.objects.stored.records import Config, Secret

MemberSpec = ServiceSpec | NetworkCreate | SecretSpec | ConfigSpec


def list_members(spec: StackSpec) -> Iterator[tuple[str, MemberSpec]]:
    """Yield each object of a stack, after its kind."""
    yield from (("network", one) for one in spec.networks)
    yield from (("secret", one) for one in spec.secrets)
    yield from (("config", one) for one in spec.configs)
    yield from (("service", one) for one in spec.services)


def check_size(
    name: str, spec: StackSpec, logins: Mapping[str, str], kept: Iterable[ServiceSpec] = ()
) -> None:
    """Raise InvalidSpec if the stack is too large. ``kept``: its services that stay, though undeclared."""
    sizes = [(_measure(one), kind, one.name) for kind, one in list_members(spec)]
    services = (size for size, kind, _ in sizes if kind == "service")
    for service, size in zip(spec.services, services, strict=True):
        if size > STACK_SERVICE_BYTES:
            raise InvalidSpec(
                f"service {service.name}: its spec has {format_size(size)}, and the limit is "
                f"{STACK_SERVICE_BYTES // MIB} MiB: {_advise_on_size(service, size)}"
            )
    undeclared = sum(map(_measure, kept))
    total = sum(size for size, *_ in sizes) + _measure(logins) + _measure(spec.inputs) + undeclared
    if total > STACK_BYTES:
        size, kind, member = max(sizes, key=lambda one: one[0], default=(0, "", ""))
        largest = f"; its largest object is {kind} {member} with {format_size(size)}" if sizes else ""
        advice = f"{PRUNE} to remove services, or " if undeclared else ""
        raise InvalidSpec(
            f"stack {name} has {format_size(total)} of specs, secrets and configs, and the limit is "
            f"{STACK_BYTES // MIB} MiB{largest}: {advice}divide the stack, "
            "or move shared variables into a config"
        )


def _advise_on_size(service: ServiceSpec, size: int) -> str:
    ports = (service.endpoint_spec and service.endpoint_spec.ports) or ()
    if (of_ports := _measure(ports)) * 2 < size:
        return "move large values into configs"
    fitting = max(0, STACK_SERVICE_BYTES - (size - of_ports)) * len(ports) // of_ports
    return (
        f"it publishes {len(ports)} ports, but only about {fitting // 100 * 100} fit. Publish fewer, or use "
        "network_mode: host"
    )


def check_names(spec: StackSpec) -> None:
    """Raise InvalidSpec if two different objects have one name. The swarm ignores the case of names."""
    seen: dict[tuple[str, str], MemberSpec] = {}
    for kind, one in list_members(spec):
        first = seen.setdefault((kind, (one.name or "").lower()), one)
        if first != one:
            raise InvalidSpec(
                f"{kind} {one.name}: the stack has another {kind} named {first.name}; "
                "names must differ in more than case"
            )


def drop_repeats(spec: StackSpec) -> StackSpec:
    """Return a spec that has passed ``check_names`` with each object once."""
    return msgspec.structs.replace(
        spec,
        services=tuple({one.name: one for one in spec.services}.values()),
        networks=tuple({one.name: one for one in spec.networks}.values()),
        secrets=tuple({one.name: one for one in spec.secrets}.values()),
        configs=tuple({one.name: one for one in spec.configs}.values()),
    )


def assign_ids(spec: ServiceSpec, find_id: Callable[[type[Secret | Config], str | None], str]) -> ServiceSpec:
    """Give ids to the references to secrets and configs, which a stack's spec has only by name."""
    container = defaults.container(spec.task_template)
    secrets = tuple(
        msgspec.structs.replace(ref, secret_id=find_id(Secret, ref.secret_name))
        for ref in container.secrets or ()
    )
    configs = tuple(
        msgspec.structs.replace(ref, config_id=find_id(Config, ref.config_name))
        for ref in container.configs or ()
    )
    container = msgspec.structs.replace(container, secrets=secrets or None, configs=configs or None)
    template = msgspec.structs.replace(spec.task_template, container_spec=container)
    return msgspec.structs.replace(spec, task_template=template)


def format_size(size: int) -> str:
    """Round up, so that a size above a limit does not read like the limit."""
    return f"{-(-size * 10 // MIB) / 10} MiB" if size >= MIB else f"{-(-size // 1024)} KiB"


def _measure(value: object) -> int:
    return len(msgspec.json.encode(value))
