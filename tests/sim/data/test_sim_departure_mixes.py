"""Departures that meet other features, other departures and other failures."""

import asyncio

import pytest

from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.images.sources import RemoteSource
from tests.lib.fake_engine import Program
from tests.lib.sim_images import MadeImage, make_layer, push
from tests.lib.sim_site import ROUTE, describe, simulate
from tests.sim.core import test_sim_keys as keys
from tests.sim.data import test_sim_lost_nodes as lost
from tests.sim.data import test_sim_volumes as volumes
from tests.sim.data.test_sim_departures import NEW, OLD, is_protected, list_codes
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

slow = pytest.mark.slow
STANDBY = {"swarm-agent.volume.standbys": "1"}


async def start_cache(site):
    """Return the volume of a task on w1, whose image declares it."""
    await site.start(1, 1)
    for host in site.cluster.hosts.values():
        host.engine.registry["cache:1"] = Program(config={"Volumes": {"/data": {}}})
    await site.create("cache", on="w1", image="cache:1")
    (name,) = site.cluster["w1"].engine.volumes
    return name


def test_volume_of_an_image_moves_before_its_host_leaves():
    async def scenario(site):
        site.is_pinned = False
        name = await start_cache(site)
        await site.depart("w1")
        await site.until("w1 has left", lambda: not site.cluster["w1"].node_id)
        assert site.cluster.store.volumes.get(name).owner == site.cluster["m1"].node_id
        assert [list(one.volumes) for one in site.cluster["m1"].engine.running()] == [[name]]

    simulate(scenario)


def test_lost_host_that_returns_keeps_its_anonymous_volumes():
    async def scenario(site):
        site.is_pinned = False
        name, host = await start_cache(site), site.cluster["w1"]
        node_id = await lost.switch_off(site.cluster, "w1")
        await lost.declare(site.cluster, "w1", LeaveData=True)
        await lost.until_removed(site.cluster, node_id)
        host.start()
        await site.until("its containers are gone", lambda: not host.engine.containers)
        assert name in host.engine.volumes

    simulate(scenario)


def test_manager_that_took_the_request_leaves_last():
    async def scenario(site):
        await site.start()
        started = await site.cluster["m1"].api("POST", ROUTE, {"Absent": ["m1", "m2"]})
        assert [node["Last"] for node in started["Nodes"]] == [True, False]
        await site.until("m1 is demoted", lambda: not site.cluster["m1"].is_manager)
        assert "m2" not in site.list_nodes()
        await site.until_only("m3")
        await asyncio.sleep(5)
        assert (await site.cluster["m1"].api("GET", "/info"))["Swarm"]["LocalNodeState"] == "inactive"

    simulate(scenario)


def test_cancellation_abandons_the_restore_of_a_lost_host():
    async def scenario(world):
        cluster, source = world.cluster, await lost.deploy(world, lost.BACKUPS, workers=2)
        world.max_loss_s = 0
        world.storages[world.other].hangs.add("fetch")
        await lost.switch_off(cluster, source)
        await lost.declare(cluster, source)
        await world.reach("fetch")
        await cluster.api("DELETE", ROUTE)
        await asyncio.sleep(2)
        assert not world.record.operation
        cluster[source].start()
        await world.settle()
        assert world.owner == source

    volumes.simulate(scenario)


async def start_with_standby(site):
    """The volume is on w1, and its standby on w2."""
    await site.start(1, 1)
    await site.cluster.set_node("m1", Availability="drain")
    await site.add_hosts("w2", role="Worker")
    await site.create("db", "data", on="w1", labels=STANDBY)
    await site.cluster.set_node("m1", Availability="drain")
    await site.until("there is a standby", lambda: is_protected(site))
    await site.add_hosts("w3", "w4", role="Worker")
    (standby,) = site.cluster.store.volumes.get("data").standbys
    assert standby.node_id == site.cluster["w2"].node_id
    site.is_pinned = False


@slow
def test_absent_node_keeps_the_last_standby_of_a_volume_whose_owner_is_down():
    async def scenario(site):
        await start_with_standby(site)
        await asyncio.gather(*(lost.switch_off(site.cluster, host) for host in ("w1", "w2")))
        assert list_codes(await site.plan("w2")) == ["last-copy"]

    simulate(scenario)


@slow
def test_data_of_a_lost_node_passes_through_its_absent_standby():
    async def scenario(site):
        await start_with_standby(site)
        first = site.history["data"][0]
        await asyncio.sleep(70)
        await lost.switch_off(site.cluster, "w1")
        await site.depart("w2", Lost=["w1"])
        await site.until_only("m1", "w3", "w4", patience_s=300)
        (owner,) = site.list_owners()
        assert first in site.storages[owner].read("data")

    simulate(scenario)


@slow
def test_source_stays_if_the_target_dies_after_the_move():
    async def scenario(site):
        cluster = site.cluster
        await site.start(1, 2)
        await site.create("db", "data", on="w1", labels={"swarm-agent.volume-affinity": "require"})
        await site.create("logs", "logs", on="w1")
        await cluster.set_node("m1", Availability="pause")
        await site.depart("w1")
        await site.until("the first move", lambda: site.list_owners("data") == ["w2"])
        await site.until("its end", lambda: not cluster.store.volumes.get("data").operation)
        site.is_pinned = False
        await cluster["w2"].power_cut()
        await asyncio.sleep(20)
        await cluster.set_node("m1", Availability="active")
        await asyncio.sleep(40)
        assert "last-copy" in list_codes(await site.show())
        cluster["w2"].start()
        await site.until_only("m1", "w2", patience_s=300)

    simulate(scenario)


@slow
def test_host_that_dies_while_absent_is_declared_lost_beside_its_rebuilt_namesake():
    async def scenario(site):
        cluster = site.cluster
        await start_with_standby(site)
        await asyncio.sleep(70)
        first = site.history["data"][0]
        for storage in site.storages.values():
            storage.hangs.add("pull")
        await site.depart("w1")
        await site.until("the move begins", site.find_move)
        node_id = await lost.switch_off(cluster, "w1")
        for storage in site.storages.values():
            storage.hangs.clear()
        await asyncio.sleep(30)
        assert list_codes(await site.show()) == ["node-down"]
        cluster["w1"].engine.containers.clear()
        cluster["w1"].engine.volumes.clear()
        await cluster["w1"].lose_state()
        await cluster.join(cluster["w1"], "Worker")
        await asyncio.sleep(10)
        assert not site.list_owners()
        await lost.declare(cluster, node_id)
        assert (await lost.until_removed(cluster, node_id))["data"]["Target"] == "w2"
        await site.until("it runs", lambda: site.list_owners() == ["w2"])
        assert first in site.storages["w2"].read("data")
        assert "w1" in site.list_nodes()

    simulate(scenario)


@slow
def test_images_of_a_manager_that_is_down_keep_it_or_are_reported_as_lost(monkeypatch):
    async def refuse(*_):
        raise Unavailable("connection refused")
        yield

    async def scenario(site):
        await site.start(1)
        await push(site.cluster["m1"], "swarm.internal/shop/web:1", MadeImage(make_layer(1)))
        monkeypatch.setattr(RemoteSource, "read", refuse)
        await site.add_hosts("n1", "n2")
        await site.cluster["m1"].power_cut()
        await site.cluster.any_leader(besides="m1")
        await asyncio.sleep(40)
        await site.depart("m1")
        await asyncio.sleep(10)
        (node,) = (await site.show())["Nodes"]
        assert "no remaining manager has a copy of image" in node["Waiting"]
        assert "only lost hosts have swarm.internal/shop/web" in (await site.depart(Lost=["m1"]))["Notes"][0]
        await site.until_only("n1", "n2")

    simulate(scenario)


@slow
def test_autolocked_managers_are_replaced_while_stacks_are_deployed():
    async def scenario(site):
        await site.start()
        await keys.update(site.cluster, autolock=True)
        await site.deploy()
        await site.add_hosts(*NEW)
        await site.depart(*OLD)
        await site.until("the move begins", site.find_move)
        service = await site.cluster.api("GET", "/services/shop_db")
        service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = ["RELEASE=2"]
        query = f"version={service['Version']['Index']}"
        await site.cluster.api("POST", "/services/shop_db/update", service["Spec"], query)
        await site.deploy({"db": describe("data:/d")}, "blog")
        assert set(site.list_owners("blog")) < set(NEW)
        await site.until_only(*NEW, patience_s=300)
        await site.until("everything runs", lambda: len(site.list_writers()) == 4)

    simulate(scenario)
