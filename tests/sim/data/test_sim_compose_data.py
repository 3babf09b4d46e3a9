"""Deployments beside the containers and data folders of Docker Compose."""

import asyncio
import signal

import pytest

from swarm_agent.data.node.foreign_data.checker import DataChecker
from tests.lib.sim_host import ApiError
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401
from tests.sim.stacks.test_sim_relative_mounts import deploy, play

pytestmark = pytest.mark.slow

VOLUME = {"Type": "volume", "Source": "shop_cache", "Target": "/data"}
FOLDER = {"Type": "bind", "Source": "/srv/shop/postgres", "Target": "/data"}
POSTGRES = ["postgres", "-D", "/data/one"]
COMPOSE = {
    "com.docker.compose.project": "shop",
    "com.docker.compose.service": "db",
    "com.docker.compose.project.working_dir": "/srv/shop",
}


def db(source="cache", **more):
    return {"image": "web:1", "volumes": [f"{source}:/data"], **more}


def get_server(c):
    return list(c.hosts.values())[-1]


async def compose_up(c, mount=VOLUME, labels=COMPOSE, restart="no", command=None):
    engine = get_server(c).engine
    engine.images["web:1"] = engine.registry["web:1"]
    host = {"Mounts": [mount], "RestartPolicy": {"Name": restart}}
    body = {"Image": "web:1", "Cmd": command, "Labels": labels, "HostConfig": host}
    await engine.client().call("POST", "/containers/create", query={"name": "shop-db-1"}, body=body)
    await compose(c, "start")


async def compose(c, verb):
    await get_server(c).engine.client().call("POST", f"/containers/shop-db-1/{verb}")


async def create(c, mount=VOLUME, replicas=1):
    spec = {
        "Name": "db",
        "Mode": {"Replicated": {"Replicas": replicas}},
        "TaskTemplate": {"ContainerSpec": {"Image": "web:1", "Mounts": [mount]}},
    }
    return await c.api("POST", "/services/create", spec)


async def update(c, query="", **fields):
    shown = await c.api("GET", "/services/db")
    query = f"version={shown['Version']['Index']}{query}"
    return await c.api("POST", "/services/db/update", shown["Spec"] | fields, query)


async def list_shared(c):
    found = await c.api("GET", "/swarm-agent/doctor")
    return [str(one) for one in found["Findings"] if one["Code"] == "DATA_SHARED"]


@pytest.mark.parametrize(("mount", "source"), [(VOLUME, "cache"), (FOLDER, "/srv/shop/postgres")])
def test_deployment_is_refused_until_compose_stops(tmp_path, mount, source):
    async def story(c):
        get_server(c).paths.add(FOLDER["Source"])
        await compose_up(c, mount)
        with pytest.raises(ApiError, match=f"shop-db-1 .* {get_server(c).name} .*compose -p shop stop"):
            await deploy(c, tmp_path, db=db(source), web={"image": "web:1"})
        assert (len(c.store.services), len(c.store.stacks)) == (0, 0)
        await compose(c, "stop")
        found = await deploy(c, tmp_path, db=db(source))
        await c.until_running("shop_db", 1)
        assert await list_shared(c) == []
        await deploy(c, tmp_path, db=db(source, scale=0))
        await compose(c, "start")
        requests = [("plan", {"Spec": found["Spec"]}), ("rollback", {"To": 1, "DryRun": True})]
        for verb, body in [*requests, ("rollback", {"To": 1})]:
            with pytest.raises(ApiError, match="shop-db-1"):
                await c.api("POST", f"/swarm-agent/stacks/shop/{verb}", body)

    play(story)


def test_container_whose_process_has_survived_compose_stop_counts_as_running():
    async def story(c):
        await compose_up(c)
        engine = get_server(c).engine
        engine.faults.runtime_missing = True
        await compose(c, "stop")
        engine.faults.runtime_missing = False
        with pytest.raises(ApiError, match="shop-db-1"):
            await create(c)
        assert not engine.containers["shop-db-1"].signals

    play(story)


def test_docker_commands_are_refused():
    async def story(c):
        await compose_up(c)
        with pytest.raises(ApiError, match="shop-db-1"):
            await create(c)
        await compose(c, "stop")
        await create(c)
        await compose(c, "start")
        await update(c, Mode={"Replicated": {"Replicas": 0}})
        with pytest.raises(ApiError, match="shop-db-1"):
            await update(c, Mode={"Replicated": {"Replicas": 1}})
        with pytest.raises(ApiError, match="shop-db-1"):
            await update(c, "&rollback=previous")

    play(story)


@pytest.mark.parametrize(
    ("labels", "read_only", "is_warned"),
    [({}, False, True), (COMPOSE, True, False)],
    ids=["plain container", "read-only"],
)
def test_other_sharing_is_accepted(labels, read_only, is_warned):
    async def story(c):
        await compose_up(c, labels=labels)
        created = await create(c, VOLUME | {"ReadOnly": read_only})
        assert ("shop-db-1" in str(created["Warnings"])) == is_warned
        await c.until_running("db", 1)

    play(story)


def test_service_that_already_shares_files_keeps_working(tmp_path):
    async def story(c):
        await compose_up(c)
        await compose(c, "stop")
        await deploy(c, tmp_path, db=db())
        await c.until_running("shop_db", 1)
        (first,) = c.running("shop_db")
        await compose(c, "start")
        await deploy(c, tmp_path, db=db(environment=["A=1"]))
        await c.until("a new task", lambda: "" if {t.id for t in c.running("shop_db")} - {first.id} else "no")
        assert "shop-db-1" in (await list_shared(c))[0]

    play(story)


def test_database_waits_for_a_container_that_came_back():
    async def story(c):
        server = get_server(c)
        server.folders.databases.add("/fake/volumes/shop_cache")
        await compose_up(c, restart="always")
        await compose(c, "stop")
        assert "docker update --restart=no shop-db-1" in str((await create(c))["Warnings"])
        await c.until_running("db", 1)
        assert "after a reboot" in (await list_shared(c))[0]
        (task,) = server.engine.running()
        server.engine.fail(task)
        await compose(c, "start")
        await asyncio.sleep(60)
        assert [one.name for one in server.engine.running()] == ["shop-db-1"]
        assert any("compose -p shop stop" in one.status.err for one in c.store.tasks.all())
        assert "DATA_SHARED" in str(await c.api("GET", "/swarm-agent/findings"))
        await compose(c, "stop")
        await c.until_running("db", 1)

    play(story)


@pytest.mark.parametrize("fault", ["engine", "disk", "network"])
def test_failed_check_is_reported(tmp_path, fault):
    async def story(c):
        server = get_server(c)
        await compose_up(c)
        if fault == "engine":
            server.engine.go_down()
        elif fault == "disk":
            server.folders.inspect = lambda _: asyncio.Event().wait()
        else:
            c.isolate(server.name)
        assert f"cannot check whether containers on {server.name}" in str((await create(c))["Warnings"])
        with pytest.raises(ApiError, match=f"may have data on {server.name}"):
            await deploy(c, tmp_path, db=db("./postgres"))

    play(story)


def leave_database(c, folder="/srv/shop"):
    get_server(c).paths.add(f"{folder}/postgres")
    get_server(c).folders.databases.add(f"{folder}/postgres")


async def use_database(c, folder, path="/srv/shop/postgres", **more):
    """Follow the advice, and then return to the relative path."""
    for source in (path, "./postgres"):
        assert (await deploy(c, folder, db=db(source, **more)))["Warnings"] == []
        await asyncio.sleep(30)
        (task,) = get_server(c).engine.running()
        assert [one["Source"] for one in task.body["HostConfig"]["Mounts"]] == [path]


@pytest.mark.parametrize("state", ["running", "stopped", "down", "empty folder on a node"])
def test_laptop_does_not_start_without_the_servers_folder(tmp_path, state):
    async def story(c):
        leave_database(c)
        if state in ("running", "stopped"):
            await compose_up(c, FOLDER)
        else:
            get_server(c).folders.projects.append(("shop", "/srv/shop"))
        if state == "stopped":
            await compose(c, "stop")
        if state == "empty folder on a node":
            get_server(c).paths.add(f"{tmp_path}/postgres")
        with pytest.raises(ApiError, match=f"in /srv/shop/postgres on {get_server(c).name}") as refusal:
            await deploy(c, tmp_path, db=db("./postgres"))
        assert ("compose -p shop stop" in str(refusal.value)) == (state == "running")
        if state in ("stopped", "down"):
            await use_database(c, tmp_path)
            await c.api("DELETE", "/swarm-agent/stacks/shop")
            with pytest.raises(ApiError, match="To do without it, write a named volume"):
                await deploy(c, tmp_path, db=db("./postgres"))
            await deploy(c, tmp_path, db=db())

    play(story)


def test_second_instance_of_a_project_is_warned_once(tmp_path):
    async def story(c):
        leave_database(c)
        get_server(c).folders.projects.append(("shop", "/srv/shop"))
        for count in (1, 0):
            found = await deploy(c, tmp_path / "shop", "staging", db=db("./postgres"))
            assert sum("/srv/shop/postgres" in one for one in found["Warnings"]) == count

    play(story)


@pytest.mark.parametrize("is_removed", [False, True])
def test_empty_start_can_be_undone(tmp_path, is_removed):
    async def story(c):
        elsewhere = {"placement": {"constraints": ["node.role==manager"]}}
        await deploy(c, tmp_path / "laptop", db=db("./postgres", deploy=elsewhere))
        await c.until_running("shop_db", 1)
        folder = tmp_path / "server"
        leave_database(c, folder)
        advice = f"write {folder}/postgres in place of ./postgres"
        assert advice in (await deploy(c, folder, db=db("./postgres", deploy=elsewhere)))["Warnings"][0]
        if is_removed:
            await c.api("DELETE", "/swarm-agent/stacks/shop")
            with pytest.raises(ApiError, match=advice):
                await deploy(c, folder, db=db("./postgres"))
        labels = {"swarm-agent.leave-data": "shop_dir.postgres"}
        await use_database(c, folder, f"{folder}/postgres", deploy={"labels": labels})
        if not is_removed:
            with pytest.raises(ApiError, match=f"leave-data={folder}/postgres shop_db"):
                await c.api("POST", "/swarm-agent/stacks/shop/rollback", {"To": 1, "DryRun": True})

    play(story)


def test_database_waits_although_the_deployment_was_not_checked(tmp_path):
    async def story(c):
        server = get_server(c)
        leave_database(c)
        await compose_up(c, FOLDER, command=["postgres"])
        inspect, server.folders.inspect = server.folders.inspect, lambda _: asyncio.Event().wait()
        here = {"placement": {"constraints": [f"node.hostname=={server.name}"]}}
        await deploy(c, tmp_path, "store", pg=db(FOLDER["Source"], command=["postgres"], deploy=here))
        await asyncio.sleep(10)
        server.folders.inspect = inspect
        await asyncio.sleep(60)
        assert [one.name for one in server.engine.running()] == ["shop-db-1"]
        assert any("compose -p shop stop" in one.status.err for one in c.store.tasks.all())
        await compose(c, "stop")
        await c.until_running("store_pg", 1)

    play(story)


async def start_postgres(c, folder, source="cache"):
    """Return the task's container. Only its data keeps the service on the server."""
    await compose_up(c)
    await get_server(c).engine.client().call("DELETE", "/containers/shop-db-1", query={"force": "1"})
    get_server(c).paths.add(FOLDER["Source"])
    await asyncio.sleep(30)
    await deploy(c, folder, db=db(source, command=POSTGRES))
    await c.until_running("shop_db", 1)
    (task,) = get_server(c).engine.running()
    return task


@pytest.mark.parametrize(("mount", "source"), [(VOLUME, "cache"), (FOLDER, "/srv/shop/postgres")])
def test_task_yields_to_a_second_postgres_and_returns(tmp_path, mount, source):
    async def story(c):
        task = await start_postgres(c, tmp_path, source)
        await compose_up(c, mount, labels={}, command=POSTGRES)
        await asyncio.sleep(1)
        assert task.signals == [signal.SIGKILL]
        await asyncio.sleep(900)
        assert [one.name for host in c.hosts.values() for one in host.engine.running()] == ["shop-db-1"]
        errors = str([one.status.err for one in c.store.tasks.all()])
        assert "killed to protect its data" in errors
        assert "docker stop shop-db-1" in errors
        await compose(c, "stop")
        await c.until_running("shop_db", 1)
        assert len(get_server(c).engine.running()) == 1

    play(story)


def test_other_containers_do_not_end_a_postgres_task(tmp_path):
    async def story(c):
        task = await start_postgres(c, tmp_path)
        for mount, command in [
            (VOLUME, ["psql", "-U", "postgres"]),
            (VOLUME, ["pg_dump", "postgres"]),
            (VOLUME, ["pg_basebackup", "-U", "postgres", "-D", "/data/one"]),
            (VOLUME, ["bash"]),
            (VOLUME, ["postgres", "-D", "/data/two"]),
            (VOLUME | {"ReadOnly": True}, POSTGRES),
            (FOLDER, POSTGRES),
        ]:
            await compose_up(c, mount, command=command)
            await asyncio.sleep(5)
            assert task.running, (mount, command)
            assert "DATABASE_SHARED" not in str(await c.api("GET", "/swarm-agent/doctor"))
            await get_server(c).engine.client().call("DELETE", "/containers/shop-db-1", query={"force": "1"})

    play(story)


def test_pair_that_already_runs_is_critical_and_stays(tmp_path):
    async def story(c):
        task = await start_postgres(c, tmp_path)
        await get_server(c).kill()
        await compose_up(c, command=POSTGRES)
        get_server(c).start()
        await asyncio.sleep(90)
        found = (await c.api("GET", "/swarm-agent/doctor"))["Findings"]
        (finding,) = [one for one in found if one["Code"].endswith("_SHARED")]
        assert (finding["Code"], finding["Severity"]) == ("DATABASE_SHARED", "critical")
        assert "docker rm -f shop-db-1" in str(finding)
        await compose(c, "stop")
        await compose(c, "start")
        await asyncio.sleep(5)
        assert task.running

    play(story)


def test_check_that_hangs_kills_no_task_later(tmp_path):
    async def story(c):
        task, folders = await start_postgres(c, tmp_path), get_server(c).folders
        inspect = folders.inspect

        async def inspect_slowly(paths):
            await asyncio.sleep(30)
            return await inspect(paths)

        folders.inspect = inspect_slowly
        await compose_up(c, FOLDER | {"Source": "/fake/volumes/shop_cache"}, command=POSTGRES)
        await asyncio.sleep(60)
        folders.inspect = inspect
        await asyncio.sleep(90)
        assert task.running
        assert "DATABASE_SHARED" in str(await c.api("GET", "/swarm-agent/doctor"))

    play(story)


def test_task_yields_to_a_server_that_starts_right_after_its_check(tmp_path, monkeypatch):
    async def story(c):
        task, check_start = await start_postgres(c, tmp_path), DataChecker.check_start

        async def check_and_start_compose(*arguments):
            await check_start(*arguments)
            await compose_up(c, command=POSTGRES)
            await asyncio.sleep(1)

        monkeypatch.setattr(DataChecker, "check_start", check_and_start_compose)
        get_server(c).engine.fail(task)
        await asyncio.sleep(60)
        assert [one.name for one in get_server(c).engine.running()] == ["shop-db-1"]
        assert any("killed to protect" in one.status.err for one in c.store.tasks.all())

    play(story)
