"""No ordinary action loses data: the user's own commands in any order, with steps that fail or hang."""

from __future__ import annotations

import asyncio
import contextlib
import os

import pytest
from msgspec.structs import replace

from swarm_agent.control.volumes import lookups, managed, operations, ownership, planning, restores
from swarm_agent.control.volumes.steps import RULES
from swarm_agent.objects.errors import SwarmError
from swarm_agent.objects.spec.specs import RecoverOptions
from tests.lib.fake_engine import _message
from tests.lib.invariants import Decisions
from tests.lib.sim_checks import ClusterChecks
from tests.lib.sim_host import ApiError
from tests.lib.sim_volumes import SimVolumes
from tests.sim.test_sim_life import KEY
from tests.sim.test_sim_volumes import (
    AUTOMATIC,
    BACKED_UP,
    GROUPED,
    MOVES,
    PREFIX,
    REPLICATED,
    GroupWorld,
    interrupt,
    simulate,
)

ON_REQUEST = BACKED_UP | {f"{PREFIX}backup.schedule": "@yearly", f"{PREFIX}backup.keep": "last=2"}
SNAPSHOT_BACKUPS = REPLICATED | {f"{PREFIX}backup.consistency": "snapshot"}
WORKERS = ("w1", "w2", "w3")
ACTIONS = (
    "verify",
    "repair",
    "check",
    "pull",
    "stage",
    "seal",
    "sync",
    "activate",
    "adopt",
    "backup",
    "forget",
    "fetch",
    "prune",
    "snapshot",
    "clone",
    "survey",
)


def delete_volumes(world, host, chosen=lambda _: True):
    """As ``docker system prune --volumes``: the volumes that no unfinished container uses."""
    engine = world.cluster[host].engine
    used = {name for c in engine.containers.values() if c.status != "exited" for name in c.volumes}
    with world.accept_loss():
        for name in sorted(set(engine.volumes) - used):
            if chosen(name):
                engine._drop_volume(name)


async def rewind(world, verb, **body):
    """Request an operation after whose success the task continues from earlier data."""
    started = await world.request(verb, **body)
    world.rewinding |= {(started["ID"], name) for name in started["Volumes"]}


def wipe(world, host):
    storage = world.storages[host.name]
    with world.accept_loss():
        for data in (host.engine.volumes, storage.pool, storage.snapshots):
            data.clear()


def give_up_standbys(world):
    """Accept the loss of the rows that only snapshots have."""
    storages = world.storages.values()
    saved = [storage.snapshots for storage in storages]
    with world.accept_loss():
        for storage in storages:
            storage.snapshots = {}
    for storage, snapshots in zip(storages, saved, strict=True):
        storage.snapshots = snapshots


async def back_up_swarm(world):
    host = world.cluster.leader()
    return b"".join(await host.process.run(host.daemon.host.backup(KEY)))


async def restore_swarm(world, archive, workers, **options):
    """Restore the swarm on a new manager. The workers reboot, and join it with their volumes."""
    cluster = world.cluster
    for host in [host for host in cluster.hosts.values() if host.process]:
        await host.power_cut()
    asyncio.get_running_loop().after_step = ClusterChecks(cluster)  # terms and tasks go back in time
    new = cluster.add_host(f"m{len(cluster.hosts)}")
    await new.process.run(
        new.daemon.host.recover(RecoverOptions(advertise_addr=new.addr, **options), archive, KEY)
    )
    await cluster.any_leader()
    for name in workers:
        await cluster[name].lose_state()
        await cluster.join(cluster[name], "Worker")


async def destroy(world, host):
    """A host fails for good, with its disk."""
    node_id = host.node_id
    await host.power_cut()
    wipe(world, host)
    await asyncio.sleep(20)
    await world.cluster.api("DELETE", f"/nodes/{node_id}", query="force=1")


async def stop_and_delete(world, host):
    await world.cluster.remove("db")
    await asyncio.sleep(10)
    delete_volumes(world, host)
    await asyncio.sleep(5)


async def prune_after_the_owners_copy_was_deleted(world):
    _, target = await world.deploy()
    assert await world.run("move", Node=target) == ""
    await stop_and_delete(world, target)
    world.rewinds.add("data")  # without labels it starts empty, with a warning
    await world.deploy()
    with contextlib.suppress(ApiError):
        await world.run("prune")


async def fail_after_the_data_was_replaced(world):
    source, _ = await world.deploy(ON_REQUEST)
    assert await world.run("backup") == ""
    world.storages[source].late_errors["activate"] = "the engine is restarting"
    await rewind(world, "restore")
    await world.settle()


async def fail_over_past_a_broken_standby(world):
    source, _ = await world.deploy(AUTOMATIC | {f"{PREFIX}standbys": "2"}, workers=3)
    world.max_loss_s = 30
    await world.cluster[source].power_cut()
    await world.until("a failover begins", lambda: world.record.operation)
    world.storages[world.cluster.host_of(world.record.operation.target).name].errors["activate"] = "full"
    await world.until("it fails", lambda: not world.record.operation)
    world.check()
    await world.until("the other standby takes over", lambda: world.owner)


async def lose_the_owner_during_a_hung_prune(world):
    first, _ = await world.deploy(AUTOMATIC, workers=3)
    world.max_loss_s = 30
    (third,) = set(WORKERS) - {first, world.cluster.host_of(world.record.standbys[0].node_id).name}
    assert await world.run("move", Node=third) == ""
    world.storages[first].hangs.add("prune")
    await world.request("prune")
    await asyncio.sleep(40)
    await world.cluster[third].power_cut()
    await world.until("a standby takes over", lambda: world.owner)


async def remove_the_label_during_a_hung_copy_into_the_pool(world):
    source, _ = await world.deploy()
    world.storages[source].hangs |= {"sync", "adopt"}
    await world.cluster.update("db", lambda spec: spec.update(Labels=REPLICATED))
    await world.until("the task stops", lambda: not world.owner)
    await asyncio.sleep(10)
    await world.cluster.update("db", lambda spec: spec.update(Labels={}))
    await world.until("the task runs again", lambda: world.owner)


async def deploy_after_a_prune(world):
    source, _ = await world.deploy(ON_REQUEST)
    assert await world.run("backup") == ""
    await stop_and_delete(world, source)
    await world.create(ON_REQUEST)
    await asyncio.sleep(15)
    world.check()
    world.rewinds.add("data")
    await world.request("use", Node=source, AllowEmpty=True)
    await world.settle()
    for _ in range(3):
        assert await world.run("backup") == ""


async def restore_two_volumes(world):
    source, target = await world.deploy(ON_REQUEST, names=("data", "wal"))
    assert await world.run("backup") == ""
    world.storages[source].errors["backup", "wal"] = "timed out"  # the latest backup is incomplete
    assert await world.run("backup")
    for node in (source, target):
        world.rewinds |= {"data", "wal"}
        assert await world.run("restore", Node=node) == ""
        assert world.owner == node


async def restore_with_one_failing_installation(world):
    source, _ = await world.deploy(ON_REQUEST, names=("data", "wal"))
    assert await world.run("backup") == ""
    world.rewinds |= {"data", "wal"}
    world.storages[source].errors["activate", "wal"] = "in use by container editor"
    await world.request("restore")
    await asyncio.sleep(40)
    assert not world.owner
    with pytest.raises(ApiError, match="replacing the data"):
        await world.request("cancel")
    await world.until("an error is shown", lambda: world.cluster.store.volumes.get("wal").operation.error)
    assert "container editor" in (await world.list_findings())["VOLUME_OPERATION_STUCK"]
    world.storages[source].errors.clear()
    await world.settle()
    assert world.record.results["restore"].error == ""


async def deploy_readers_first(world):
    await world.cluster.start(1, 3)
    mounts = [{"Type": "volume", "Source": "data", "Target": "/data", "ReadOnly": True}]
    await world.cluster.create("web", 3, Container={"Mounts": mounts})
    await world.deploy(MOVES)
    await asyncio.sleep(15)
    hosts = [world.cluster.host_of(task.node_id).name for task in world.cluster.running("web")]
    assert hosts == 3 * [world.owner], "readers use other copies"


def reject_containers(engine):
    """As an engine does that lacks the directory of a bind mount. Returns a function that undoes it."""
    answer = engine.answer

    async def reject(method, path, *rest):
        if path.endswith("/containers/create"):
            return _message(400, "bind source path does not exist")
        return await answer(method, path, *rest)

    engine.answer = reject
    return lambda: vars(engine).pop("answer", None)


@pytest.mark.parametrize(("labels", "names"), [({}, ("data", "wal")), (REPLICATED, ("data",))])
def test_task_that_the_target_rejects_returns_to_the_source(labels, names):
    async def scenario(world):
        source, target = await world.deploy(labels, names=names)
        repair = reject_containers(world.cluster[target].engine)
        error = await world.run("move", Node=target)
        assert error.endswith(f"bind source path does not exist; it has returned to {source}")
        assert world.owner == source
        repair()
        assert await world.run("move", Node=target) == ""
        assert world.owner == target

    simulate(scenario)


def test_nearly_full_pool_is_a_finding_and_its_node_still_takes_tasks(monkeypatch):
    async def scenario(world):
        owner, _ = await world.deploy(REPLICATED)
        await world.cluster[owner].kill()
        world.cluster[owner].settings.update(volume_pool="/pool", volume_port=7948)
        world.cluster[owner].start()
        await asyncio.sleep(5)
        assert "/pool is full" in (await world.list_findings())["VOLUME_POOL_FULL"]
        assert await world.run("move", Node=world.other) == await world.run("move", Node=owner) == ""

    monkeypatch.setattr(
        "swarm_agent.node.state_monitor.find_pool_shortage", lambda path, **_: f"{path} is full"
    )
    simulate(scenario)


async def copy_for_longer_than_the_timeout(world):
    _, target = await world.deploy()
    execute = world.storages[target].execute

    async def execute_slowly(step, progress):
        for count in range(90 if step.action == "pull" and not step.final else 0):
            progress(count, 90)
            await asyncio.sleep(1)
        return await execute(step, progress)

    world.storages[target].execute = execute_slowly
    await world.request("move", Node=target)
    await asyncio.sleep(60)
    await world.settle()
    assert world.owner == target


def test_progress_postpones_the_deadline(monkeypatch):
    monkeypatch.setitem(RULES, "copy", RULES["copy"]._replace(timeout=20 * 10**9))
    monkeypatch.setattr("swarm_agent.dispatcher.volume_steps.RENEWAL_S", 5)
    simulate(copy_for_longer_than_the_timeout)


async def destroy_the_owner_during_a_restore(world, onto_standby=False):
    source, _ = await world.deploy(ON_REQUEST | REPLICATED, workers=3)
    standby = world.cluster.host_of(world.record.standbys[0].node_id).name
    (third,) = set(WORKERS) - {source, standby}
    assert await world.run("backup") == ""
    await asyncio.sleep(12)
    await rewind(world, "restore", Node=standby if onto_standby else third)
    await world.reach("activate")
    await destroy(world, world.cluster[source])
    await world.settle()
    with contextlib.suppress(ApiError):
        await world.run("prune")
    world.check()
    (kept,) = (copy.snapshot for copy in world.record.copies if copy.snapshot)
    assert kept in world.storages[standby].snapshots["data"]
    assert await world.run("prune", Force=True) == ""
    assert kept not in world.storages[standby].snapshots["data"]
    assert not world.record.copies


def test_snapshot_is_kept_on_a_standby_that_becomes_the_owner():
    simulate(destroy_the_owner_during_a_restore, True)


async def prune_the_copy_that_a_task_falls_back_to(world):
    source, target = await world.deploy()
    assert await world.run("move", Node=target) == ""
    world.is_pinned = False
    await world.cluster.set_node(target, Availability="drain")
    await asyncio.sleep(0.5)
    with contextlib.suppress(ApiError):
        await world.request("prune")
    await asyncio.sleep(1)
    assert "data" in world.cluster[source].engine.volumes, "the task's copy was deleted"
    await world.until("the task runs on the source", lambda: world.owner == source)


def test_standby_is_not_promoted_after_a_failed_removal():
    async def scenario(world):
        source, standby = await world.deploy(REPLICATED)
        world.is_pinned = False
        await world.cluster.remove("db")
        await asyncio.sleep(5)
        await destroy(world, world.cluster[source])
        world.storages[standby].late_errors["prune"] = "the engine is restarting"
        await world.request("remove", Force=True)
        await world.until("it fails", lambda: not world.record.operation)
        assert not managed.list_promotable(world.cluster.store, world.record)
        await world.create(REPLICATED)
        await world.request("use", Node=standby, AllowEmpty=True)
        await world.settle()

    simulate(scenario)


def discard_snapshots(patch):
    patch.setattr(operations, "keep_snapshots", lambda _, volume, *__: volume)


def prune_used_copies(patch):
    patch.setattr(managed, "find_copy_user", lambda *_: "")


def trust_moved_copies(patch):
    patch.setattr(ownership, "_is_deleted", lambda *_: False)


def report_errors_after_installing(patch):
    patch.setattr(SimVolumes, "retries_installations", False)


def retry_the_same_standby(patch):
    patch.setattr(managed, "has_failed", lambda *_: False)


def record_unreported_copies(patch):
    patch.setattr(operations, "has_copy", lambda *_: True)


def stop_replication_for_a_prune(patch):
    patch.setattr(operations, "may_replicate", lambda volume, _: volume.operation is None)


def let_a_prune_outlive_the_owner(patch):
    find = operations.find_error
    patch.setattr(operations, "find_error", lambda *a: "" if a[2].kind == "prune" else find(*a))


def adopt_in_one_step(patch):
    patch.setattr(operations, "STAGED_ADOPTION", operations.STEPS["adopt"])


def forget_backed_up_volumes(patch):
    check = ownership._is_obsolete
    patch.setattr(lookups, "is_needed", lambda *_: False)  # the lookup alone would protect the volume
    patch.setattr(ownership, "_is_obsolete", lambda tx, volume: check(tx, replace(volume, last_backup=None)))


def share_one_history(patch):
    patch.setattr(planning.backups, "assign_history", lambda _, volume, __: replace(volume, history="one"))


def restore_alone(patch):
    patch.setattr(restores, "list_companions", lambda *_: [])


def restore_each_latest(patch):
    patch.setattr(restores, "match_backups", lambda _, __, listings, ___: dict.fromkeys(listings, "latest"))


def give_up_a_partial_restore(patch):
    patch.setattr(ownership, "_must_complete", lambda *_: False)


def leave_readers(patch):
    patch.setattr(ownership, "_gather_readers", lambda *_: False)


PLANTED = [
    (discard_snapshots, destroy_the_owner_during_a_restore, "in no copy or backup"),
    (prune_used_copies, prune_the_copy_that_a_task_falls_back_to, "copy was deleted"),
    (trust_moved_copies, prune_after_the_owners_copy_was_deleted, "in no copy or backup"),
    (report_errors_after_installing, fail_after_the_data_was_replaced, "acknowledged rows"),
    (retry_the_same_standby, fail_over_past_a_broken_standby, "the other standby takes over"),
    (record_unreported_copies, fail_over_past_a_broken_standby, "never existed"),
    (stop_replication_for_a_prune, lose_the_owner_during_a_hung_prune, "a standby takes over"),
    (let_a_prune_outlive_the_owner, lose_the_owner_during_a_hung_prune, "a standby takes over"),
    (adopt_in_one_step, remove_the_label_during_a_hung_copy_into_the_pool, "the task runs again"),
    (forget_backed_up_volumes, deploy_after_a_prune, "acknowledged rows of data are missing"),
    (share_one_history, deploy_after_a_prune, "in no copy or backup"),
    (restore_alone, restore_two_volumes, "from different times"),
    (restore_each_latest, restore_two_volumes, "from different times"),
    (give_up_a_partial_restore, restore_with_one_failing_installation, "assert not"),
    (leave_readers, deploy_readers_first, "readers use other copies"),
]


@pytest.mark.parametrize("scenario", list(dict.fromkeys(scenario for _, scenario, _ in PLANTED)))
def test_scenario(scenario):
    simulate(scenario)


@pytest.mark.slow
@pytest.mark.parametrize(("bug", "scenario", "violation"), PLANTED)
def test_planted_bug_is_caught(monkeypatch, bug, scenario, violation):
    bug(monkeypatch)
    with pytest.raises(AssertionError, match=violation):
        simulate(scenario)


class User:
    """Runs commands at random. A command that may rewind the data announces it to the checks."""

    def __init__(self, world, names, choices):
        self.world, self.cluster, self.rng = world, world.cluster, world.cluster.rng
        self.names, self.choices = names, choices
        self.workers = list(WORKERS)
        self.repairs = []
        self.archive = b""
        self.leaving = ""  # a host's name
        self.lost = self.lost_id = ""  # a host's name, and the id of its node

    def pick(self):
        return self.rng.choice(self.workers)

    async def move(self):
        await self.world.request("move", Node=self.pick())

    async def back_up(self):
        await self.world.request("backup")

    async def verify(self):
        await self.world.request("verify")

    async def damage_backup(self):
        """Damage an additional, older backup and verify it. The latest stays usable for the recovery."""
        world, name = self.world, self.rng.choice(self.names)
        if world.backups[name]:
            backup, rows = world.backups[name][-1]
            extra = replace(backup, id=f"{world.count_backups():08x}")
            world.backups[name].insert(0, (extra, rows))
            world.damaged.add(extra.id)
            await self.cluster.api("POST", f"/swarm-agent/volumes/{name}/verify", {"Backup": extra.id})

    async def prune(self):
        await self.world.request("prune", Force=self.rng.random() < 0.25)

    async def cancel(self):
        await self.world.request("cancel")

    async def restore(self, **options):
        await rewind(self.world, "restore", **(options or self.rng.choice(({}, {"Node": self.pick()}))))

    async def restore_copy(self):
        kept = (await self.cluster.api("GET", "/swarm-agent/volumes/data"))["Kept"]
        if kept := [copy for copy in kept if copy["ID"]]:
            copy = self.rng.choice(kept)
            await self.restore(Backup=f"copy:{copy['ID']}", Node=copy["NodeID"])

    async def restore_swarm(self):
        """Return to the swarm's last backup once, and remove its former nodes."""
        archive, self.archive = self.archive, b""
        if not archive:
            return
        await restore_swarm(self.world, archive, self.workers)
        await asyncio.sleep(30)
        present = {host.node_id for host in self.cluster.hosts.values() if host.process}
        for node_id in sorted({node.id for node in self.cluster.store.nodes.all()} - present):
            await self.cluster.api("DELETE", f"/nodes/{node_id}", query="force=1")

    async def fail_over(self):
        await rewind(self.world, "failover", AcceptLoss="24h")
        give_up_standbys(self.world)

    async def use(self):
        await self.world.request("use", Node=self.pick(), AllowEmpty=True)

    async def use_each(self):
        """A waiting task names the volume to choose a copy of, which need not be the first."""
        body = {"Node": self.pick(), "AllowEmpty": True}
        for name in self.names:
            with contextlib.suppress(ApiError):
                await self.cluster.api("POST", f"/swarm-agent/volumes/{name}/use", body)

    async def remove(self):
        await self.cluster.remove("db")
        await asyncio.sleep(5)
        try:
            await self.world.request("remove", Force=True)
            await asyncio.sleep(5)
        finally:
            await self.world.create(self.rng.choice(self.choices), self.names)

    async def delete_volumes(self):
        delete_volumes(self.world, self.pick(), lambda _: self.rng.random() < 0.7)

    async def redeploy(self):
        owner = self.world.owner or self.pick()
        await self.cluster.remove("db")
        await asyncio.sleep(self.rng.choice((0, 8)))
        if self.rng.random() < 0.5:
            delete_volumes(self.world, owner, lambda _: self.rng.random() < 0.7)
            await asyncio.sleep(self.rng.choice((0, 3)))
        await self.world.create(self.rng.choice(self.choices), self.names)

    async def relabel(self):
        labels = self.rng.choice(self.choices)
        await self.cluster.update("db", lambda spec: spec.update(Labels=labels))

    async def scale(self):
        await self.cluster.scale("db", self.rng.choice((0, 1, 1)))

    async def drain(self):
        await self.cluster.set_node(self.pick(), Availability=self.rng.choice(("drain", "active", "active")))

    async def rotate_password(self):
        await self.cluster.api("POST", "/swarm-agent/secrets/password/versions", {"Data": "eQ=="})

    async def break_step(self):
        storage, actions = self.world.storages[self.pick()], self.rng.sample(ACTIONS, 3)
        kind = self.rng.choice((storage.errors, storage.late_errors, storage.hangs))
        kind.update(dict.fromkeys(actions, "injected"))

    async def reject_tasks(self):
        self.repairs.append(reject_containers(self.cluster[self.pick()].engine))

    async def repair_steps(self):
        while self.repairs:
            self.repairs.pop()()
        for storage in self.world.storages.values():
            for kind in (storage.errors, storage.late_errors, storage.hangs):
                kind.clear()

    async def interrupt(self):
        manager = (await self.cluster.any_leader()).name
        host, fault = self.rng.choice((*self.workers, manager)), self.rng.choice(("kill", "power_cut"))
        await interrupt(self.world, host, fault, self.rng.choice((1, 22)), wait=False)

    async def destroy_host(self):
        if len(self.workers) < len(WORKERS):
            return
        host = self.cluster[self.rng.choice((self.world.owner or self.pick(), self.pick()))]
        self.workers.remove(host.name)
        await destroy(self.world, host)

    async def replace_host(self):
        """Add a host, and let another one leave. The commands that follow run during its departure."""
        cluster, old = self.cluster, self.rng.choice((self.world.owner or self.pick(), self.pick()))
        if self.leaving or self.archive or old not in self.workers:
            return
        new = cluster.add_host(f"w{len(cluster.hosts)}")
        await cluster.join(new, "Worker")
        self.workers.append(new.name)
        await asyncio.sleep(2)
        self.leaving = old
        self.workers.remove(old)
        await self.depart()

    async def depart(self):
        if node_id := self.leaving and self.cluster[self.leaving].node_id:
            await self.cluster.api("POST", "/swarm-agent/departures", {"Absent": [node_id]})

    async def cancel_departure(self):
        await self.cluster.api("DELETE", "/swarm-agent/departures")

    async def disturb_departure(self):
        if self.leaving:
            await getattr(self.cluster[self.leaving], self.rng.choice(("kill", "power_cut")))()
            await asyncio.sleep(self.rng.choice((1, 22)))
            self.cluster[self.leaving].start()

    async def complete_departure(self):
        """Once the service runs and no step fails, nothing keeps the node."""
        world, cluster = self.world, self.cluster
        if not self.leaving:
            return
        await self.depart()

        def find_problem():
            assert not world.violations, world.violations[0]
            leaving = [node.departure for node in cluster.store.nodes.all() if node.departure]
            return f"{leaving} {world.record}" if leaving else ""

        await cluster.until("the node is removed", find_problem, 5000)
        await world.settle()
        assert world.owner != self.leaving

    def list_losses(self):
        return (*(self.lose_host, self.declare_lost) * 4, self.boot_lost_host, self.cancel_departure)

    async def lose_host(self):
        """Replace a host that has failed. The commands that follow run during its recovery."""
        cluster, old = self.cluster, self.rng.choice((self.world.owner or self.pick(), self.world.owner))
        if self.lost or self.archive or old not in self.workers or not cluster[old].node_id:
            return
        new = cluster.add_host(f"w{len(cluster.hosts)}")
        await cluster.join(new, "Worker")
        self.workers[self.workers.index(old)] = new.name
        self.lost, self.lost_id = old, cluster[old].node_id
        await cluster[old].power_cut()
        await asyncio.sleep(self.rng.choice((2, 8, 20)))
        await self.declare_lost()

    async def declare_lost(self):
        if self.lost:
            started = await self.cluster.api("POST", "/swarm-agent/departures", {"Lost": [self.lost_id]})
            self.world.rewinds |= {one["Volume"] for one in started["Losses"] if not one["Done"]}
            self.world.together = ()  # a group's backups are from different times

    async def boot_lost_host(self):
        """Once its data is being replaced, the host runs nothing."""
        host = self.cluster[self.lost] if self.lost else None
        if host is None or host.process:
            return
        node = (await self.cluster.any_leader()).manager.replica.store.nodes.get(self.lost_id)
        host.start()
        for _ in range(50 if node is None or (node.departure and node.departure.is_final) else 0):
            await asyncio.sleep(0.1)
            assert not host.engine.running()

    async def complete_loss(self):
        """Once no step fails, the node is removed or the user learns why not, and then keeps the host."""
        for _ in range(500 if self.lost else 0):
            progress = await self.cluster.api("GET", "/swarm-agent/departures")
            if self.lost_id not in [node["ID"] for node in progress["Nodes"]] or progress["Obstacles"]:
                await self.cancel_departure()
                await self.boot_lost_host()
                return
            await asyncio.sleep(2)
        assert not self.lost, progress

    async def recover(self):
        """Bring the service back with the remedies of the manual."""
        await self.repair_steps()
        for name in self.workers:
            await self.cluster.set_node(name, Availability="active")
        await self.cluster.scale("db", 1)
        await self.complete_loss()
        remedies = [self.fail_over, self.restore, lambda: self.restore(Force=True)]
        for remedy in remedies + ([] if self.world.is_pinned else [self.use_each]):
            await asyncio.sleep(20)
            if not self.world.owner:
                with contextlib.suppress(ApiError):
                    await remedy()
        await self.cluster.api("POST", "/swarm-agent/services/db/retry")  # rejections leave a restart delay
        await self.world.settle()


def list_seeds():
    first = int(os.environ.get("SWARM_VOLUME_FIRST_SEED", "0"))
    return range(first, first + int(os.environ.get("SWARM_VOLUME_SEEDS", "8")))


@pytest.mark.slow
@pytest.mark.parametrize("seed", list_seeds())
def test_random_commands_lose_no_data(seed, monkeypatch):
    async def scenario(world):
        names = ("data", "wal") if seed % 2 else ("data",)
        choices = [ON_REQUEST | more for more in ({}, MOVES, REPLICATED, REPLICATED, SNAPSHOT_BACKUPS)]
        user = User(world, names, choices)
        await world.deploy(user.rng.choice(choices), workers=3, names=names)
        assert await world.run("backup") == ""
        commands = (
            *(user.move, user.prune, user.restore, user.redeploy, user.repair_steps, user.break_step) * 3,
            *(user.move, user.back_up, user.relabel, user.delete_volumes, user.interrupt, user.reject_tasks)
            * 2,
            *(user.cancel, user.fail_over, user.scale, user.drain, user.rotate_password, user.destroy_host),
            *(user.restore_copy, user.verify, user.damage_backup),
        )
        if seed % 4 > 1:  # also without labels, and with commands that choose other data
            world.is_pinned = False
            monkeypatch.setattr(Decisions, "_placed", lambda *_: None)  # it does not know of removed volumes
            choices += [{}, {}]
            commands += (user.use, user.use, user.remove, user.relabel)
        if seed % 8 < 2:
            commands += (user.replace_host,) * 4 + (
                user.depart,
                user.cancel_departure,
                user.disturb_departure,
            )
        if seed % 8 in (3, 4, 5):
            commands += user.list_losses()
        if seed % 8 > 5:
            user.archive = await back_up_swarm(world)
            commands += (user.restore_swarm,) * 3
        for _ in range(40):
            command = user.rng.choice(commands)
            world.cluster.note("user", command.__name__)
            with contextlib.suppress(SwarmError):
                await command()
            await asyncio.sleep(user.rng.uniform(0, 5))
            world.check()
        await user.recover()
        await user.complete_departure()

    simulate(scenario, seed=seed)


class GroupUser(User):
    """Also changes the other services of a group."""

    async def scale_web(self):
        await self.cluster.scale("web", self.rng.choice((0, 1, 2, 3)))

    async def update_web(self):
        await self.cluster.set_image(self.rng.choice(("web", "worker")), self.rng.choice(("web:1", "web:2")))

    async def replace_worker(self):
        await self.cluster.remove("worker")
        await asyncio.sleep(self.rng.choice((0, 8)))
        await self.world.add("worker", "uploads", labels=self.rng.choice((*self.choices, {})))

    async def run_job(self):
        name = f"job{self.rng.randrange(10**6)}"
        await self.world.add(name, "uploads", image="batch:1", Mode={"ReplicatedJob": {}})

    async def move_uploads(self):
        await self.cluster.api("POST", "/swarm-agent/volumes/uploads/move", {"Node": self.pick()})

    async def isolate(self):
        await interrupt(self.world, self.world.owner or self.pick(), "partition", 25, wait=False)

    async def restore(self, **options):
        """A restore keeps its scope, so the volumes are then from different times on purpose."""
        self.world.together = ()
        await super().restore(**options)

    async def recover(self):
        await self.repair_steps()
        await self.cluster.scale("web", 2)
        for name, *_ in self.world.services:
            await self.cluster.api("POST", f"/swarm-agent/services/{name}/retry")
        await super().recover()


@pytest.mark.slow
@pytest.mark.parametrize("seed", list_seeds())
def test_random_commands_on_a_group_lose_no_data(seed):
    async def scenario(world):
        live = {f"{PREFIX}backup.consistency": "snapshot" if seed % 4 > 1 else "stop"}
        labels = ON_REQUEST | GROUPED | live
        user = GroupUser(world, ("data",), [labels, labels | {f"{PREFIX}standbys": "2"}])
        await world.deploy(labels, workers=3)
        assert await world.run("backup") == ""
        world.max_loss_s = 30
        commands = (
            *(user.move, user.move_uploads, user.interrupt, user.isolate, user.repair_steps) * 2,
            *(user.break_step, user.reject_tasks, user.cancel, user.prune, user.back_up, user.drain),
            *(user.scale, user.scale_web, user.update_web, user.replace_worker, user.run_job, user.relabel),
            *(user.restore,) * 2 * (seed % 2),
        )
        if seed % 3 == 0:
            commands += (user.replace_host,) * 3 + (
                user.depart,
                user.cancel_departure,
                user.disturb_departure,
            )
        if seed % 3 == 1:
            commands += user.list_losses()
        for _ in range(30):
            command = user.rng.choice(commands)
            world.cluster.note("user", command.__name__)
            with contextlib.suppress(SwarmError):
                await command()
            await asyncio.sleep(user.rng.uniform(0, 5))
            world.check()
        await user.recover()
        await user.complete_departure()

    simulate(scenario, seed=seed, kind=GroupWorld)
