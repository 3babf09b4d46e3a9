"""Whole clusters in virtual time: real daemons, doubles only where they touch the world (tests/lib/sim_cluster.py).

First single stories, readable one by one; then seeded ones under everything that can go wrong. SWARM_SIM_SEEDS says how many.
"""

from __future__ import annotations

import asyncio
import errno
import os
import subprocess
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from swarm_agent.core.network.kernel.netlink_format import NetlinkError
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import HostNet
from tests.lib.fake_network import FakeNodeNetwork
from tests.lib.optional import unwrap
from tests.lib.sim_chaos import SimPlan, chaos
from tests.lib.sim_checks import ClusterChecks, unsettled
from tests.lib.sim_cluster import SimCluster, simulation
from tests.lib.sim_host import ApiError
from tests.seeds import SEEDS, split_seeds

Story = Callable[[SimCluster], Awaitable[None]]


def play(story: Story, *, managers: int = 3, workers: int = 2, seed: int = 1) -> None:
    """Start a cluster, tell the story, and leave it in order."""

    async def main(cluster: SimCluster) -> None:
        await cluster.start(managers, workers)
        await story(cluster)
        await cluster.until("everything is as declared", lambda: unsettled(cluster), 120)

    with simulation(seed) as sim:
        sim.loop.after_step = ClusterChecks(sim.cluster)
        sim.run(main(sim.cluster))


def containers(cluster: SimCluster, name: str) -> list[str]:
    return [c.name for c in cluster[name].engine.running()]


def now() -> float:
    return asyncio.get_running_loop().time()


# -- becoming a cluster ---------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_three_managers_and_two_workers_join_by_token() -> None:
    async def story(c: SimCluster) -> None:
        nodes = {n.description.hostname: n for n in c.store.nodes.all()}
        assert sorted(nodes) == ["m1", "m2", "m3", "w1", "w2"]
        assert [n for n in sorted(nodes) if nodes[n].role == "manager"] == ["m1", "m2", "m3"]
        assert sorted(n.number for n in nodes.values()) == [1, 2, 3, 4, 5]

    play(story)


@pytest.mark.slow
def test_a_node_goes_on_describing_itself_after_its_network_could_not_be_read() -> None:
    async def story(c: SimCluster) -> None:
        network = c["w1"].network

        def told() -> tuple[str, ...]:
            (node,) = (n for n in c.store.nodes.all() if n.description.hostname == "w1")
            return node.description.addresses

        network.own_net = HostNet(addresses=("192.0.2.1",))
        await c.until("w1 told its address", lambda: "" if told() == ("192.0.2.1",) else str(told()), 60)
        for error in (NetlinkError(errno.ENOBUFS, "dump 26"), OSError(errno.EMFILE, "Too many open files")):
            network.fail("host_net", error)
            await c.until("the read failed", lambda: "yet to fail" if network.fails("host_net") else "", 60)
            assert told() == ("192.0.2.1",)
        network.own_net = HostNet(addresses=("192.0.2.2",))
        await c.until("w1 told the other one", lambda: "" if told() == ("192.0.2.2",) else str(told()), 60)

    play(story)


@pytest.mark.slow
def test_a_wrong_token_is_refused_and_leaves_nothing() -> None:
    async def story(c: SimCluster) -> None:
        host = c.add_host("w3")
        tokens = (await c.api("GET", "/swarm"))["JoinTokens"]
        wrong = tokens["Worker"][:-5] + "00000"
        request = {"AdvertiseAddr": host.addr, "RemoteAddrs": [f"{c['m1'].addr}:2377"], "JoinToken": wrong}
        with pytest.raises(ApiError, match="A valid join token is necessary"):
            await host.api("POST", "/swarm/join", request)
        assert host.daemon.state == "inactive"
        assert len(c.store.nodes) == 5
        del c.hosts["w3"]
        await host.kill()

    play(story)


@pytest.mark.slow
def test_a_worker_leaves_and_can_be_removed() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("web", 5)
        await c.until_running("web", 5)
        node_id = c["w2"].node_id
        await c.leave("w2")
        assert not c["w2"].engine.containers
        await c.until_running("web", 5)
        await c.api("DELETE", f"/nodes/{node_id}")
        assert c.store.nodes.get(node_id) is None

    play(story)


@pytest.mark.slow
def test_a_node_removed_by_force_takes_everything_away_and_may_join_again() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("web", 5)
        await c.until_running("web", 5)
        host = c["w2"]
        assert host.process is not None
        daemon = host.process.daemon
        await c.api("DELETE", f"/nodes/{host.node_id}", query="force=1")
        await c.until("w2 is outside", lambda: "" if daemon.state == "inactive" else daemon.state)
        await c.join(host, "Worker")
        network = daemon.host._context.network
        assert isinstance(network, FakeNodeNetwork)
        calls = [name for name, _ in network.calls]
        assert calls.count("leave") == 1
        await c.until_running("web", 5)

    play(story)


@pytest.mark.slow
def test_a_manager_leaves_and_raft_lets_it_go() -> None:
    async def story(c: SimCluster) -> None:
        leader = c.leader().name
        await c.leave(leader, force=True)
        await c.any_leader()
        assert len([n for n in c.store.nodes.all() if n.role == "manager"]) == 2

    play(story)


# -- services ----------------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_create_scale_update_remove() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("web", 5)
        await c.until_running("web", 5)
        assert all(len(containers(c, name)) == 1 for name in c.hosts)
        await c.scale("web", 8)
        await c.until_running("web", 8)
        await c.scale("web", 2)
        await c.until("two are left", lambda: unsettled(c))
        await c.set_image("web", "web:2")
        await c.until("updated", lambda: unsettled(c))
        status = c.service("web").update_status
        assert status is not None
        assert status.state == "completed"
        assert {
            h.engine.containers[t.name].body["Image"]
            for h in c.hosts.values()
            for t in c.running("web")
            if t.name in h.engine.containers
        } == {"web:2"}
        await c.remove("web")
        await c.until("removed", lambda: "tasks left" if c.tasks("web") else "")
        await c.until(
            "no container is left",
            lambda: "some" if any(h.engine.containers for h in c.hosts.values()) else "",
        )

    play(story)


@pytest.mark.slow
def test_a_follower_serves_through_the_leader() -> None:
    async def story(c: SimCluster) -> None:
        follower = next(h for h in c.hosts.values() if h.manager is not None and h is not c.leader())
        spec = {
            "Name": "web",
            "TaskTemplate": {"ContainerSpec": {"Image": "web:1"}},
            "Mode": {"Replicated": {"Replicas": 2}},
        }
        answer = await follower.api("POST", "/services/create", spec)
        assert c.service("web").id == answer["ID"]
        await c.until_running("web", 2)
        with pytest.raises(ApiError, match="Worker nodes can't be used"):
            await c["w1"].api("GET", "/services")

    play(story)


@pytest.mark.slow
def test_a_task_that_ends_is_restarted_after_its_delay() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("web", 1, TaskTemplate={"RestartPolicy": {"Delay": 3_000_000_000}})
        await c.until_running("web", 1)
        (task,) = c.running("web")
        host = c.host_of(task.node_id)
        host.engine.fail(host.engine.containers[task.name], 7)
        began = now()
        await c.until(
            "another runs", lambda: "" if c.running("web") and c.running("web")[0].id != task.id else "no"
        )
        assert 3.0 <= now() - began < 4.5
        failed = c.store.tasks.get(task.id)
        assert failed is not None
        assert failed.status.state == TaskState.FAILED
        assert failed.status.container is not None
        assert failed.status.container.exit_code == 7

    play(story)


@pytest.mark.slow
def test_stop_first_waits_for_the_old_task() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("slow", 3, "slow:1")
        await c.until_running("slow", 3)
        await c.set_image("slow", "web:1")
        await c.until("updated", lambda: unsettled(c), 60)
        stopped = {
            t.slot: t.status.finished_at for t in c.tasks("slow") if t.desired_state == TaskState.SHUTDOWN
        }
        for task in c.running("slow"):
            assert task.status.started_at >= stopped[task.slot]

    play(story)


@pytest.mark.slow
def test_an_image_nobody_has_is_said_so() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("nope", 1, "nope:1", TaskTemplate={"RestartPolicy": {"Condition": "none"}})

        def rejected() -> str:
            return "" if any(t.status.state == TaskState.REJECTED for t in c.tasks("nope")) else "not yet"

        await c.until("it is rejected", rejected)
        assert "No such image: nope:1" in c.tasks("nope")[0].status.err
        await c.remove("nope")

    play(story)


@pytest.mark.slow
def test_a_task_without_health_never_runs() -> None:
    async def story(c: SimCluster) -> None:
        check = {"Healthcheck": {"Test": ["CMD", "true"]}}
        await c.create("well", 1, "web:1", Container=check)
        await c.until_running("well", 1)
        await c.create(
            "sick", 1, "sick:1", Container=check, TaskTemplate={"RestartPolicy": {"Condition": "none"}}
        )
        await c.until(
            "it failed",
            lambda: "" if any("unhealthy" in t.status.err for t in c.tasks("sick")) else "not yet",
        )
        assert not any(t.status.started_at for t in c.tasks("sick"))
        await c.remove("sick")

    play(story)


# -- what people do to nodes -------------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_a_drained_node_is_emptied_and_gets_nothing() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("web", 5)
        await c.until_running("web", 5)
        await c.set_node("w1", Availability="drain")
        await c.until("w1 is empty", lambda: "still busy" if containers(c, "w1") else "")
        await c.scale("web", 10)
        await c.until_running("web", 10)
        assert not containers(c, "w1")
        await c.set_node("w1", Availability="active")
        await c.scale("web", 15)
        await c.until_running("web", 15)
        assert containers(c, "w1")

    play(story)


@pytest.mark.slow
def test_promote_and_demote() -> None:
    async def story(c: SimCluster) -> None:
        await c.set_node("w1", Role="manager")
        await c.until("w1 is a manager", lambda: unsettled(c))
        await c.set_node("m2", Role="worker")
        await c.until("m2 is a worker", lambda: unsettled(c))
        assert c["m2"].manager is None
        assert len(unwrap(c.leader().manager).replica.status.members) == 3
        await c["m3"].kill()
        await c.any_leader()
        await c.create("web", 3)
        await c.until_running("web", 3)
        c["m3"].start()

    play(story)


@pytest.mark.slow
def test_the_leader_is_demoted() -> None:
    async def story(c: SimCluster) -> None:
        old = c.leader().name
        await c.set_node(old, Role="worker")
        await c.until("somebody else leads", lambda: unsettled(c))
        assert c[old].manager is None

    play(story)


@pytest.mark.slow
def test_a_manager_that_was_away_accepts_a_leader_it_knows_as_a_worker() -> None:
    """It refused Raft's frames by its node table, which only those frames could have brought up to date."""

    async def story(c: SimCluster) -> None:
        away = next(h for h in c.hosts.values() if h.manager is not None and h is not c.leader())
        c.isolate(away.name)
        await c.set_node("w1", Role="manager")
        await c.until(
            "w1 is a voter",
            lambda: (
                ""
                if len(unwrap(c.leader().manager).replica.status.members) == 4 and c["w1"].manager
                else "no"
            ),
        )
        await asyncio.sleep(2.0)
        raft = unwrap(unwrap(c.leader().manager).replica.raft)
        await raft.transfer(unwrap(c["w1"].manager).settings.raft_id)
        assert (await c.any_leader(besides=away.name)).name == "w1"
        c.heal()
        await c.until("it has caught up", lambda: unsettled(c))

    play(story)


@pytest.mark.slow
def test_a_promotion_taken_back_at_once() -> None:
    """The node was left renewing its certificate for ever, without a pause, for a role it was no longer to have."""

    async def story(c: SimCluster) -> None:
        for _ in range(3):
            await c.set_node("w1", Role="manager")
            await c.set_node("w1", Role="worker")
        await c.until("w1 is a worker", lambda: unsettled(c))
        index = c.store.index
        await asyncio.sleep(5.0)
        assert c.store.index == index, "nothing is left to write"

    play(story)


# -- found by chaos, told plainly ----------------------------------------------------------------------------------------------------


@pytest.mark.slow
def test_an_update_taken_back_leaves_one_task_a_slot() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("web", 4, UpdateConfig={"Order": "start-first", "Parallelism": 0})
        await c.until_running("web", 4)
        await c.set_image("web", "slow:1")
        await asyncio.sleep(0.3)
        await c.set_image("web", "web:1")
        await c.until("four run", lambda: unsettled(c))
        await asyncio.sleep(10)
        assert len(c.running("web")) == 4

    play(story)


@pytest.mark.slow
def test_an_update_taken_back_before_the_first_task_ran_leaves_one_task_a_slot() -> None:
    """No update was said to go on, so nobody looked again once the present task ran, and the one taken back stayed."""

    async def story(c: SimCluster) -> None:
        await c.create("web", 2, "slow:1", UpdateConfig={"Order": "start-first", "Parallelism": 1})
        await asyncio.sleep(0.3)
        await c.set_image("web", "web:1")
        await asyncio.sleep(0.3)
        await c.set_image("web", "slow:1")
        await c.until("two run", lambda: unsettled(c))
        await asyncio.sleep(10)
        assert len(c.running("web")) == 2

    play(story)


@pytest.mark.slow
def test_a_stop_the_engine_refuses_is_tried_again() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("web", 5)
        await c.until_running("web", 5)
        c["w1"].engine.faults.error = 1.0
        await c.scale("web", 0)
        await asyncio.sleep(5.0)
        assert containers(c, "w1"), "it cannot have been stopped"
        on_w1 = [t for t in c.tasks("web") if t.node_id == c["w1"].node_id]
        assert [t.status.state for t in on_w1] == [TaskState.RUNNING], "and is not said to be"
        c["w1"].engine.faults.error = 0.0

    play(story)


@pytest.mark.slow
def test_clocks_of_leaders_differ() -> None:
    async def story(c: SimCluster) -> None:
        await c.create("web", 6, UpdateConfig={"Parallelism": 1, "Delay": 500_000_000})
        await c.until_running("web", 6)
        old = c.leader()
        for host in c.hosts.values():
            if host is not old:
                host.skew_ns = -5_000_000_000
        await c.set_image("web", "web:2")
        await asyncio.sleep(1.0)
        await old.stop()
        await c.any_leader()
        most = 0
        while unsettled(c) and unwrap(c.service("web").update_status).state == "updating":
            starting = [
                t
                for t in c.tasks("web")
                if t.desired_state <= TaskState.RUNNING and t.status.state < TaskState.RUNNING
            ]
            most = max(most, len(starting))
            await asyncio.sleep(0.05)
        assert most == 1, "one at a time, whoever leads"
        old.start()

    play(story)


# -- chaos ----------------------------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("seed", split_seeds(range(100, 100 + SEEDS), quick=2))
def test_chaos(seed: int) -> None:
    result = chaos(seed)
    assert result.acknowledged
    assert result.deeds


@pytest.mark.slow
def test_chaos_with_five_managers() -> None:
    for seed in range(2000, 2000 + max(1, SEEDS // 8)):
        assert chaos(seed, SimPlan(managers=5, workers=1)).acknowledged


@pytest.mark.slow
def test_a_join_cut_short_is_taken_up_again() -> None:
    """The manager had become a learner when the call broke, and stayed one."""
    assert chaos(5020, SimPlan(managers=5, workers=2, seconds=40, people=3)).acknowledged


@pytest.mark.slow
def test_the_same_seed_is_the_same_run() -> None:
    """In this process twice, and in another one that hashes differently."""
    program = "from tests.lib.sim_chaos import chaos; print(chaos(7).trace)"
    environment = {**os.environ, "PYTHONHASHSEED": "12345", "PYTHONPATH": str(Path(__file__).parents[3])}
    found = subprocess.run(
        [sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=True
    )
    first, second = chaos(7), chaos(7)
    assert first == second
    assert found.stdout.strip().splitlines()[-1] == first.trace
    assert chaos(8).trace != first.trace
