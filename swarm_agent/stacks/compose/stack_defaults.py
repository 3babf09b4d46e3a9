"""Reads which defaults a project has (``stacks.recommended.choice``), and applies them to its networks."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from msgspec.structs import replace

from swarm_agent.core.objects.labels.options import DATA_PLACEMENT, DEFAULTS
from swarm_agent.core.objects.spec.specs import STACK_LABEL, NetworkCreate, ServiceSpec
from swarm_agent.stacks.compose.fields import ComposeFields
from swarm_agent.stacks.compose.sources import Reading, Sources
from swarm_agent.stacks.recommended import choice

KEY = "x-swarm-defaults"
PLACEMENT_KEY = "x-swarm-data-placement"
_PLACEMENTS = ("together", "spread")


def _list_deployed(sources: Sources, stack: str) -> list[ServiceSpec]:
    return [spec for spec in sources.deployed.values() if spec.labels.get(STACK_LABEL) == stack]


def read_choice(project: ComposeFields, stack: str) -> str:
    sources, stated = project.reading.sources, project.text(KEY)
    if stated is not None and stated not in choice.CHOICES:
        project.error(KEY, f"{stated!r} is not one of {', '.join(choice.CHOICES)}")
        stated = None
    return choice.choose(stated, _list_deployed(sources, stack), sources.swarm_defaults)


def is_switched(sources: Sources, stack: str, chosen: str) -> bool:
    return chosen != choice.choose(None, _list_deployed(sources, stack), chosen)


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
        recorded[key] = choice.record(spec, chosen, stored)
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
