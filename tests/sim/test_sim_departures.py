"""Nodes that leave after their data, with real daemons: nothing is lost, and the swarm keeps its quorum."""

from __future__ import annotations

import asyncio

import pytest

from tests.lib.sim_host import ApiError
from tests.lib.sim_site import ROUTE, simulate

slow = pytest.mark.slow
OLD, NEW = ("m1", "m2", "m3"), ("n1", "n2", "n3")
REQUIRE = {"swarm-agent.volume-affinity": "require"}
MOVE_STEPS = ("check", "image", "copy", "stop", "seal", "sync", "activate", "start")


@pytest.fixture(autouse=True)
def _without_threads(monkeypatch):
    async def inline(function, *arguments):
        return function(*arguments)

    monkeypatch.setattr(asyncio, "to_thread", inline)


def list_codes(plan):
    return sorted(one["Code"] for one in plan["Obstacles"])


def test_all_managers_are_replaced_and_then_shrink_to_one():
    async def scenario(site):
        await site.start()
        await site.deploy()
        await site.add_hosts(*NEW)
        (transfer,) = (await site.plan(*OLD))["Transfers"]
        assert len(transfer["Volumes"]) == 3
        assert not any(node.departure for node in site.cluster.store.nodes.all())
        assert (await site.depart(*OLD))["Changed"]
        assert not (await site.depart(*OLD))["Changed"]
        ids = [site.cluster[host].node_id for host in OLD]
        await site.until_only(*NEW)
        assert site.list_owners() == [transfer["Target"]]
        assert not (await site.depart(*ids))["Nodes"]
        last = min(set(NEW) - {transfer["Target"]})
        await site.depart(*(set(NEW) - {last}))
        await site.until_only(last)
        assert site.list_owners() == [last]
        assert len(site.cluster.running("shop_proxy")) == 2
        assert [len(pauses) for pauses in site.pauses.values()] == [2, 2, 2]
        assert max(map(max, site.pauses.values())) < 30
        assert [host.name for host in site.cluster.hosts.values() if host.node_id] == [last]

    simulate(scenario)


def test_data_without_a_running_task_moves_too():
    async def scenario(site):
        cluster = site.cluster
        await site.start(1, 1)
        await site.create("paused", "paused", on="w1", labels=REQUIRE)
        await site.create("job", "report", on="w1", Mode={"ReplicatedJob": {}})
        await site.create("shards", "shard-{{.Task.Slot}}", on="w1", replicas=2, labels=REQUIRE)
        await site.create("gone", "unused", on="w1")
        await cluster.scale("paused", 0)
        await cluster.scale("shards", 1)
        await cluster.remove("gone")
        for container in cluster["w1"].engine.running():
            if container.name.startswith("job."):
                cluster["w1"].engine.fail(container, 0)
        await asyncio.sleep(5)
        started = await site.depart("w1")
        moved = sorted(name for one in started["Transfers"] for name in one["Volumes"])
        assert moved == ["paused", "report", "shard-1", "shard-2"]
        assert started["Notes"] == ["w1 keeps volumes that no task needs there: unused"]
        await site.until_only("m1")
        await cluster.scale("paused", 1)
        await cluster.scale("shards", 2)
        await site.until("they run", lambda: cluster.running("paused") and cluster.running("shards")[1:])
        await asyncio.sleep(1)
        assert site.storages["m1"].read("report") == site.history["report"]

    simulate(scenario)


def test_all_obstacles_are_reported_before_anything_moves():
    async def scenario(site):
        cluster = site.cluster
        only_w1 = {"Placement": {"Constraints": ["node.hostname==w1"]}}
        await site.start(1, 1)
        await site.create("movable", "movable", "/var/run/docker.sock", "/etc/localtime", on="w1")
        await site.create("logs", "/srv/logs", on="w1")
        await site.create("tied", "tied", labels=REQUIRE, TaskTemplate=only_w1)
        await site.create("stateless", TaskTemplate=only_w1)
        await site.create("agent", "positions", Mode={"Global": {}}, TaskTemplate=only_w1)
        assert list_codes(await site.plan("w1")) == ["global-volume", "host-path", "no-node", "no-target"]
        assert list_codes(await site.plan("w1", LeaveData=True)) == ["no-node", "no-target"]
        assert "managers" in list_codes(await site.plan("m1"))
        with pytest.raises(ApiError, match=r"(?s)no node was removed.*/srv/logs.*--leave-data.*requires w1"):
            await site.depart("w1")
        await asyncio.sleep(3)
        assert not (await site.show())["Nodes"]
        assert site.list_owners() == ["w1"]
        await cluster.remove("tied")
        await cluster.remove("stateless")
        notes = (await site.depart("w1", LeaveData=True))["Notes"]
        assert "host path /srv/logs stays on w1, and its tasks start elsewhere without it" in notes
        await site.until_only("m1")
        assert site.list_owners() == ["m1"]

    simulate(scenario)


def test_plan_counts_the_room_of_all_moves_and_assumed_hosts():
    async def scenario(site):
        await site.start(1, 2)
        memory = max(node.description.memory_bytes for node in site.cluster.store.nodes.all())
        large = {"Resources": {"Reservations": {"MemoryBytes": memory * 2 // 3}}}
        await site.create("a", "data-a", on="w1", TaskTemplate=large)
        await site.create("b", "data-b", on="w2", TaskTemplate=large)
        assert not (await site.plan("w1"))["Obstacles"]
        (obstacle,) = (await site.plan("w1", "w2"))["Obstacles"]
        assert "b.1 cannot run on m1: requests" in obstacle["Text"]
        plan = await site.plan("w1", "w2", Assume=[{"Hostname": "new"}])
        assert (list_codes(plan), {one["Target"] for one in plan["Transfers"]}) == ([], {"m1", "new"})
        assert list_codes(await site.plan("w1", "w2")) == ["no-target"]
        for body in ({}, {"Absent": ["w9"]}, {"Absent": ["w1"], "Lost": ["w1"]}, {"Absent": "w1"}):
            with pytest.raises(ApiError) as refusal:
                await site.cluster.api("POST", ROUTE, body)
            assert refusal.value.status in (400, 404)

    simulate(scenario)


def test_failed_move_is_reported_and_retried():
    async def scenario(site):
        cluster = site.cluster
        await site.start(1, 1)
        await site.create("db", "data", on="w1")
        site.storages["m1"].errors["pull"] = "no space left on device"
        await site.depart("w1")
        await site.until("it fails", lambda: cluster.store.nodes.get(cluster["w1"].node_id).departure.problem)
        (transfer,) = (await site.show())["Transfers"]
        assert (transfer["State"], transfer["Error"]) == ("failed", "copy on m1: no space left on device")
        assert "no space left" in (await site.list_findings("DEPARTURE_STUCK"))[0]
        assert not site.pauses
        (container,) = cluster["w1"].engine.running()
        cluster["w1"].engine.fail(container, 1)
        await site.create("new", "new-{{.Task.Slot}}", replicas=2)
        await site.until("it restarts with its data", lambda: site.list_owners("data") == ["w1"])
        assert site.list_owners("new") == ["m1"]
        site.storages["m1"].errors.clear()
        await site.until_only("m1")

    simulate(scenario)


def test_cancellation_keeps_the_node_and_undoes_its_drain():
    async def scenario(site):
        cluster = site.cluster
        await site.start(1, 1)
        await site.create("app", on="w1", image="slow:1")
        await site.depart("w1")
        await asyncio.sleep(0.2)
        (node,) = (await site.show())["Nodes"]
        assert (node["Step"], node["Waiting"]) == ("drain", "app.1 still runs on it")
        assert (await cluster.api("GET", "/nodes/w1"))["Status"]["Departure"] == "absent"
        assert (await cluster.api("DELETE", ROUTE, query="node=w1"))["Changed"]
        assert not (await cluster.api("DELETE", ROUTE))["Changed"]
        await cluster.create("web", 2)
        await cluster.until_running("web", 2)
        assert cluster["w1"].node_id in {task.node_id for task in cluster.running("web")}
        entries = await cluster.api("GET", "/swarm-agent/audit")
        assert sum("departure" in c.get("Fields", ()) for e in entries for c in e.get("Changes", ())) == 2

    simulate(scenario)
