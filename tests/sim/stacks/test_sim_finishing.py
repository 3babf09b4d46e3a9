"""A service without ``restart:`` finishes when it exits with 0 by itself, and in no other way."""

import asyncio
import base64
import json

import pytest

from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.stacks.deployments.service_state import classify_service, summarize_service
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import simulation
from tests.sim.core.test_sim_shutdown import power_off
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

DB = {"image": "db:1", "volumes": ["data:/data"]}
SEED = {"image": "seed:1"}


def play(story, **programs):
    async def run(c):
        await c.start(1, 0)
        named = {"db_1": Program(stop_s=8), "seed_1": Program(runs_s=0.01), **programs}
        images = {name.replace("_", ":"): program for name, program in named.items()}
        c["m1"].engine.registry = {**c["m1"].engine.registry, **images}
        await c.until("the level", lambda: "" if c.store.feature_level == features.CURRENT else "lower")
        await c.set_node("m1", Labels={"swarm-agent.proxy": "true"})
        await story(c)

    with simulation(1) as sim:
        sim.run(run(sim.cluster))


async def deploy(c, *, guarded=False, prune=False, **services):
    """Deploy a Compose file with the recommended defaults, and return the outcome."""
    file = json.dumps({"x-swarm-defaults": "recommended", "services": services, "volumes": {"data": {}}})
    contents = {"/c": base64.b64encode(file.encode()).decode()}
    body = {"Files": ["/c"], "Contents": contents, "Name": "shop", "Digests": False}
    spec = (await c.api("POST", "/swarm-agent/compose", body))["Spec"]
    request = {"Spec": spec, "RollbackOnFailure": guarded, "Prune": prune}
    done = await c.api("POST", "/swarm-agent/stacks/shop/deploy", request)
    async with asyncio.timeout(3600):
        while True:
            stack = await c.api("GET", "/swarm-agent/stacks/shop", query=f"change={done['Change']}")
            if stack["Outcome"]["State"] != "pending":
                return stack["Outcome"]
            await asyncio.sleep(2)


def list_states(c, name):
    return [task.status.state for task in c.tasks(f"shop_{name}")]


async def reboot(c):
    await power_off(c["m1"])
    c["m1"].start()
    await c.any_leader()


@pytest.mark.slow
def test_seed_runs_once_through_deployments_and_a_reboot():
    async def story(c):
        services = {"seed": SEED, "web": {"image": "web:1", "depends_on": ["seed"]}}
        for _ in range(2):
            assert (await deploy(c, **services))["State"] == "succeeded"
            await reboot(c)
            await asyncio.sleep(40)
            assert (list_states(c, "seed"), len(c.running("shop_web"))) == ([TaskState.COMPLETE], 1)
        (seed,) = c.store.services.by("name", "shop_seed")
        state = classify_service(c.store, seed, c.store.now)
        assert summarize_service(seed, state, c.store.now).state == "completed"
        assert "shop_seed" not in json.dumps(await c.api("GET", "/swarm-agent/findings"))
        assert (await deploy(c, seed={**SEED, "command": "more"}))["State"] == "succeeded"
        await c.api("POST", "/swarm-agent/stacks/shop/rollback", {})
        await asyncio.sleep(20)
        assert list_states(c, "seed") == [TaskState.COMPLETE] * 2

    play(story)


async def stop(c, container):
    await c["m1"].engine.answer("POST", f"/containers/{container.id}/stop", {}, None)


async def restart_engine(c, container):
    """The engine's stream ends a moment after the exit, and has reported no signal."""
    engine = c["m1"].engine
    engine.fail(container, 0)
    await asyncio.sleep(0.3)
    engine.go_down()
    await asyncio.sleep(3)
    engine.come_up()


async def stop_without_agent(c, container):
    await c["m1"].kill()
    await stop(c, container)
    c["m1"].start()


async def signal_without_agent(c, container):
    """The new agent sees the exit, but has missed the signal."""
    await c["m1"].kill()
    c["m1"].start()
    await asyncio.sleep(20)
    c["m1"].engine.fail(container, 0)


async def exit_during_shutdown(c, container):
    c["m1"].daemon.member.workload.worker.must_halt = lambda _task_id: True
    c["m1"].engine.fail(container, 0)
    await asyncio.sleep(3)
    await reboot(c)


async def shut_down(c, _container):
    await reboot(c)


@pytest.mark.slow
@pytest.mark.parametrize(
    "prompt",
    [stop, restart_engine, shut_down, exit_during_shutdown, stop_without_agent, signal_without_agent],
)
def test_database_returns_after_a_prompted_exit(prompt):
    async def story(c):
        await deploy(c, db=DB)
        (container,) = c["m1"].engine.running()
        await prompt(c, container)
        assert (container.running, container.exit_code) == (False, 0)
        await c.until("a new task runs", lambda: "" if c["m1"].engine.running() else "none does", 90)

    play(story)


@pytest.mark.slow
def test_failed_seed_is_restarted():
    async def story(c):
        assert (await deploy(c, seed=SEED))["State"] == "failed"
        assert list_states(c, "seed").count(TaskState.FAILED) > 1

    play(story, seed_1=Program(runs_s=1, exit_code=1))


@pytest.mark.slow
@pytest.mark.parametrize(("passes_after_s", "is_restarted"), [(1, True), (1e9, False)])
def test_health_check_of_the_image_marks_a_server_once_it_has_passed(passes_after_s, is_restarted):
    async def story(c):
        await deploy(c, seed=SEED)
        await asyncio.sleep(30)
        assert (len(c.tasks("shop_seed")) > 1) == is_restarted

    config = {"Healthcheck": {"Test": ["CMD", "true"]}}
    play(story, seed_1=Program(runs_s=20, check_passes_after_s=passes_after_s, config=config))


@pytest.mark.slow
def test_worker_whose_release_exits_with_0_can_be_rolled_back():
    async def story(c):
        await deploy(c, worker={"image": "web:1"})
        await deploy(c, worker=SEED)
        await c.api("POST", "/swarm-agent/stacks/shop/rollback", {})
        await c.until_running("shop_worker", 1)

    play(story)
