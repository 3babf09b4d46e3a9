"""Breaks and repairs the hosts of a site. Each function is named after its event."""

from __future__ import annotations

import asyncio

from tests.lib.sim_cluster import SimCluster
from tests.lib.sim_host import SimHost

BLACKOUT_S = 600


async def power_cut(_cluster: SimCluster, host: SimHost) -> None:
    await host.power_cut()


async def shutdown(_cluster: SimCluster, host: SimHost) -> None:
    await host.shut_down()


async def partition(cluster: SimCluster, host: SimHost) -> None:
    cluster.isolate(host.name)


async def blackout(cluster: SimCluster, host: SimHost) -> None:
    """All hosts lose power, and this one stays off."""
    others = [one for one in cluster.hosts.values() if one.process and one is not host]
    for one in (host, *others):
        await one.power_cut()
    await asyncio.sleep(BLACKOUT_S)
    for one in others:
        one.start()


async def dead_engine(_cluster: SimCluster, host: SimHost) -> None:
    host.kill_engine()


async def missing_pool(_cluster: SimCluster, host: SimHost) -> None:
    await host.power_cut()
    host.volumes.set_pool_fault("missing")
    host.start()


async def full_pool(_cluster: SimCluster, host: SimHost) -> None:
    host.volumes.set_pool_fault("full")


async def repair(cluster: SimCluster, host: SimHost) -> None:
    cluster.heal()
    host.engine.come_up()
    host.volumes.set_pool_fault("")
    if host.process is None:
        host.start()
