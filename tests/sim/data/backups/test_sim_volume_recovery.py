"""A swarm is restored on new hosts: a task waits for its volume, and continues from the backup."""

import asyncio
import math

import pytest

from swarm_agent.core.objects.spec.specs import RecoverOptions
from swarm_agent.diagnostics.findings import what_if
from tests.sim.core.test_sim_life import KEY
from tests.sim.data.test_sim_volumes import BACKED_UP, PREFIX, REPLICATED, simulate

pytestmark = pytest.mark.slow


async def recover(world, labels, step, remove_nodes):
    cluster = world.cluster
    await world.deploy(labels | {f"{PREFIX}backup.schedule": "@yearly"})
    assert await world.run("backup") == ""
    if step:  # the swarm's backup then contains a running operation
        await world.request("backup")
        await world.reach(step)
    old = cluster["m1"]
    archive = b"".join(await old.process.run(old.daemon.host.backup(KEY)))
    former = [host.node_id for host in cluster.hosts.values()]
    for host in cluster.hosts.values():
        await host.power_cut()
    world.max_loss_s = math.inf  # an empty volume is still a violation

    new = cluster.add_host("m2")
    await new.process.run(new.daemon.host.recover(RecoverOptions(advertise_addr=new.addr), archive, KEY))
    await cluster.any_leader()
    for name in ("w3", "w4"):
        await cluster.join(cluster.add_host(name), "Worker")
    await world.until("the owner is lost", lambda: world.record.lost_at and not world.record.operation)
    for node_id in former if remove_nodes else ():
        await cluster.api("DELETE", f"/nodes/{node_id}", query="force=1")
    await asyncio.sleep(10)
    assert not world.owner
    assert "swarmctl volume restore data" in await world.explain()

    assert await world.run("restore", Force=not remove_nodes) == ""
    if world.record.replicated:
        await world.until(
            "a new standby", lambda: any(s.epoch == world.record.epoch for s in world.record.standbys)
        )
    assert await world.run("backup") == ""
    assert await world.list_findings() == {}


async def recover_on_blank_hosts_of_the_same_names(world):
    cluster = world.cluster
    labels = {f"{PREFIX}backup.schedule": "@yearly", f"{PREFIX}backup.consistency": "snapshot"}
    source, target = await world.deploy(BACKED_UP | REPLICATED | labels)
    assert await world.run("move", Node=target) == ""
    world.storages[target].errors["check"] = "connection refused"
    assert await world.run("backup")
    old = cluster["m1"]
    archive = b"".join(await old.process.run(old.daemon.host.backup(KEY)))
    world.storages[target].errors.clear()
    assert await world.run("backup") == ""
    latest = world.record.last_backup.id
    for host in cluster.hosts.values():
        await host.power_cut()
    world.max_loss_s = math.inf

    new = cluster.add_host("m2")
    await new.process.run(new.daemon.host.recover(RecoverOptions(advertise_addr=new.addr), archive, KEY))
    await cluster.any_leader()
    await world.until(
        "the old copy is noted", lambda: any(c.previous for c in cluster.store.volume_claims.all())
    )
    with world.accept_loss():
        for name in (source, target):
            engine, storage = cluster[name].engine, world.storages[name]
            for data in (engine.volumes, engine.containers, storage.pool, storage.snapshots):
                data.clear()
    for name in (source, target):
        await cluster[name].lose_state()
        await cluster.join(cluster[name], "Worker")
    await world.until("the owner is lost", lambda: world.record.lost_at)
    await asyncio.sleep(30)
    assert await world.run("restore", Force=True) == ""
    await asyncio.sleep(10)
    assert await world.list_findings() == {}
    assert world.record.last_backup.id == latest


def test_restored_swarm_reports_no_absent_copy_or_old_error():
    simulate(recover_on_blank_hosts_of_the_same_names)


@pytest.mark.parametrize("remove_nodes", [False, True])
@pytest.mark.parametrize(("labels", "step"), [(BACKED_UP, "backup"), (BACKED_UP | REPLICATED, "")])
def test_task_continues_from_its_backup(labels, step, remove_nodes):
    simulate(recover, labels, step, remove_nodes)


def test_due_dump_waits_for_the_task_after_a_restore():
    async def scenario(world):
        dump = {"consistency": "dump", "command": "dump", "restore-command": "load"}
        await world.deploy(BACKED_UP | {f"{PREFIX}backup.{key}": value for key, value in dump.items()})
        assert await world.run("backup") == ""
        await world.cluster[world.owner].power_cut()
        world.max_loss_s = math.inf
        await world.until("the owner is lost", lambda: world.record.lost_at and not world.record.operation)
        await asyncio.sleep(70)  # the next backup becomes due
        before = world.record.results["backup"].id
        assert await world.run("restore", Force=True) == ""
        await world.until("the backup", lambda: world.record.results["backup"].id != before)
        assert world.record.results["backup"].error == ""

    simulate(scenario)


def test_advice_promises_no_backup_that_is_not_known():
    async def scenario(world):
        await world.deploy({key: value for key, value in BACKED_UP.items() if "schedule" not in key})
        owner = world.cluster[world.owner]
        stranded = what_if.StrandedVolume("data", "db", 1, owner.name, "", "")
        assert "no backup yet" in what_if._add_recovery(world.cluster.store, stranded, world.record, 0).text
        await owner.power_cut()
        await world.until("the owner is lost", lambda: world.record.lost_at)
        await asyncio.sleep(5)
        assert "no backup of it is known" in await world.explain()

    simulate(scenario)
