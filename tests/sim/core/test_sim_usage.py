"""Usage reports on their way from nodes to any manager."""

import asyncio

from swarm_agent.core.agent.usage.cgroups import UsageCounters
from swarm_agent.core.agent.usage.usage_sampler import UsageReading
from tests.lib.sim_cluster import simulation


def read_throttled(containers):
    """Each task uses a quarter of a core, and is throttled in every period."""
    now = asyncio.get_running_loop().time()
    counters = UsageCounters(int(now * 0.25e9), 1000, periods=int(now * 10), throttled_periods=int(now * 10))
    return UsageReading(counters, dict.fromkeys(containers, counters))


async def start(cluster, managers):
    await cluster.start(managers, 1)
    for host in cluster.hosts.values():
        host.read_usage = read_throttled
    await cluster.create("web", 4, "web:1")
    await asyncio.sleep(30)


def test_usage_reaches_every_manager_without_log_entries():
    async def scenario(cluster):
        await start(cluster, 3)
        index = cluster["m1"].manager.store.index
        await asyncio.sleep(60)
        assert cluster["m1"].manager.store.index == index
        for name in ("m1", "m2", "m3"):
            (web,) = (await cluster[name].api("GET", "/swarm-agent/stats"))["Services"]
            assert (web["Cpu"], web["Memory"]) == (1, 4000)
        history = ("GET", "/swarm-agent/stats/history", None, f"ids={web['ID']}")
        assert (await cluster["m2"].api(*history))[web["ID"]][-1]["Memory"] == 4000
        findings = (await cluster.api("GET", "/swarm-agent/doctor"))["Findings"]
        assert [one["Code"] for one in findings] == ["CPU_THROTTLED"]
        await cluster.remove("web")
        assert await cluster.api(*history) == {web["ID"]: []}

    with simulation(1) as sim:
        sim.run(scenario(sim.cluster))
