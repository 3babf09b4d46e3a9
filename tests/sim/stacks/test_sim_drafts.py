"""Drafts in a swarm: through followers, across elections, and with the guards of data at the commit."""

import asyncio
import base64
import random

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects import features, limits
from swarm_agent.core.store import Group, Put
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import service_spec, simulation
from tests.lib.sim_host import ApiError

DRAFT = "/swarm-agent/drafts/one"


async def read_refusal(request):
    with pytest.raises(ApiError) as caught:
        await request
    return caught.value.status, caught.value.body.get("cause")


def find_follower(cluster):
    return next(host for host, _manager in cluster.managers() if host is not cluster.leader())


@pytest.mark.parametrize("level", [None, features.PREVIOUS])
def test_draft_works_through_any_manager_until_the_leader_changes(level):
    async def story(cluster):
        await cluster.start(3, 0)
        follower = find_follower(cluster)
        await follower.api("PUT", DRAFT)
        await follower.api("POST", f"{DRAFT}/services/create", service_spec("web", 1, "web:1"))
        assert len(await cluster.leader().api("GET", f"{DRAFT}/services")) == 1
        await follower.api("POST", DRAFT)
        await cluster.until_running("web", 1)
        await follower.api("PUT", DRAFT)
        await follower.api("DELETE", f"{DRAFT}/services/web")
        cluster.isolate(old := cluster.leader().name)
        await cluster.any_leader(besides=old)
        assert await read_refusal(follower.api("POST", DRAFT)) == (410, "draft_lost")
        assert cluster.service("web")

    with simulation(1) as sim:
        sim.cluster.feature_level = level
        sim.run(story(sim.cluster))


def test_leader_of_the_previous_release_is_named():
    async def story(cluster):
        await cluster.start(2, 0)
        daemon = cluster.leader().process.daemon
        node = cluster.store.nodes.get(daemon.node_id)
        old = replace(node, description=replace(node.description, agent_version="0.13.0"))
        await cluster.leader().process.run(daemon.propose((Group("test", (Put(old, node.version),)),)))
        await asyncio.sleep(0.5)
        assert (await read_refusal(find_follower(cluster).api("PUT", DRAFT)))[0] == 501

    with simulation(1) as sim:
        sim.cluster.feature_level = features.PREVIOUS
        sim.run(story(sim.cluster))


def test_draft_expires_after_its_last_request(monkeypatch):
    monkeypatch.setattr(limits, "DRAFT_IDLE_S", 10.0)

    async def story(cluster):
        await cluster.start(1, 0)
        await cluster.api("PUT", DRAFT)
        for _ in range(2):
            await asyncio.sleep(9)
            assert await cluster.api("GET", f"{DRAFT}/services") == []
        await asyncio.sleep(11)
        assert await read_refusal(cluster.api("GET", f"{DRAFT}/services")) == (410, "draft_lost")

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


def test_migration_that_begins_after_the_drafted_change_outdates_the_commit():
    async def story(cluster):
        await cluster.start(1, 0)
        cluster["m1"].engine.registry = {**cluster["m1"].engine.registry, "slow:1": Program(runs_s=60.0)}
        await cluster.create("db")
        await cluster.until_running("db", 1)
        await cluster.api("PUT", DRAFT)
        await cluster.api(
            "POST", f"{DRAFT}/swarm-agent/services/control", {"Action": "stop", "Services": ["db"]}
        )
        job = service_spec("migrate", 1, "slow:1")
        job |= {"Mode": {"ReplicatedJob": {}}, "Labels": {"swarm-agent.depends-on": "db"}}
        await cluster.api("POST", "/services/create", job)
        await asyncio.sleep(10)
        assert await read_refusal(cluster.api("POST", DRAFT)) == (409, "draft_outdated")
        await cluster.api("DELETE", DRAFT)
        await cluster.api("PUT", DRAFT)
        stop, path = {"Action": "stop", "Services": ["db"]}, f"{DRAFT}/swarm-agent/services/control"
        assert await read_refusal(cluster.api("POST", path, stop)) == (400, "work_in_progress")
        await cluster.api("POST", path, {**stop, "Force": True})
        await cluster.api("POST", DRAFT)
        await cluster.until_running("db", 0)

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


@pytest.mark.slow
def test_draft_that_exceeds_a_log_entry_is_committed(monkeypatch):
    async def call_without_thread(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", call_without_thread)

    async def story(cluster):
        await cluster.start(3, 0)
        await cluster.api("PUT", DRAFT)
        for number in range(8):
            data = base64.b64encode(random.Random(number).randbytes(400_000)).decode()
            await cluster.api("POST", f"{DRAFT}/secrets/create", {"Name": f"key{number}", "Data": data})
        index = cluster.store.index
        await cluster.api("POST", DRAFT)
        (version,) = {one.version for one in cluster.store.secrets.all()}
        assert (len(cluster.store.secrets), version > index + 3) == (8, True)

    with simulation(1) as sim:
        sim.run(story(sim.cluster))
