"""Breaks and repairs the hosts of a site. Each function is named after its event."""

from __future__ import annotations

import asyncio

from tests.lib.sim_cluster import SimCluster
from tests.lib.sim_faults import FAULTS, clone
from tests.lib.sim_host import SimHost

BLACKOUT_S = 600
_ENGINE_FAULTS = {
    "EngineDiskPressure": FAULTS["disk-full"],
    "EngineFailing": FAULTS["runtime-missing"],
    "NetworkUnavailable": FAULTS["netd-down"],
}


async def power_cut(_cluster: SimCluster, host: SimHost) -> None:
    await host.power_cut()


async def shutdown(_cluster: SimCluster, host: SimHost) -> None:
    await host.shut_down()


async def stopped_agent(_cluster: SimCluster, host: SimHost) -> None:
    await host.stop()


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


async def impair(cluster: SimCluster, host: SimHost, condition: str) -> None:
    """Cause a condition. The simulation has neither a proxy nor a pool's size, so those two are only set."""
    match condition:
        case "StateDiskPressure":
            if not host.fill_disk(0):  # a worker has no simulated disk
                host.disk_is_full = lambda: True
        case "AddressLost":
            host.addresses.set({})
            host.volumes.has_address = False
        case "ManagerFailed":
            host.raft_disk().faults.fail_sync = True
        case "ManagerUnreachable":
            if cluster.leading() is host:
                await host.process.run(host.manager.replica.raft.transfer())
                await cluster.any_leader(besides=host.name)
            cluster.net.block(f"{host.addr}:7946")
        case "DuplicateIdentity":
            await clone(cluster, host.name, f"copy{len(cluster.hosts)}")
        case "ProxyFailing" | "VolumePoolPressure":
            host.daemon.member.conditions.set(condition, "it was planted")
        case _:
            _ENGINE_FAULTS[condition].inject(host)


async def _repair_conditions(cluster: SimCluster, host: SimHost) -> None:
    host.free_disks()
    vars(host).pop("disk_is_full", None)
    host.addresses.set({host.addr: "eth0"})
    host.volumes.has_address = True
    for fault in _ENGINE_FAULTS.values():
        fault.repair(host)
    for disk in host._disks.values():
        disk.faults.fail_sync = False
    for copy in (one for name, one in cluster.hosts.items() if name.startswith("copy")):
        await copy.power_cut()
    for condition in ("ProxyFailing", "VolumePoolPressure") if host.process else ():
        host.daemon.member.conditions.set(condition, "")


async def repair(cluster: SimCluster, host: SimHost) -> None:
    await _repair_conditions(cluster, host)
    cluster.heal()
    host.engine.come_up()
    host.volumes.set_pool_fault("")
    if host.process is None:
        host.start()
