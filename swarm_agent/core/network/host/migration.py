"""Adopts the kernel state and the running containers of an agent of format 1."""

from __future__ import annotations

import dataclasses
import logging
from collections.abc import AsyncIterator
from collections.abc import Set as AbstractSet
from typing import Any

from swarm_agent.core.network.host.engine_networks import EngineApi
from swarm_agent.core.network.kernel import namespaces
from swarm_agent.core.network.kernel.namespace_handles import Spaces
from swarm_agent.core.network.kernel.nft import NftError
from swarm_agent.core.network.model.contract import NODE_NETNS
from swarm_agent.core.network.state_files import EndpointEntry, StateFiles
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.system import slowness

log = logging.getLogger(__name__)

TIMEOUT_S = 2.0  # for each call: the agent has no session yet


def has_unzoned_connections(spaces: Spaces) -> bool:
    """Whether the node network runs without conntrack zones.

    Adding zones would reset the open connections to published ports, so they wait for the next boot.
    """
    if not namespaces.usable(NODE_NETNS):
        return False
    try:
        table = spaces.get(NODE_NETNS).tables().get("ip swarm", "")
    except (NftError, OSError) as error:  # the agent must start, so that it can report the cause
        log.warning("cannot read the node network's rules: %s", error)
        return False
    return "map nodes" in table and "map zones" not in table


async def record_sandboxes(engine: EngineApi, files: StateFiles) -> None:
    """Add the container's namespace to endpoints that lack it. IPv6 and MTU changes need it."""
    entries = (files.get(EndpointEntry, key) for key in files.keys(EndpointEntry))
    incomplete = {entry.endpoint for entry in entries if entry is not None and not entry.sandbox}
    if not incomplete:
        return
    try:
        async for endpoint, details in inspect_containers(engine, incomplete):
            if entry := files.get(EndpointEntry, endpoint):
                sandbox = details["NetworkSettings"]["SandboxKey"]
                files.put(endpoint, dataclasses.replace(entry, sandbox=sandbox))
    except (OSError, SwarmError) as error:
        log.warning("cannot inspect containers of an earlier release; the next start retries: %r", error)


async def inspect_containers(
    engine: EngineApi, endpoints: AbstractSet[str]
) -> AsyncIterator[tuple[str, Any]]:
    """Yield each of these endpoint ids that a running container has, with that container's details."""

    async def fetch(path: str) -> tuple[int, Any]:
        async with slowness.timeout(TIMEOUT_S):
            return await engine.request("GET", path)

    status, containers = await fetch("/containers/json")
    for container in containers if status == 200 else ():
        networks = container["NetworkSettings"]["Networks"] or {}
        if own := endpoints & {network.get("EndpointID") for network in networks.values()}:
            status, details = await fetch(f"/containers/{container['Id']}/json")
            for endpoint in own if status == 200 else ():
                yield endpoint, details
