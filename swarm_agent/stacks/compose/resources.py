"""The top-level sections of a project besides its services: what a stack creates and its services use."""

from __future__ import annotations

import base64

from swarm_agent.core.objects.spec.specs import (
    IPAM,
    ConfigSpec,
    DriverSpec,
    IPAMConfig,
    NetworkCreate,
    SecretSpec,
)
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.names import DEFAULT_NETWORK, Declared, StackNames
from swarm_agent.stacks.compose.nodes import ComposeError


def networks(names: StackNames, used: set[str]) -> tuple[NetworkCreate, ...]:
    """Those of the stack's own networks that a service uses, as the docker command does."""
    out = []
    for name, declared in names.declared["networks"].items():
        spec = _network(names, declared)
        if name in used and not declared.external:
            out.append(spec)
    if DEFAULT_NETWORK in used and DEFAULT_NETWORK not in names.declared["networks"]:
        out.append(
            NetworkCreate(name=names.scoped(DEFAULT_NETWORK), driver="overlay", labels=names.labelled(None))
        )
    return tuple(out)


def _network(names: StackNames, declared: Declared) -> NetworkCreate:
    given = declared.fields
    driver = given.text("driver") or "overlay"
    if driver == "bridge":
        driver = "overlay"  # connects the same services, on all hosts
    if given.truth("enable_ipv4") is False:
        given.error("enable_ipv4", "networks of a swarm always have IPv4")
    out = NetworkCreate(
        name=declared.name,
        driver=driver,
        ipam=_ipam(given.fields("ipam"), has_ipv6=bool(given.truth("enable_ipv6"))),
        internal=given.truth("internal"),
        attachable=given.truth("attachable"),
        enable_ipv6=given.truth("enable_ipv6"),
        options=given.labels("driver_opts"),
        labels=names.labelled(given.labels("labels")),
    )
    given.finish()
    return out


def _ipam(given: ComposeFields | None, *, has_ipv6: bool) -> IPAM | None:
    """Leaves out IPv6 subnets on a network without IPv6, where the engine ignores them."""
    if given is None:
        return None
    configs = []
    for item in given.items("config"):
        configs.append(
            IPAMConfig(
                subnet=item.text("subnet"),
                ip_range=item.text("ip_range"),
                gateway=item.text("gateway"),
                auxiliary_addresses=item.labels("aux_addresses"),
            )
        )
        item.finish()
    out = IPAM(
        driver=given.text("driver") or "default",
        options=given.labels("options"),
        config=tuple(one for one in configs if has_ipv6 or ":" not in (one.subnet or "")) or None,
    )
    given.finish()
    return out


def volumes(names: StackNames) -> None:
    """Check the fields of volumes; the mounts that use a volume take its driver and labels from there."""
    for declared in names.declared["volumes"].values():
        for key in ("driver", "driver_opts", "labels"):
            _ = key in declared.fields
        declared.fields.finish()


def secrets(names: StackNames, build_only: set[str]) -> tuple[SecretSpec, ...]:
    out = []
    for key, declared in names.declared["secrets"].items():
        given = declared.fields
        if key in build_only:
            reason = "this secret is used only by builds"
            given.ignore(**dict.fromkeys(("driver", "driver_opts", "labels", "template_driver"), reason))
            given.finish()
            continue
        driver = DriverSpec(name=given.text("driver"), options=given.labels("driver_opts"))
        data = _data(declared, ("file", "environment"), has_driver=driver.name is not None)
        spec = SecretSpec(
            name=declared.name,
            labels=names.labelled(given.labels("labels")),
            data=data,
            driver=driver if driver.name else None,
            templating=_templating(given),
        )
        given.finish()
        if not declared.external:
            out.append(spec)
    return tuple(out)


def configs(names: StackNames) -> tuple[ConfigSpec, ...]:
    out = []
    for declared in names.declared["configs"].values():
        given = declared.fields
        spec = ConfigSpec(
            name=declared.name,
            labels=names.labelled(given.labels("labels")),
            data=_data(declared, ("file", "environment", "content")),
            templating=_templating(given),
        )
        given.finish()
        if not declared.external:
            out.append(spec)
    return tuple(out)


def _templating(given: ComposeFields) -> DriverSpec | None:
    driver = given.text("template_driver")
    return DriverSpec(name=driver) if driver else None


def _data(declared: Declared, sources: tuple[str, ...], *, has_driver: bool = False) -> str | None:
    """The content, in base64, from the one field that says where it is."""
    given = declared.fields
    stated = [key for key in sources if key in given]
    if declared.external or has_driver:
        for key in stated:
            given.error(
                key,
                "an external object already has its content, so remove this field"
                if declared.external
                else "the driver provides the content, so remove this field",
            )
        return None
    if len(stated) != 1:
        given.error(stated[1] if stated else "", f"write exactly one of {', '.join(sources)}")
        return None
    text = given.text(stated[0]) or ""
    if stated[0] == "content":
        return base64.b64encode(text.encode()).decode()
    if stated[0] == "environment":
        value = given.reading.sources.environment.get(text)
        if value is None:
            given.error("environment", f"variable {text} is not set")
        given.reading.output.charge(given.place, 0, len(value or ""))
        return base64.b64encode((value or "").encode()).decode()
    try:
        data = given.reading.file(text, given.place_of("file"))
    except ComposeError as err:
        given.error("file", err.message)
        return None
    return None if data is None else base64.b64encode(data).decode()
