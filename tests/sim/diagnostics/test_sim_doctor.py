"""The doctor on whole clusters in virtual time: silent while people work with a healthy one, precise about what others do to its containers."""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from swarm_agent.core.agent.engine.engine_client import EngineError
from swarm_agent.core.agent.tasks.strays import LabelledContainer
from swarm_agent.core.objects.examination import Trouble
from swarm_agent.core.objects.spec.defaults import SECOND
from tests.lib.fake_engine import Container
from tests.lib.optional import unwrap
from tests.lib.sim_cluster import SimCluster, simulation
from tests.seeds import SEEDS

pytestmark = pytest.mark.slow

Plant = Callable[[SimCluster], Awaitable[None]]


async def asked(cluster: SimCluster) -> list[dict[str, str]]:
    answer = await cluster.api("GET", "/swarm-agent/doctor")
    found: list[dict[str, str]] = answer["Findings"]
    return found


@pytest.mark.parametrize("seed", range(1, SEEDS + 1))
def test_nothing_is_wrong_while_services_come_change_and_go(seed: int) -> None:
    """Also not for a moment: the doctor asks again as soon as it has its answer."""

    async def churn(cluster: SimCluster, name: str) -> None:
        for image in ("web:1", "slow:1"):
            await cluster.create(name, cluster.rng.randrange(1, 6), image)
            await asyncio.sleep(cluster.rng.uniform(0, 3))
            await cluster.scale(name, cluster.rng.randrange(8))
            await asyncio.sleep(cluster.rng.uniform(0, 3))
            await cluster.set_image(name, "web:2")
            await asyncio.sleep(cluster.rng.uniform(0, 10))
            await cluster.remove(name)

    async def story(cluster: SimCluster) -> None:
        await cluster.start(3, 2)
        work = asyncio.gather(*(churn(cluster, f"s{number}") for number in range(5)))
        examinations = 0
        while not work.done():
            assert await asked(cluster) == []
            examinations += 1
        await work
        assert examinations > 20

    with simulation(seed) as sim:
        sim.run(story(sim.cluster))


# --- what others do to containers ------------------------------------------------------------------------------------
def containers(cluster: SimCluster) -> dict[str, Container]:
    return cluster["w1"].engine.containers


async def removed(cluster: SimCluster) -> None:
    (container,) = containers(cluster).values()
    cluster["w1"].engine._delete(container, force=True, too=True)


async def restarted(cluster: SimCluster) -> None:
    (container,) = containers(cluster).values()
    await cluster["w1"].engine.meddle(container)


async def started_again(cluster: SimCluster) -> None:
    """Of a task that has ended."""
    (old,) = containers(cluster).values()
    cluster["w1"].engine.fail(old)
    await cluster.until_running("web", 1)
    await cluster["w1"].engine.meddle(old)


async def copied(cluster: SimCluster) -> None:
    """With all its labels."""
    await asyncio.sleep(1)  # engines tell only the second, and what is older than the agent is no news
    (container,) = containers(cluster).values()
    await cluster["w1"].engine._create("copy", container.body)


async def cannot_be_stopped(cluster: SimCluster) -> None:
    def refuse(method: str, path: str) -> None:
        if method in ("POST", "DELETE"):
            raise EngineError(500, "tried to kill container, but did not receive an exit event")

    cluster["w1"].engine.on_call = refuse
    await cluster.scale("web", 0)


async def engine_stopped(cluster: SimCluster) -> None:
    cluster["w1"].engine.go_down()


async def task_forgotten(cluster: SimCluster) -> None:
    """By a bug."""
    worker = unwrap(cluster["w1"].daemon.member).workload.worker
    worker.runners.clear()


async def view_forgotten(cluster: SimCluster) -> None:
    """Likewise."""
    network = cluster["w1"].network
    network.troubles["app"] = "no room for a route"


FAULTS: dict[str, tuple[Plant, str, str]] = {
    "a container is removed": (removed, "CONTAINER_CHANGED", r"container web\.1\.\w+"),
    "a container is restarted": (restarted, "CONTAINER_CHANGED", r"container web\.1\.\w+"),
    "the container of an ended task is started": (started_again, "CONTAINER_CHANGED", r"container web\.1\.\w+"),
    "a container is copied": (copied, "CONTAINER_STRAY", "container copy"),
    "a container cannot be stopped": (cannot_be_stopped, "CONTAINER_STUCK", r"container web\.1\.\w+"),
    "the engine is stopped": (engine_stopped, "ENGINE_AWAY", "Docker Engine"),
    "a task is forgotten": (task_forgotten, "STATE_DIFFERS", r"task \w+"),
    "a network cannot be repaired": (view_forgotten, "NETWORK_BROKEN", "app"),
}  # fmt: skip


@pytest.mark.parametrize("fault", FAULTS)
def test_what_happens_to_containers_is_found(fault: str) -> None:
    plant, code, entry = FAULTS[fault]

    async def story(cluster: SimCluster) -> None:
        await cluster.start(1, 1)
        await cluster.set_node("m1", Availability="drain")
        await cluster.create("web")
        await cluster.until_running("web", 1)
        assert await asked(cluster) == []
        await plant(cluster)
        found: list[dict[str, Any]] = []
        async with asyncio.timeout(60):
            while not found:
                found = await asked(cluster)
        assert [(f["Code"], f["Node"]) for f in found] == [(code, "w1")], found
        assert re.fullmatch(entry, found[0]["Entry"]), found

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


def test_a_task_that_ends_while_containers_are_listed_leaves_no_stray(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def story(cluster: SimCluster) -> None:
        await cluster.start(1, 1)
        await cluster.set_node("m1", Availability="drain")
        await asyncio.sleep(1)
        await cluster.create("web")
        await cluster.until_running("web", 1)
        worker = unwrap(cluster["w1"].daemon.member).workload.worker
        look, listed = worker._strays.look, asyncio.Event()

        async def slow() -> list[LabelledContainer]:
            found = await look()
            listed.set()
            while containers(cluster) or worker._closing:
                await asyncio.sleep(0.1)
            return found

        monkeypatch.setattr(worker._strays, "look", slow)
        worker._look.set()
        await listed.wait()
        await cluster.scale("web", 0)
        await asyncio.sleep(5)
        assert not containers(cluster)
        assert await asked(cluster) == []

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


def test_fifty_nodes_are_examined_within_five_seconds(monkeypatch: pytest.MonkeyPatch) -> None:
    """The one wrong entry is found among them. The time is that of the cluster, in which one node never answers."""

    async def never(**_) -> None:
        await asyncio.Event().wait()

    async def story(cluster: SimCluster) -> None:
        await cluster.start(3, 47)
        wrong = Trouble(code="FORWARDING_CHANGED", entry="neighbour 10.0.9.9 on vx0 in ov-app", what="gone")
        cluster["w30"].network.found = (wrong,)
        monkeypatch.setattr(cluster["w40"].network, "examine", never)
        began = asyncio.get_running_loop().time()
        found = await asked(cluster)
        assert asyncio.get_running_loop().time() - began < 5
        assert {(f["Code"], f["Node"], f["Entry"]) for f in found} == {
            (wrong.code, "w30", wrong.entry),
            ("NODE_SILENT", "w40", "agent"),
        }

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


def test_a_node_and_the_leader_compare_what_the_node_has() -> None:
    """A view that differs is told by the name of its part."""

    async def story(cluster: SimCluster) -> None:
        await cluster.start(1, 1)
        await asyncio.sleep(5)  # what is on its way replaces the digest
        feeds = unwrap(unwrap(cluster["m1"].manager).replica.leadership).dispatcher.networks
        feeds.state.part("swarm").digest += 1
        found = await asked(cluster)
        assert {(f["Code"], f["Node"], f["Entry"]) for f in found} == {
            ("STATE_DIFFERS", name, "network view, part swarm") for name in ("m1", "w1")
        }

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


def test_what_is_muted_at_one_manager_is_muted_at_all() -> None:
    """Also for the next leader. Each manager has it in its audit log."""

    async def story(cluster: SimCluster) -> None:
        await cluster.start(3, 1)
        network = cluster["w1"].network
        network.found = (Trouble(code="ROUTE_CHANGED", entry="route", what="gone"),)
        leader = cluster.leader()
        follower = next(cluster[name] for name in ("m1", "m2") if name != leader.name)
        await follower.api("POST", "/swarm-agent/mutes", {"Code": "ROUTE_CHANGED", "For": 600 * SECOND})
        for name in ("m1", "m2", "m3"):
            (mute,) = await cluster[name].api("GET", "/swarm-agent/mutes")
            assert (mute["Code"], mute["Node"]) == ("ROUTE_CHANGED", "w1")
            change = (await cluster[name].api("GET", "/swarm-agent/audit"))[-1]["Changes"][0]
            assert change["Fields"] == ["mutes.ROUTE_CHANGED w1"]
        await leader.kill()
        await cluster.any_leader(besides=leader.name)
        answer: dict[str, Any] = {"Muted": ()}
        async with asyncio.timeout(60):
            while not answer["Muted"]:  # w1 has to find the new leader first
                answer = await cluster.api("GET", "/swarm-agent/doctor")
                assert "ROUTE_CHANGED" not in {found["Code"] for found in answer["Findings"]}

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


def test_port_probe_is_passed_to_the_nodes_that_respond() -> None:
    async def story(cluster: SimCluster) -> None:
        await cluster.start(2, 2)
        ids = {node["Description"]["Hostname"]: node["ID"] for node in await cluster.api("GET", "/nodes")}
        await cluster.hosts["w2"].kill()
        jobs = {"unknown": "job", **{ids[name]: f"job of {name}" for name in ("m2", "w1", "w2")}}
        answer = await cluster.api("POST", "/swarm-agent/port-probes", {"Jobs": jobs})
        assert answer["Results"] == {ids[name]: f"{name}: job of {name}" for name in ("m2", "w1")}

    with simulation(1) as sim:
        sim.run(story(sim.cluster))


def test_a_request_is_followed_to_the_task_that_does_not_answer() -> None:
    async def story(cluster: SimCluster) -> None:
        async def ends(port: int) -> list[tuple[str, str]]:
            steps = await cluster.api(
                "GET", f"/swarm-agent/ports/{port}/trace", query="client=203.0.113.7&protocol=tcp"
            )
            return [(step["Node"], step["Says"].partition(":")[0]) for step in steps if step["Ends"]]

        await cluster.start(1, 2)
        port = {"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080}
        await cluster.create("web", 3, EndpointSpec={"Ports": [port]})
        await cluster.until_running("web", 3)
        await asyncio.sleep(5)  # until all nodes know it
        assert await ends(8080) == []
        cluster["w1"].deaf[80] = "connection refused"
        cluster["w2"].network.holders["tcp", 8080] = "nginx"
        assert sorted(await ends(8080)) == [
            ("w1", "web.1 on w1 is unreachable on port 80"),
            ("w2", "nginx is bound to the port and receives the request"),
        ]
        assert await ends(81) == [("", "no service publishes port 81/tcp")]

    with simulation(1) as sim:
        sim.run(story(sim.cluster))
