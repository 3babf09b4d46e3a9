"""Data in the volumes of images through crashes, updates, rollbacks, power cuts and switches."""

import asyncio
from pathlib import Path

import pytest

from swarm_agent.core.objects import kept_volumes
from tests.lib.fake_engine import Program
from tests.sim.data.test_sim_volumes import BACKED_UP, REPLICATED, simulate
from tests.sim.stacks import test_sim_defaults
from tests.sim.stacks.test_sim_defaults import RECOMMENDED
from tests.sim.stacks.test_sim_outcomes import NO_RESTART, STACK, deploy, release, service

CONFIG = {"Volumes": {"/data": {}}}
IMAGES = {
    "db:1": Program(config=CONFIG),
    "db:2": Program(config=CONFIG, pull_s=20),
    "db:crashes": Program(config=CONFIG, healthy_after_s=1e9, runs_s=1, exit_code=1),
    "db:once": Program(config=CONFIG, runs_s=1),
    "db:bad": Program(config=CONFIG, start_error="no such program"),
}
EPHEMERAL = {"swarm-agent.ephemeral-volumes": "all"}
MAY_ROLL_BACK = RECOMMENDED | {"swarm-agent.interruptible": "true"}
WORKERS = {"Placement": {"Constraints": ["node.role == worker"]}}


def play(story):
    async def run(c):
        for name in ("m1", "w1", "w2"):
            c[name].engine.registry = {**c[name].engine.registry, **IMAGES}
        await story(c)

    test_sim_defaults.play(run, workers=2)


def database(image="db:1", labels=RECOMMENDED, replicas=1, **more):
    spec = service("db", image, labels, replicas, **more)
    spec["TaskTemplate"] |= WORKERS
    return spec


def locate(c, task):
    """Return the folders of the task's host, and the one that the task has at /data."""
    host = c.host_of(task.node_id)
    (name,) = (one["Source"] for one in host.engine.containers[task.name].mounts if one["Target"] == "/data")
    return host.files.folders, Path(host.engine.volumes[name]["Mountpoint"])


def write(c):
    for task in c.running("shop_db"):
        folders, path = locate(c, task)
        folders[path] = task.slot


def read(c):
    return sorted(folders.get(path, 0) for folders, path in (locate(c, one) for one in c.running("shop_db")))


def get_host(c):
    return c.host_of(c.running("shop_db")[0].node_id)


async def crash(c):
    engine = get_host(c).engine
    engine.fail(engine.running()[0])
    await asyncio.sleep(15)


@pytest.mark.slow
def test_data_survives_a_crash_an_update_a_rollback_a_power_cut_and_a_removal():
    async def story(c):
        await release(c, database())
        write(c)
        await crash(c)
        await release(c, database("db:2"))
        assert read(c) == [1]
        assert (await release(c, database("db:bad", MAY_ROLL_BACK), guarded=True))["State"] == "rolled back"
        await c.until_running("shop_db", 1)
        host = get_host(c)
        await host.power_cut()
        await asyncio.sleep(40)
        host.start()
        await asyncio.sleep(30)
        assert read(c) == [1]
        await c.api("DELETE", STACK)
        await asyncio.sleep(10)
        await release(c, database())
        assert read(c) == [1]

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_switch_moves_the_data_of_each_replica(order):
    async def story(c):
        swarm = await c.api("GET", "/swarm")
        spec = swarm["Spec"] | {"Orchestration": {"TaskHistoryRetentionLimit": 0}}
        await c.api("POST", "/swarm/update", spec, f"version={swarm['Version']['Index']}")
        await release(c, database(labels={}, replicas=3))
        write(c)
        await release(c, database("db:2", replicas=3, UpdateConfig={"Order": order}))
        assert read(c) == [1, 2, 3]
        await release(c, database("db:1", {"swarm-agent.defaults": "docker"}, 3))
        assert read(c) == [1, 2, 3]

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("way", ["stack", "automatic", "service"])
def test_rollback_of_the_switch_keeps_the_data(way):
    async def story(c):
        await release(c, database(labels={}))
        write(c)
        policy = {"FailureAction": "rollback" if way == "automatic" else "pause"}
        labels = RECOMMENDED if way == "service" else MAY_ROLL_BACK
        await release(c, database("db:bad", labels, UpdateConfig=policy), guarded=way == "stack")
        if way == "service":
            found = await c.api("GET", "/services/shop_db")
            query = f"version={found['Version']['Index']}&rollback=previous"
            await c.api("POST", "/services/shop_db/update", found["Spec"], query)
        await asyncio.sleep(30)
        assert read(c) == [1]
        await release(c, database("db:1", {}))
        await crash(c)
        assert read(c) == [1]

    play(story)


@pytest.mark.slow
def test_switch_waits_for_the_node_of_the_anonymous_volume():
    async def story(c):
        await release(c, database(labels={}))
        write(c)
        await asyncio.sleep(3)  # until the node's next report
        host = get_host(c)
        await host.stop()
        await deploy(c, database())
        await asyncio.sleep(60)
        host.start()
        await asyncio.sleep(40)
        assert read(c) == [1]

    play(story)


@pytest.mark.slow
def test_kept_volume_returns_when_its_path_is_no_longer_ephemeral():
    async def story(c):
        await release(c, database())
        folders, path = locate(c, c.running("shop_db")[0])
        folders[path], node = "older", c.running("shop_db")[0].node_id

        def opt_out(spec):
            spec["Labels"] |= EPHEMERAL
            spec["TaskTemplate"]["ForceUpdate"] = 1
            spec["TaskTemplate"]["Placement"] = {"Constraints": [f"node.id == {node}"]}

        await c.update("shop_db", opt_out)
        await asyncio.sleep(20)
        write(c)
        await release(c, database("db:2"))
        assert read(c) == ["older"]

    play(story)


@pytest.mark.slow
def test_scaling_down_keeps_the_first_replica():
    async def story(c):
        await release(c, database())
        write(c)
        await c.scale("shop_db", 3)
        await c.until_running("shop_db", 3)
        assert read(c) == [0, 0, 1]
        write(c)
        first = next(task for task in c.running("shop_db") if task.slot == 1)
        engine = c.host_of(first.node_id).engine
        engine.fail(engine.containers[first.name])
        await asyncio.sleep(1)  # a replica that is not running would be removed first
        for replicas in (1, 3):
            await c.scale("shop_db", replicas)
            await asyncio.sleep(20)
            assert read(c) == [1, 2, 3][:replicas]

    play(story)


def test_image_that_no_manager_can_read_starts_and_keeps_its_data():
    async def story(c):
        del c["m1"].engine.registry["db:1"]
        assert (await release(c, database()))["State"] == "succeeded"
        write(c)
        await crash(c)
        assert read(c) == [1]

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["stop", "power_cut"])
def test_database_never_runs_on_a_second_node(fault):
    """A stopped agent leaves the first server running. The other node cannot start the image."""

    async def story(c):
        spec = database("web:1")
        spec["TaskTemplate"]["ContainerSpec"]["Mounts"] = [
            {"Type": "volume", "Source": "data", "Target": "/data"}
        ]
        await release(c, spec)
        write(c)
        await asyncio.sleep(3)  # until the node's next report
        host = get_host(c)
        other = c["w2" if host is c["w1"] else "w1"]
        other.engine.faults.start_error = "no such device" if fault == "power_cut" else ""
        await getattr(host, fault)()
        await asyncio.sleep(90)
        assert (len(host.engine.running()), list(other.engine.volumes)) == (fault == "stop", [])
        host.start()
        await asyncio.sleep(40)
        assert (read(c), len(host.engine.running())) == ([1], 1)

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("labels", [BACKED_UP, REPLICATED])
def test_switch_with_volume_labels_begins_on_the_nodes_of_the_data(labels):
    async def story(world):
        c, world.is_pinned = world.cluster, False
        await c.start(1, 2)
        await c.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
        for name in ("m1", "w1", "w2"):
            c[name].engine.registry = {**c[name].engine.registry, **IMAGES}
        await release(c, database(labels={}, replicas=3))
        write(c)
        await release(c, database(labels=RECOMMENDED | labels, replicas=3))
        await asyncio.sleep(90)
        await c.until_running("shop_db", 3, 60)
        assert read(c) == [1, 2, 3]
        assert sorted(one.owner for one in c.store.volumes.all()) == sorted(
            t.node_id for t in c.running("shop_db")
        )

    simulate(story)


@pytest.mark.slow
@pytest.mark.parametrize("order", ["stop-first", "start-first"])
def test_switch_after_a_failed_release_moves_the_data_of_the_task_that_serves(order):
    async def story(c):
        check = {"Healthcheck": {"Test": ["CMD", "true"]}}
        policy = {"Order": "start-first", "FailureAction": "rollback"}
        await release(c, database(labels={}, Container=check, UpdateConfig=policy))
        write(c)
        await c.set_node("w2" if get_host(c) is c["w1"] else "w1", Availability="drain")
        await release(c, database("db:crashes", {}, Container=check, UpdateConfig=policy))
        await asyncio.sleep(20)
        assert read(c) == [1]
        await release(c, database(Container=check, UpdateConfig={"Order": order}))
        assert read(c) == [1]

    play(story)


@pytest.mark.slow
def test_migration_keeps_no_volume_and_is_not_repeated_by_a_switch():
    async def story(c):
        def build(labels):
            migration = service("migrate", "db:once", labels, TaskTemplate=NO_RESTART)
            return migration, service(
                "web", "web:1", labels | {"swarm-agent.depends-on": "migrate:completed"}
            )

        await release(c, *build({}))
        before = [task.id for task in c.tasks("shop_migrate")]
        assert (await release(c, *build(RECOMMENDED)))["State"] == "succeeded"
        assert [task.id for task in c.tasks("shop_migrate")] == before
        assert c.service("shop_migrate").kept_paths == ()

    play(story)


@pytest.mark.slow
def test_anonymous_volume_from_before_a_move_does_not_replace_the_data():
    async def story(c):
        await release(c, database(labels=EPHEMERAL))
        first = get_host(c)
        folders, path = locate(c, c.running("shop_db")[0])
        folders[path], name = "stale", "w1" if first is c["w1"] else "w2"
        await c.set_node(name, Availability="drain")
        await asyncio.sleep(20)
        await c.set_node(name, Availability="active")
        write(c)
        await release(c, database("db:2"))
        volume = locate(c, c.running("shop_db")[0])[1].name
        copy = await first.engine.client().call("POST", "/volumes/create", body={"Name": volume})
        folders[Path(copy["Mountpoint"])] = 1  # as by a move or a restore
        await asyncio.sleep(20)
        await c.api("POST", f"/swarm-agent/volumes/{volume}/use", {"Node": name})
        await asyncio.sleep(30)
        assert (get_host(c), read(c)) == (first, [1])

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("replicas", [1, 3])
def test_renamed_service_follows_its_volumes_once_the_old_tasks_have_stopped(replicas):
    async def story(c):
        for name in ("w1", "w2"):
            c[name].engine.registry["db:1"] = Program(config=CONFIG, stop_s=8)
        await release(c, database(replicas=replicas))
        write(c)
        renamed = {**database(replicas=replicas), "Name": "shop_sql"}
        source = kept_volumes.build_name("shop_db", "/data")
        mounts = [{"Type": "volume", "Source": source, "Target": "/data"}]
        renamed["TaskTemplate"]["ContainerSpec"]["Mounts"] = mounts
        await c.api("POST", f"{STACK}/deploy", {"Spec": {"Services": [renamed]}, "Prune": True})
        await c.until_running("shop_sql", replicas)
        for task in c.running("shop_sql"):
            folders, path = locate(c, task)
            assert folders.get(path) == task.slot
        assert sum(len(c[name].engine.running()) for name in ("w1", "w2")) == replicas

    play(story)
