"""The leader waits for the one node whose restart was announced, and only for the stated time."""

import asyncio

import pytest

from swarm_agent.core.control.slot_states import StateReason, classify_slot
from swarm_agent.core.dispatcher.liveness import UNREACHABLE_S
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.leases import LONG_FENCE_S, LONG_LEASE_S
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError
from tests.sim.data.test_fencing import running
from tests.sim.diagnostics.test_sim_doctor import asked

SECONDS = 100  # more than an agent can request when it stops


def play(story, managers=3, workers=1):
    async def start(cluster):
        await cluster.start(managers, workers)
        await story(cluster)

    with simulation(1) as sim:
        sim.run(start(sim.cluster))


async def announce(host, seconds=SECONDS):
    await host.api("POST", "/swarm-agent/announce-restart", query=f"seconds={seconds}")


async def measure_time_to_down(cluster, node_id):
    clock = asyncio.get_running_loop().time
    began = clock()

    def trouble():
        is_down = cluster.leading() and cluster.store.nodes.get(node_id).status.state == NodeState.DOWN
        return "" if is_down else "it is not"

    await cluster.until("the node is down", trouble, 2 * SECONDS)
    return clock() - began


async def update_swarm(cluster, **changes):
    swarm = await cluster.api("GET", "/swarm")
    await cluster.api(
        "POST", "/swarm/update", swarm["Spec"] | changes, f"version={swarm['Version']['Index']}"
    )


@pytest.mark.slow
def test_only_the_announced_node_is_awaited_and_only_for_the_stated_time():
    async def story(cluster):
        restarted, other = cluster["w1"].node_id, cluster["w2"].node_id
        await announce(cluster["w1"])
        await asyncio.sleep(3)  # its heartbeats do not revoke the announcement
        await cluster["w1"].stop()
        await cluster["w2"].power_cut()
        assert await measure_time_to_down(cluster, other) < 5
        assert SECONDS - 10 < await measure_time_to_down(cluster, restarted) < SECONDS

    play(story, 1, 2)


@pytest.mark.slow
@pytest.mark.parametrize("event", ["leader stops", "leader is killed", "election before", "election after"])
def test_announcement_survives_a_change_of_leader(event):
    async def story(cluster):
        leader = cluster.leader()
        host = leader if event.startswith("leader") else cluster["w1"]
        node_id = host.node_id
        await announce(host)
        if event == "election before":
            await leader.kill()
            await asyncio.sleep(8)
        await (host.stop() if event == "leader stops" else host.kill())
        if event == "election after":
            await leader.kill()
        assert SECONDS - 10 < await measure_time_to_down(cluster, node_id) < SECONDS + 10

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("event", ["worker", "leader", "while its agent is stopped"])
def test_announcement_does_not_excuse_a_host_without_power(event):
    async def story(cluster):
        host = cluster.leader() if event == "leader" else cluster["w1"]
        node_id = host.node_id
        await announce(host)
        if event == "while its agent is stopped":
            await host.stop()
            await asyncio.sleep(2 * UNREACHABLE_S)
        await host.power_cut()
        assert UNREACHABLE_S < await measure_time_to_down(cluster, node_id) < 2 * UNREACHABLE_S

    play(story, 3 if event == "leader" else 1)


def test_short_losses_of_probes_do_not_end_an_announcement():
    async def story(cluster):
        leader, host = cluster["m1"], cluster["w1"]
        node = cluster.store.nodes.get(host.node_id)
        await announce(host)
        await host.stop()
        for _ in range(3):
            leader.path_limits[leader.network.view.underlay.gateway(node.number)] = 0
            await asyncio.sleep(UNREACHABLE_S / 2)
            leader.path_limits.clear()
            await asyncio.sleep(3)
        assert cluster.store.nodes.get(node.id).status.state == NodeState.READY

    play(story, 1)


@pytest.mark.parametrize("ending", ["return", "timeout"])
def test_announcement_ends_by_itself(ending):
    async def story(cluster):
        host = cluster["w1"]
        node_id = host.node_id
        await announce(host, SECONDS if ending == "return" else 5)
        if ending == "return":
            await host.stop()
            host.start()
        await asyncio.sleep(8)
        assert cluster.store.nodes.get(node_id).status.pause == 0
        await host.power_cut()
        assert await measure_time_to_down(cluster, node_id) < 5

    play(story, 1, 1)


def classify(cluster, name):
    store, service = cluster.store, cluster.service(name)
    return classify_slot(store, service, list(store.tasks.by("service", service.id)), store.now).reason


@pytest.mark.slow
def test_restart_that_outlasts_the_long_lease_ends_only_leased_tasks():
    async def story(cluster):
        await cluster.create("web", TaskTemplate={"Placement": {"Constraints": ["node.role == worker"]}})
        await cluster.until_running("web", 1)
        unleased = cluster["w1"].engine.running()
        host = await running(cluster)
        containers = host.engine.running()
        await announce(host)
        await host.stop()
        await asyncio.sleep(LONG_LEASE_S - 3)
        assert host.engine.running() == containers
        assert classify(cluster, "db") == StateReason.RUNNING
        await asyncio.sleep(LONG_FENCE_S - LONG_LEASE_S + 5)
        assert host.engine.running() == unleased
        assert (classify(cluster, "db"), classify(cluster, "web")) == (
            StateReason.NODE_LOST,
            StateReason.RUNNING,
        )
        host.start()
        await asyncio.sleep(10)
        assert classify(cluster, "db") == StateReason.RUNNING
        assert unleased[0].running

    play(story)


@pytest.mark.parametrize("seconds", ["x", 301])
def test_refused_announcement_changes_nothing(seconds):
    async def story(cluster):
        node_id = cluster["w1"].node_id
        with pytest.raises(ApiError) as raised:
            await announce(cluster["w1"], seconds)
        assert raised.value.status == 400
        await cluster["w1"].power_cut()
        assert await measure_time_to_down(cluster, node_id) < 5

    play(story, 1, 1)


def test_announcement_without_a_leader_times_out():
    async def story(cluster):
        await cluster["m1"].kill()
        with pytest.raises(ApiError, match="no leader has confirmed"):
            await announce(cluster["w1"])

    play(story, 1, 1)


def test_doctor_notes_a_period_that_a_playbook_has_left():
    async def story(cluster):
        await update_swarm(cluster, Dispatcher={"HeartbeatPeriod": 300 * 10**9})
        assert "Notes" not in await cluster.api("GET", "/swarm-agent/doctor")
        await update_swarm(cluster, Labels={"swarm-agent-saved-heartbeat": "5000000000"})
        report = await cluster.api("GET", "/swarm-agent/doctor")
        assert report["Findings"] == []
        assert "heartbeat period" in report["Notes"][0]

    play(story, 1, 0)


@pytest.mark.parametrize("autolock", [True, False])
def test_advice_for_a_down_manager_begins_with_unlock_under_autolock(autolock):
    async def story(cluster):
        await update_swarm(cluster, EncryptionConfig={"AutoLockManagers": autolock})
        await cluster["m3"].kill()
        await cluster["w1"].kill()
        await asyncio.sleep(10)
        found = {one["Node"]: one for one in await asked(cluster) if one["Code"] == "NODE_DOWN"}
        assert found["m3"]["What"].startswith("the node is locked or down") == autolock
        assert found["m3"]["Do"].startswith("docker swarm unlock on m3") == autolock
        assert "lock" not in found["w1"]["What"] + found["w1"]["Do"]

    play(story)
