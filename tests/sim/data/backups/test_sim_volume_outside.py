"""Data that a task stores outside its volume is reported, and no operation discards it."""

import asyncio

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.stored.volume_records import OutsideData
from tests.sim.data.backups.test_sim_volume_lookup import DUMP, SNAPSHOT, STOP, get_progress, start
from tests.sim.data.test_sim_volumes import MOVES, PREFIX, REPLICATED, simulate

slow = pytest.mark.slow
INSIDE = OutsideData(path="/data/db", kind="anonymous", source="ab" * 32)
EPHEMERAL = "swarm-agent.ephemeral-volumes"
CODE = "VOLUME_DATA_OUTSIDE"


async def list_severities(world):
    found = (await world.cluster.api("GET", "/swarm-agent/doctor"))["Findings"]
    return [one["Severity"] for one in found if one["Code"] == CODE]


async def list_omitted(world):
    results = (await world.cluster.api("GET", "/swarm-agent/volumes/data"))["Results"]
    return next(result["Omitted"] for result in results if result["Kind"] == "backup")


def list_task_ids(world):
    return [task.id for task in world.cluster.tasks("db")]


def test_stop_backup_and_move_are_refused_before_the_task_stops():
    async def scenario(world):
        world.outside["data"] = (INSIDE,)
        owner, other = await world.deploy(STOP)
        tasks = list_task_ids(world)
        texts = [(await world.list_findings())[CODE], await world.explain()]
        texts += [(await get_progress(world))["Warnings"][0]]
        texts += [await world.run("backup"), await world.run("move", Node=other)]
        for text in texts:
            assert "into a named volume, and mount that at /data/db" in text
            assert f"Docker volume {INSIDE.source} on {owner}" in text
        assert (list_task_ids(world), world.backups["data"]) == (tasks, [])

    simulate(scenario)


def test_restore_is_refused_before_the_task_stops():
    async def scenario(world):
        world.outside["data"] = (replace(INSIDE, has_data=False),)
        owner, _ = await world.deploy(STOP, names=("data", "wal"))
        assert await world.run("backup") == ""
        await asyncio.sleep(5)
        world.outside["data"], tasks = (INSIDE,), list_task_ids(world)
        error = await world.run("restore")
        assert f"Docker volume {INSIDE.source} on {owner}" in error
        assert f"list the path in the label {EPHEMERAL}" in error
        assert await world.run("restore", Force=True) == error
        assert "--force" not in error
        assert (list_task_ids(world), world.record.copies) == (tasks, ())

        world.max_loss_s = 120
        await world.cluster.update("db", lambda spec: spec["Labels"].update({EPHEMERAL: "/data/db"}))
        assert await world.run("restore") == ""

    simulate(scenario)


@slow
@pytest.mark.parametrize(
    "place",
    [
        replace(INSIDE, has_data=False),
        replace(INSIDE, path="/data/node_modules"),
        replace(INSIDE, relation="around", replaces=True),
        replace(INSIDE, kind="bind"),
    ],
)
def test_other_places_do_not_prevent_a_restore(place):
    async def scenario(world):
        world.outside["data"] = (replace(INSIDE, has_data=False),)
        await world.deploy(STOP, names=("data", "wal"))
        assert await world.run("backup") == ""
        await asyncio.sleep(5)
        world.outside["data"], world.max_loss_s = (place,), 120
        assert await world.run("restore") == ""
        assert [world.cluster.store.volumes.get(name).epoch for name in ("data", "wal")] == [2, 2]

    simulate(scenario)


@slow
def test_restore_of_a_kept_copy_is_refused_too():
    async def scenario(world):
        world.outside["data"] = (replace(INSIDE, has_data=False),)
        await world.deploy(STOP)
        world.max_loss_s = 120
        assert (await world.run("backup"), await world.run("restore")) == ("", "")
        await asyncio.sleep(5)
        world.outside["data"] = (INSIDE,)
        assert "refused" in await world.run("restore", Backup=f"copy:{world.record.copies[0].name}")

    simulate(scenario)


@slow
def test_lost_volume_is_restored_without_an_inspection():
    async def scenario(world):
        world.outside["data"] = (INSIDE,)
        owner, other = await world.deploy(DUMP)
        assert await world.run("backup") == ""
        await world.cluster[owner].power_cut()
        await asyncio.sleep(40)
        world.max_loss_s = 120
        assert await world.run("restore", Force=True) == ""
        assert world.record.hostname == other

    simulate(scenario)


@slow
def test_data_written_after_the_start_is_noticed_by_the_backup():
    async def scenario(world):
        world.outside["data"] = (replace(INSIDE, has_data=False),)
        await world.deploy(STOP)
        assert await list_severities(world) == ["warning"]
        assert await world.run("backup") == ""
        assert (await list_omitted(world), await list_severities(world)) == ([], ["info"])
        world.outside["data"] = (INSIDE,)
        assert "refused" in await world.run("backup")
        assert await list_severities(world) == ["warning"]

    simulate(scenario)


@slow
@pytest.mark.parametrize(
    ("labels", "place", "omitted", "severities"),
    [
        (SNAPSHOT, INSIDE, True, ["warning"]),
        (SNAPSHOT, replace(INSIDE, kind="host"), True, ["warning"]),
        (DUMP, INSIDE, False, ["warning"]),
        (DUMP, replace(INSIDE, relation="elsewhere"), False, []),
        (STOP, replace(INSIDE, relation="elsewhere"), True, ["info"]),
        (STOP, replace(INSIDE, relation="around", replaces=True), True, ["warning"]),
        (STOP, replace(INSIDE, kind="bind"), True, ["warning"]),
        (STOP, replace(INSIDE, kind="volume", source="nfs"), True, ["warning"]),
        (STOP, replace(INSIDE, kind="volume", source="wal"), False, []),
    ],
)
def test_backup_names_what_it_leaves_out(labels, place, omitted, severities):
    async def scenario(world):
        world.outside["data"] = (place,)
        await world.deploy(labels, names=("data", "wal") if place.source == "wal" else ("data",))
        assert await world.run("backup") == ""
        assert await list_omitted(world) == ["/data/db"] * omitted
        assert await list_severities(world) == severities

    simulate(scenario)


@slow
@pytest.mark.parametrize("labels", [MOVES, REPLICATED])
def test_volume_without_backups_is_inspected_after_each_start(labels):
    async def scenario(world):
        world.outside["data"] = (INSIDE,)
        await world.deploy(labels)
        assert CODE in await world.list_findings()
        world.outside.clear()
        service = await world.cluster.api("GET", "/services/db")
        service["Spec"]["TaskTemplate"]["ForceUpdate"] = 1
        query = f"version={service['Version']['Index']}"
        await world.cluster.api("POST", "/services/db/update", service["Spec"], query=query)
        await asyncio.sleep(20)
        assert await world.list_findings() == {}

    simulate(scenario)


@pytest.mark.parametrize("is_kept", [True, False])
def test_deployment_warns_of_what_the_spec_leaves_out(is_kept):
    async def scenario(world):
        await start(world)
        nfs = {"DriverConfig": {"Name": "local", "Options": {"type": "nfs"}}}
        mounts = [
            {"Type": "volume", "Source": "data", "Target": "/data"},
            {"Type": "volume", "Target": "/data/db"},
            {"Type": "volume", "Target": "/cache"},
            {"Type": "volume", "Source": "uploads", "Target": "/uploads"},
            {"Type": "volume", "Source": "shared", "Target": "/shared", "VolumeOptions": nfs},
            {"Type": "volume", "Source": "assets", "Target": "/assets", "ReadOnly": True},
        ]
        kept = ("db_cache-2028e9_1", "db_data-db-1bdc62_1")
        ephemeral = {} if is_kept else {"swarm-agent.ephemeral-volumes": "all"}
        spec = {
            "Name": "db",
            "Labels": STOP | {f"{PREFIX}backup.volumes": "data"} | ephemeral,
            "Mode": {"Replicated": {"Replicas": 0}},
            "TaskTemplate": {"ContainerSpec": {"Image": "slow:1", "Mounts": mounts}},
        }
        warnings = (await world.cluster.api("POST", "/services/create", spec))["Warnings"]
        assert [text.split(",")[0].split(":")[0] for text in warnings] == [
            *([] if is_kept else ['/data/db is not part of volume "data"']),
            "backups leave out volume uploads",
            "backups leave out volume shared",
            *(f"backups leave out image volume {name}" for name in kept if is_kept),
        ]

    simulate(scenario)
