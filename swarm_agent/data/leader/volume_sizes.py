"""Has the nodes measure their volumes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Container

from swarm_agent.core.objects.stored.records import Node
from swarm_agent.core.objects.volume_steps import VolumeStep
from swarm_agent.core.store import View
from swarm_agent.data.leader.volume_steps import VolumeDispatcher
from swarm_agent.data.map import managed

MEASURE_TIMEOUT_S = 5.0


async def measure_volumes(
    view: View, dispatcher: VolumeDispatcher, new_id: Callable[[], str], wanted: Container[str] | None
) -> dict[str, dict[str, int]]:
    """Return the sizes by node id and name. ``wanted``: None for all volumes."""
    sizes: dict[str, dict[str, int]] = {}

    async def measure(node: Node) -> None:
        names = tuple(name for name in node.description.volumes if wanted is None or name in wanted)
        if names and managed.is_ready(node):
            step = VolumeStep(id=new_id(), action="measure", names=names)
            sizes[node.id] = (await dispatcher.query(node.id, step, MEASURE_TIMEOUT_S)).sizes

    await asyncio.gather(*map(measure, view.nodes.all()))
    return sizes
