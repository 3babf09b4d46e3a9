"""Chooses whether a project has the meaning of Compose (``recommended``) or of Docker Swarm (``docker``).

The first rule that applies decides:

1. The file states a choice.
2. A deployed stack keeps the choice in its services' labels, and has Swarm's meaning without one.
3. The swarm's setting decides.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from swarm_agent.core.objects.labels.options import DATA_PLACEMENT, DEFAULTS
from swarm_agent.core.objects.labels.recommended import DOCKER, RECOMMENDED, is_recommended
from swarm_agent.core.objects.spec.specs import STACK_LABEL, NetworkCreate, ServiceSpec
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.sources import Reading, Sources

KEY = "x-swarm-defaults"
PLACEMENT_KEY = "x-swarm-data-placement"
_CHOICES = (RECOMMENDED, DOCKER)
_PLACEMENTS = ("together", "spread")


def _list_deployed(sources: Sources, stack: str) -> list[ServiceSpec]:
    return [spec for spec in sources.deployed.values() if spec.labels.get(STACK_LABEL) == stack]


def read_choice(project: ComposeFields, stack: str) -> str:
    sources, stated = project.reading.sources, project.text(KEY)
    if stated is not None and stated not in _CHOICES:
        project.error(KEY, f"{stated!r} is not one of {', '.join(_CHOICES)}")
        stated = None
    return stated or _find_deployed_choice(sources, stack) or sources.swarm_defaults


def is_switched(sources: Sources, stack: str, chosen: str) -> bool:
    return _find_deployed_choice(sources, stack) not in (None, chosen)


def _find_deployed_choice(sources: Sources, stack: str) -> str | None:
    if not (deployed := _list_deployed(sources, stack)):
        return None
    return RECOMMENDED if any(map(is_recommended, deployed)) else DOCKER


def record_choice(
    services: Mapping[str, ComposeFields], specs: Mapping[str, ServiceSpec], chosen: str
) -> dict[str, ServiceSpec]:
    """Return the specs with the label of the choice. Both mappings have the services' keys."""
    recorded = {}
    for key, spec in specs.items():
        if spec.labels.get(DEFAULTS, chosen) != chosen:
            advice = f"Remove the label, and set {KEY} at the top level of the file"
            services[key].error(
                "deploy",
                f"the label {DEFAULTS} differs from the stack's setting, which is {chosen}. {advice}",
            )
        stored = services[key].reading.sources.deployed.get(spec.name or "")
        needs_label = chosen == RECOMMENDED or (stored is not None and DEFAULTS in stored.labels)
        recorded[key] = replace(spec, labels={**spec.labels, DEFAULTS: chosen}) if needs_label else spec
    return recorded


def record_placement(project: ComposeFields, specs: Mapping[str, ServiceSpec]) -> dict[str, ServiceSpec]:
    """Return the specs with the label for the stack's placement of data. A service's own label wins."""
    stated = project.text(PLACEMENT_KEY)
    if stated is not None and stated not in _PLACEMENTS:
        project.error(PLACEMENT_KEY, f"{stated!r} is not one of {', '.join(_PLACEMENTS)}")
    if stated not in _PLACEMENTS:
        return dict(specs)
    return {key: replace(one, labels={DATA_PLACEMENT: stated, **one.labels}) for key, one in specs.items()}


def make_attachable(
    reading: Reading, stack: str, networks: Iterable[NetworkCreate]
) -> tuple[NetworkCreate, ...]:
    """Let containers join new networks, as they can join a bridge.

    An existing network cannot change, so it keeps its value through every switch.
    """
    had_choice = any(DEFAULTS in spec.labels for spec in _list_deployed(reading.sources, stack))
    if not (reading.is_recommended or had_choice):
        return tuple(networks)
    return tuple(
        replace(one, attachable=True)
        if one.attachable is None and reading.sources.attachable.get(one.name or "", reading.is_recommended)
        else one
        for one in networks
    )
