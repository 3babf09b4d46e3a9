"""Cause codes are stored, and agree with the sentences from which old records get theirs."""

import asyncio

from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.stored.records import Node, Service, Task
from tests.lib.fake_engine import Program
from tests.lib.sim_checks import ClusterChecks
from tests.lib.sim_cluster import simulation

ROUTE = {"swarm-agent.http.hosts": "shop.internal", "swarm-agent.http.port": "8000"}
RELEASES = {
    "crashes:1": Program(listens_after_s=1e9, runs_s=0.5, exit_code=3),
    "silent:1": Program(listens_after_s=1e9),
}


def list_codes(row):
    """Return pairs of a stored code and what the decoder makes of its sentence."""
    if isinstance(row, Task):
        return [(row.status.message_code, decoder.decode_task_message(row.status.message))]
    if isinstance(row, Node):
        return [(row.status.message_code, decoder.decode_node_message(row.status.message))]
    if isinstance(row, Service) and (status := row.update_status):
        decoded = decoder.decode_update(status.message)
        assert status.stored_cause in (None, decoded)
        return [(status.stored_cause.code if status.stored_cause else "", decoded.code)]
    return []


def test_codes_are_stored_with_their_sentences():
    seen = set()

    def record(_index, changes):
        seen.update(pair for change in changes for pair in list_codes(change.new) if any(pair))

    async def release(c, image):
        await c.set_image("web", image)
        await asyncio.sleep(60)
        return next(c.store.services.all()).update_status

    async def story(c):
        await c.start(1, 1)
        for host in c.hosts.values():
            host.engine.registry = {**host.engine.registry, **RELEASES}
        c.store.watch(record)
        await c.set_node("m1", Labels={"swarm-agent.proxy": "true"})
        await c.create(
            "web",
            1,
            Labels=ROUTE | {"swarm-agent.update.progress-deadline": "30s"},
            UpdateConfig={"Order": "start-first", "FailureAction": "rollback"},
        )
        await c.until_running("web", 1)
        for image in RELEASES:
            assert (await release(c, image)).state == "rollback_completed"
        await c["w1"].power_cut()
        await asyncio.sleep(60)
        assert sum(node.status.is_silent for node in c.store.nodes.all()) == 1

    with simulation(1) as sim:
        sim.loop.after_step = ClusterChecks(sim.cluster)
        sim.run(story(sim.cluster))
    causes = ("task_ended", "not_listening", "heartbeat_failure")
    assert seen == {(cause, cause) for cause in causes}
