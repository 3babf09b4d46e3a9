"""A default backup target covers services without labels, and leaves their tasks and placement alone."""

import asyncio

import pytest

from tests.lib.fake_engine import Program
from tests.sim.data.backups.test_sim_stack_backups import play  # noqa: F401
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401

# ruff: noqa: F811

slow = pytest.mark.slow
LABEL = "swarm-agent.backup-target.offsite.default"


async def set_default(site, *, is_on=True):
    swarm = await site.cluster.api("GET", "/swarm")
    labels = {key: value for key, value in swarm["Spec"]["Labels"].items() if key != LABEL}
    spec = swarm["Spec"] | {"Labels": labels | ({LABEL: "true"} if is_on else {})}
    await site.cluster.api("POST", "/swarm/update", spec, f"version={swarm['Version']['Index']}")


async def create(
    site, name, volume="", image="web:1", replicas=1, *, starts=True, constraint="node.role==worker", **more
):
    """Create a service as Docker's client would."""
    mounts = [{"Type": "volume", "Source": volume, "Target": "/data"}] if volume else []
    template = {
        "ContainerSpec": {"Image": image, "Mounts": mounts},
        "Placement": {"Constraints": [constraint]},
    }
    spec = {"Name": name, "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": replicas}}, **more}
    await site.cluster.api("POST", "/services/create", spec)
    if starts:
        await site.cluster.until_running(name, replicas, 90)


def add_image(site, name, **settings):
    for storage in site.storages.values():
        storage.host.engine.registry[name] = Program(**settings)


async def wait_for_backup(site, name):
    await site.until(name, lambda: (one := site.record(name)) and one.last_backup and not one.operation, 300)


def explain(site, name):
    waiting = (task for task in site.cluster.tasks(name) if not task.node_id)
    return " ".join(reason.text for task in waiting for reason in task.reasons)


def test_setting_and_unsetting_it_touches_no_task(play):
    async def story(site):
        c = site.cluster
        add_image(site, "gitea/gitea:1")
        await create(site, "db", "rows")
        await create(site, "git", "repositories", "gitea/gitea:1")
        await create(site, "web", "copies", replicas=2)
        await create(site, "cache", "pages", Labels={"swarm-agent.volume-affinity": "prefer"})
        tasks, specs = site.list_running(), [one.spec for one in c.store.services.all()]

        await set_default(site)
        await wait_for_backup(site, "rows")
        assert [one.id for one in c.store.volumes.all()] == ["rows"]
        split, stop = await site.list_findings()
        assert "separate copies on w1, w2" in split
        assert stop.endswith("swarm-agent.volume.backup.consistency to stop")

        await set_default(site, is_on=False)
        await site.until("the end of the schedule", lambda: not site.record("rows").backup_due)
        assert (site.list_running(), [one.spec for one in c.store.services.all()]) == (tasks, specs)

    play(story)


def test_lost_volume_waits_for_a_requested_restore(play):
    async def story(site):
        c = site.cluster
        await set_default(site)
        await create(site, "db", "rows")
        await wait_for_backup(site, "rows")
        ((_, saved),), (lost,) = site.backups["rows"], site.list_writers()["rows"]
        await c[lost].power_cut()
        await site.until("the advice", lambda: "swarmctl volume restore rows" in explain(site, "db"))
        await asyncio.sleep(150)  # longer than a failover's grace period
        assert not site.list_writers()["rows"]

        await site.run("restore", "rows", Force=True)
        host = await site.wait_for_writers(1, "rows")
        assert saved
        assert (host != lost, site.storages[host].read("rows")[: len(saved)]) == (True, list(saved))

    play(story)


@slow
def test_running_backup_changes_no_placement(play):
    async def story(site):
        await create(site, "web", "copies")
        (host,) = site.list_writers()["copies"]
        site.storages[host].hangs.add("backup")
        await set_default(site)
        await site.until("the upload", lambda: any(step.action == "backup" for step in site.steps))
        await create(site, "other", "copies", constraint=f"node.hostname=={'w2' if host == 'w1' else 'w1'}")
        assert site.record("copies").operation
        assert sorted(site.list_writers()["copies"]) == ["w1", "w2"]

    play(story)


@slow
def test_shared_volume_is_restored_for_all_its_writers(play):
    async def story(site):
        await create(site, "web", "uploads")
        await create(site, "worker", "uploads")
        await set_default(site)
        await wait_for_backup(site, "uploads")
        lost = await site.wait_for_writers(2, "uploads")
        await site.cluster[lost].power_cut()
        await site.until("the loss", lambda: site.record("uploads").lost_at)
        await site.run("restore", "uploads", Force=True)
        assert await site.wait_for_writers(2, "uploads") != lost

    play(story)


@slow
@pytest.mark.parametrize(
    ("volume", "labels"),
    [("rows", {}), ("", {}), ("", {"swarm-agent.volume.backup.target": "offsite"})],
    ids=["named", "of-the-image", "of-the-image-with-label"],
)
def test_new_swarm_does_not_start_empty_beside_its_backups(play, volume, labels):
    backups = {}

    async def begin(site, *, starts):
        add_image(site, "store:1", config={"Volumes": {"/data": {}}})
        await set_default(site, is_on=not labels)
        await create(site, "db", volume, "store:1", starts=starts, Labels=labels)
        await site.until("the record", lambda: len(site.cluster.store.volumes))
        return next(iter(site.cluster.store.volumes.all())).id

    async def first(site):
        await wait_for_backup(site, await begin(site, starts=True))
        backups.update(site.backups)

    async def second(site):
        site.backups.update(backups)
        name = await begin(site, starts=False)
        await site.until("the lookup", lambda: "has backups" in explain(site, "db"))
        assert not site.list_running()
        await site.cluster.api("POST", f"/swarm-agent/volumes/{name}/restore", {})
        await site.cluster.until_running("db", 1, 90)
        ((_, saved),), (host,) = backups[name], site.list_writers()[name]
        assert site.storages[host].read(name)[: len(saved)] == list(saved)

    play(first)
    play(second)


@pytest.mark.parametrize(
    ("pause_s", "restores"),
    [(20, True), pytest.param(20, False, marks=slow), pytest.param(0, True, marks=slow)],
    ids=["restored", "empty", "before-the-report"],
)
def test_renamed_service_does_not_start_empty_on_a_deleted_volume(play, pause_s, restores):
    async def story(site):
        c = site.cluster
        await set_default(site)
        await create(site, "db", "rows")
        await wait_for_backup(site, "rows")
        (host,) = site.list_writers()["rows"]
        await c.remove("db")
        await site.until("the removal", lambda: not c[host].engine.containers)
        del c[host].engine.volumes["rows"]
        await asyncio.sleep(pause_s)

        await create(site, "renamed", "rows", starts=False)
        await site.until("the advice", lambda: "swarmctl volume restore rows" in explain(site, "renamed"))
        assert not site.list_running()
        if restores:
            await site.run("restore", "rows")
        else:
            await c.api("POST", "/swarm-agent/volumes/rows/use", {"Node": host, "AllowEmpty": True})
        await c.until_running("renamed", 1, 90)
        assert bool(site.record("rows").own_backup) == restores

    play(story)


@slow
def test_unsetting_it_releases_a_task_that_waits_for_its_repository(play):
    async def story(site):
        for storage in site.storages.values():
            storage.errors["lookup"] = "connection refused"
        await set_default(site)
        await create(site, "db", "rows", starts=False)
        await site.until("the lookup", lambda: "connection refused" in explain(site, "db"))
        await set_default(site, is_on=False)
        await site.cluster.until_running("db", 1)

    play(story)


@slow
def test_node_that_is_declared_lost_is_replaced_by_the_backup(play):
    async def story(site):
        c = site.cluster
        await create(site, "db", "rows")
        await set_default(site)
        await wait_for_backup(site, "rows")
        (lost,), owner = site.list_writers()["rows"], site.record("rows").owner
        await c[lost].power_cut()
        await site.until("the loss", lambda: site.record("rows").lost_at)
        await c.api("POST", "/swarm-agent/departures", {"Lost": [owner]})
        await site.until("the removal", lambda: not c.store.nodes.get(owner), 300)
        assert await site.wait_for_writers(1, "rows") != lost
        assert site.record("rows").results["restore"].restored

    play(story)


@slow
def test_unused_volume_of_the_same_name_does_not_bind_a_new_service(play):
    async def story(site):
        site.storages["w1"].write("rows", [-1.0])
        await site.until(
            "the report", lambda: any(n.description.volumes for n in site.cluster.store.nodes.all())
        )
        await set_default(site)
        await create(site, "db", "rows", constraint="node.hostname==w2")
        await wait_for_backup(site, "rows")
        ((_, saved),) = site.backups["rows"]
        assert (site.record("rows").hostname, -1.0 in saved) == ("w2", False)

    play(story)


@slow
def test_crashed_task_restarts_while_the_storage_is_unreachable(play):
    async def story(site):
        await create(site, "db", "rows")
        (host,) = site.list_writers()["rows"]
        engine, tasks = site.cluster[host].engine, site.list_running()
        site.storages[host].errors |= dict.fromkeys(("lookup", "backup"), "connection refused")
        await set_default(site)
        await site.until("the failure", lambda: (one := site.record("rows")) and one.results, 300)
        engine.fail(*engine.running())
        await site.until("the next task", lambda: site.list_running() - tasks)
        assert site.list_writers()["rows"] == [host]
        assert "connection refused" in " ".join(await site.list_findings())

    play(story)


@slow
def test_covered_volume_leaves_a_drained_node_by_the_advised_move(play):
    async def story(site):
        c = site.cluster
        await create(site, "db", "rows")
        await set_default(site)
        await wait_for_backup(site, "rows")
        query = f"nodes={site.record('rows').owner}"
        plan = await c.api("GET", "/swarm-agent/drain-plan", query=query)
        ((name, target),) = plan["Remedies"][0]["Moves"]
        assert f"`swarmctl volume move rows {target}`" in plan["Refusal"]
        await c.api("POST", f"/swarm-agent/volumes/{name}/move", {"Node": target})
        await site.until("the move", lambda: not site.record("rows").operation, 300)
        plan = await c.api("GET", "/swarm-agent/drain-plan", query=query)
        assert (plan["Down"], plan["Transfers"], plan["Expected"]) == ([], [], {"db": 1})

    play(story)
