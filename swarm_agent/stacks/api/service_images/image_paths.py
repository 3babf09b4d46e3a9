"""Reads where the images of a deployment have volumes, for decisions that precede their first tasks."""

from __future__ import annotations

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.objects.commands import ApplyStack
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.data.api.image_facts import read_image_facts
from swarm_agent.data.map.homes import wants_one_node
from swarm_agent.stacks.api.filled_services import find_stored


async def read_image_paths(backend: Reader, command: ApplyStack) -> dict[str | None, tuple[str, ...]]:
    """Return the ``VOLUME`` paths of each new service that starts on its stack's home if it has data."""
    specs = [
        spec
        for spec in command.spec.services
        if not command.only or spec.name in command.only
        if wants_one_node(spec) and not defaults.is_job(spec) and find_stored(backend.store, spec) is None
    ]
    images = (
        await read_image_facts(backend, specs, command.registry_auth, stack=command.name) if specs else {}
    )
    return {spec.name: images[get_image(spec)].volumes for spec in specs if get_image(spec) in images}
