"""Measures the paths of containers' packets to other nodes: through the node network's tunnels, with small packets and with full ones.

A firewall that lets small packets pass and drops fragments, or a link with a smaller MTU in between, is visible only with full ones.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

from swarm_agent.network.host.probe import Echoes
from swarm_agent.network.model.contract import NetworkView
from swarm_agent.objects.examination import PathReport

TRIES = 4
WAIT_S = 0.25  # for the answers to each try
POLL_S = 0.01
HEADERS = 28  # of IP and ICMP


async def measure(open_echoes: Callable[[], Echoes], view: NetworkView) -> tuple[PathReport, ...]:
    """The paths to all peers, in the order of their numbers. Takes two seconds if some do not answer.

    Raises:
        OSError: this process may not send echo requests.
    """
    nodes = {view.underlay.gateway(p.number): p.node_id for p in view.peers if p.node_id != view.node_id}
    if not nodes:
        return ()
    echoes = open_echoes()
    try:
        small = await _answers(echoes, nodes, 0)
        large = await _answers(echoes, small, view.mtu - HEADERS)
    finally:
        echoes.close()
    return tuple(
        PathReport(node_id=node_id, latency=small.get(address), large=address in large)
        for address, node_id in nodes.items()
    )


async def _answers(echoes: Echoes, addresses: Iterable[str], size: int) -> dict[str, float]:
    """The latency of each address that answers, in seconds."""
    left, found = set(addresses), dict[str, float]()
    for _ in range(TRIES):
        for address in sorted(left):
            echoes.ask(address, size)
        for _ in range(round(WAIT_S / POLL_S)):
            if not left:
                return found
            await asyncio.sleep(POLL_S)
            answered = {a: latency for a, latency in echoes.answered().items() if a in left}
            found |= answered
            left -= answered.keys()
    return found
