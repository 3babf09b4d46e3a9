"""What becomes of requests to a published port on this node, and whether its tasks accept them."""

from __future__ import annotations

import asyncio
import ipaddress
import os
from collections.abc import Awaitable, Callable, Mapping

from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.network.model.plan import port_plan
from swarm_agent.core.objects.examination import PortReport
from swarm_agent.core.objects.labels.handover import is_engine
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.system import slowness

CONNECT_S = 2.0

Connect = Callable[[str, int], Awaitable[str]]
"""Takes address and port; returns why no TCP connection is accepted there, or ""."""


async def connect(address: str, port: int) -> str:
    """Open a connection from the host, and close it without sending anything."""
    try:
        async with slowness.timeout(CONNECT_S):
            _, writer = await asyncio.open_connection(address, port)
    except TimeoutError:
        return f"no answer within {CONNECT_S:.0f} s"
    except OSError as err:
        return os.strerror(err.errno).lower() if err.errno else str(err)
    writer.close()
    return ""


async def port_report(
    view: NetworkView, port: PortKey, holders: Mapping[PortKey, str], connect: Connect
) -> PortReport:
    """``view``: as it was applied; ``holders``: the programs of the host that hold ports."""
    plan = port_plan(view, port)
    if plan is None:
        return PortReport(holder=holders.get(port, ""))
    own = view.underlay.subnet(view.number)
    here = [address for address in plan.backends if ipaddress.IPv4Address(address) in own]
    tried = here if port[0] == "tcp" else []
    whys = await asyncio.gather(*(connect(address, plan.target) for address in tried))
    answers = dict(zip(tried, whys, strict=True))
    overridden = plan.handover and plan.backends and is_engine(holders.get(port, ""))
    if port in holders and not overridden:  # other nodes may send requests to the tasks here all the same
        return PortReport(holder=holders[port], answers=answers)
    return PortReport(backends=plan.backends, ipv6=plan.ipv6, answers=answers)
