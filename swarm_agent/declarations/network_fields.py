"""What each option of ``swarm_network`` means in a network, in the form that the API shows. Pure."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from swarm_agent.core.objects.json_types import Json
from swarm_agent.declarations.options import NetworkOptions, SubnetOption
from swarm_agent.shared.assignments import FieldAssignment
from swarm_agent.shared.option_values import text_map

_SETTINGS = (
    "Driver",
    "Attachable",
    "Internal",
    "Ingress",
    "EnableIPv6",
    "Labels",
    "Options",
    "ConfigFrom",
    "IPAM",
)


def list_assignments(options: NetworkOptions) -> list[FieldAssignment]:
    copied = {
        "Driver": options.driver,
        "Attachable": options.attachable,
        "Internal": options.internal,
        "Ingress": options.ingress,
        "EnableIPv6": options.enable_ipv6,
    }
    found = [FieldAssignment((field,), value) for field, value in copied.items() if value is not None]
    if options.labels is not None:
        found.append(FieldAssignment(("Labels",), text_map(options.labels, "labels")))
    if (given := options.driver_options) is not None:
        lowered = {key: str(one).lower() if isinstance(one, bool) else one for key, one in given.items()}
        wanted = text_map(lowered, "driver_options")
        # Only the stated keys count, because the swarm adds others.
        found.append(
            FieldAssignment(("Options",), wanted, lambda now: {key: (now or {}).get(key) for key in wanted})
        )
    if options.config_from is not None:
        found.append(FieldAssignment(("ConfigFrom", "Network"), options.config_from))
    if options.ipam_config:
        subnets = [_build_subnet(one) for one in options.ipam_config]
        found.append(FieldAssignment(("IPAM", "Config"), subnets, _compare_subnets(subnets)))
    return found


def _build_subnet(option: SubnetOption) -> Json:
    fields = {
        "Subnet": option.subnet,
        "IPRange": option.iprange,
        "Gateway": option.gateway,
        "AuxiliaryAddresses": option.aux_addresses,
    }
    return {key: value for key, value in fields.items() if value is not None}


def _compare_subnets(wanted: list[Json]) -> Callable[[list[Json] | None], Any]:
    """Normalise subnets in any order, of which only the stated fields count."""
    stated = {one["Subnet"]: one for one in wanted}

    def describe(subnet: Json) -> tuple[str, Json]:
        return subnet["Subnet"], {key: subnet.get(key) for key in stated.get(subnet["Subnet"], ())}

    return lambda value: sorted(map(describe, value or ()), key=lambda one: one[0])


def diff_replacement(before: Json, after: Json) -> Json:
    """Show all settings of both networks, because the new one does not inherit the omitted ones."""
    return {
        side: {key: network[key] for key in _SETTINGS if network.get(key)}
        for side, network in (("before", before), ("after", after))
    }
