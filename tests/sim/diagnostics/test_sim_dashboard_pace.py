"""A viewer of a busy swarm makes the leader evaluate its findings only as often as that is cheap."""

import asyncio

import pytest

from swarm_agent.diagnostics.api.dashboard import serving
from tests.lib.sim_cluster import simulation


@pytest.mark.parametrize(("query_s", "queries"), [(0.001, 20), (0.038, 5), (0.4, 2)])
def test_slow_findings_are_reused_for_up_to_five_seconds(monkeypatch, query_s, queries):
    query, began = serving.scoped_parts.query_findings, []

    async def query_slowly(backend):
        began.append(asyncio.get_running_loop().time())
        await asyncio.sleep(query_s)
        return await query(backend)

    async def story(cluster):
        await cluster.start(managers=1, workers=0)
        for _ in range(20):
            await serving.of_swarm(cluster["m1"].daemon)
            await asyncio.sleep(serving.FRESH_S + 0.001)

    monkeypatch.setattr(serving.scoped_parts, "query_findings", query_slowly)
    with simulation(1) as sim:
        sim.run(story(sim.cluster))
    assert len(began) == queries
