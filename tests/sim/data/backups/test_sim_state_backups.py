"""The swarm's state in its backup target follows the swarm, and new volumes get a first backup."""

import asyncio
import base64

import pytest

from swarm_agent.core.objects.backup_choice import find_other_writer
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.core.objects.volume_steps import DamagedBackup, VolumeReport
from tests.lib.sim_host import ApiError
from tests.sim.data.backups.test_sim_backups import LABELS, declare, record_steps
from tests.sim.data.test_sim_volumes import PREFIX, simulate
from tests.sim.stacks.test_sim_stack_rollback import deploy, service

slow = pytest.mark.slow
PATH = "/swarm-agent/state-backup"
ON_TARGET = {f"{PREFIX}backup.target": "offsite", f"{PREFIX}backup.consistency": "stop"}
DUMP = {f"{PREFIX}backup.consistency": "dump", f"{PREFIX}backup.command": "dump"}


class Target:
    """Takes the steps on the state's repository. ``stored``: the services and secrets of each backup."""

    def __init__(self, world):
        self.world, self.cluster = world, world.cluster
        self.steps, self.stored, self.error, self.hangs, self.report = [], [], "", False, {}
        self.actions, self.damage, self.reading_hangs = [], "", False
        self.listing, self.listing_hangs = [], False

    async def start(self, managers=1, workers=0, **settings):
        await self.cluster.start(managers, workers)
        for storage in self.world.storages.values():
            storage.execute = self._wrap(storage.execute)
        await self.create_secret("password", b"x")
        await self.create_secret("state", b"y")
        await self.declare(**settings)
        await self.wait_for(1)
        return self

    def _wrap(self, original):
        async def execute(step, progress):
            if step.backup_of != "_swarm":
                return await original(step, progress)
            if step.action == "list-backups":
                return await self._list(step)
            self.actions.append((step.action, step.after_damage, bool(step.backup.keep)))
            if step.action != "back-up-state":
                return await self._read(step)
            self.steps.append(step)
            store = self.cluster.store
            content = {row.spec.name: row for row in (*store.services.all(), *store.secrets.all())}
            while self.hangs:
                await asyncio.sleep(1)
            if self.error:
                raise SwarmError(self.error)
            self.stored.append(content)
            backups = (VolumeBackup(id=f"{len(self.stored):08x}"),)
            other = find_other_writer(self.listing, step.get_owner(), step.started_at)
            tags = {"swarm": step.cluster_id, "history": step.history, "lineage": step.get_owner().lineage}
            self.listing.append(VolumeBackup(id=backups[0].id, at=step.started_at, **tags))
            return VolumeReport(
                id=step.id, backups=backups, check_number=step.check_number, other_writer=other, **self.report
            )

        return execute

    async def _list(self, step):
        while self.listing_hangs:
            await asyncio.sleep(1)
        return VolumeReport(id=step.id, backups=tuple(self.listing))

    async def _read(self, step):
        while self.reading_hangs:
            await asyncio.sleep(1)
        if step.action == "repair":
            self.damage = ""
        if self.damage:
            raise DamagedBackup(self.damage)
        return VolumeReport(id=step.id, backups=(VolumeBackup(id=f"{len(self.stored):08x}"),))

    async def declare(self, **settings):
        await declare(self.world, **{"state_secret": "state", "schedule": "@yearly", **settings})

    async def create_secret(self, name, data=b"z"):
        await self.cluster.api(
            "POST", "/secrets/create", {"Name": name, "Data": base64.b64encode(data).decode()}
        )

    async def set_secret(self, name, data):
        body = {"Data": base64.b64encode(data).decode()}
        await self.cluster.api("POST", f"/swarm-agent/secrets/{name}/versions", body)

    async def wait_for(self, count, seconds=300):
        await self.cluster.until("the backup", lambda: "" if len(self.stored) >= count else "none", seconds)
        await asyncio.sleep(1)

    async def back_up(self):
        index = (await self.cluster.api("POST", PATH))["Index"]
        while (status := await self.cluster.api("GET", PATH))["AttemptedIndex"] < index:
            await asyncio.sleep(0.5)
        return status

    async def list_codes(self):
        found = (await self.cluster.api("GET", "/swarm-agent/findings"))["Findings"]
        return {one["Code"] for one in found if "BACKUP" in one["Code"]}


async def combine_a_burst_and_rest(world):
    target = await Target(world).start(keep="last=7")
    await world.cluster.create("web")
    await asyncio.sleep(20)
    await target.create_secret("token")
    await target.wait_for(2)
    assert {"web", "token"} <= target.stored[1].keys()
    scheduled, changed = target.steps
    assert (scheduled.backup.keep, scheduled.unscheduled) == ((("last", 7),), False)
    assert (changed.backup.keep, changed.check_number) == ((), 0)
    assert changed.history != scheduled.history
    await asyncio.sleep(200)
    assert (len(target.steps), await target.list_codes()) == (2, set())


async def follow_a_steady_stream(world):
    target = await Target(world).start()
    for number in range(30):
        await target.create_secret(f"s{number}")
        await asyncio.sleep(20)
        assert number < 14 or f"s{number - 14}" in target.stored[-1]
    assert len(target.steps) <= 5


async def detect_a_removal_after_a_leader_change(world):
    target = await Target(world).start(managers=3)
    await target.create_secret("token")
    await target.back_up()
    former = world.cluster.leader()
    await former.power_cut()
    await asyncio.sleep(200)
    assert len(target.steps) == 2  # a new leader alone is no change
    former.start()
    await asyncio.sleep(20)
    await world.cluster.api("DELETE", "/secrets/token")
    await world.cluster.leader().power_cut()
    await target.wait_for(3)
    assert "token" not in target.stored[-1]


async def answer_a_request_with_a_later_backup(world):
    target = await Target(world).start()
    target.hangs = True
    await world.cluster.api("POST", PATH)
    await asyncio.sleep(2)
    await target.create_secret("token")
    request = asyncio.create_task(target.back_up())
    await asyncio.sleep(2)
    target.hangs = False
    status = await request
    assert (status["LastBackup"]["ID"], status["Error"]) == ("00000003", "")
    assert ["token" in content for content in target.stored] == [False, False, True]
    target.error = "connection refused"
    assert (await target.back_up())["Error"] == "connection refused"


async def complete_a_request_after_a_leader_change(world):
    target = await Target(world).start(managers=3)
    target.hangs = True
    index = (await world.cluster.api("POST", PATH))["Index"]
    await asyncio.sleep(2)
    await world.cluster.leader().power_cut()
    target.hangs = False
    await target.wait_for(2, 30)
    assert (await world.cluster.api("GET", PATH))["StoredIndex"] >= index


async def report_a_target_that_is_behind(world):
    target = await Target(world).start()
    target.hangs = True
    await target.create_secret("token")
    await asyncio.sleep(280)
    assert await target.list_codes() == set()
    await asyncio.sleep(40)
    assert await target.list_codes() == {"STATE_BACKUP_OVERDUE"}
    target.hangs = False
    await asyncio.sleep(10)
    assert await target.list_codes() == set()


async def repair_a_damaged_repository(world):
    target = await Target(world).start(verify="1m", keep="last=1")
    target.damage = "a pack is missing"
    await asyncio.sleep(70)
    assert await target.list_codes() == {"STATE_BACKUP_DAMAGED"}
    assert (await target.back_up())["Damage"] == "a pack is missing"
    await asyncio.sleep(70)
    assert target.actions[1:] == [
        ("verify", False, False),
        ("back-up-state", True, False),
        ("repair", True, False),
        ("back-up-state", True, False),
        ("verify", True, False),
        ("forget", True, False),
    ]
    status = await world.cluster.api("GET", PATH)
    assert (status["Damage"], bool(status["VerifiedAt"]), await target.list_codes()) == ("", True, set())


async def back_up_during_a_verification(world):
    target = await Target(world).start(verify="1m", keep="last=1", schedule="* * * * *")
    target.reading_hangs = True
    await asyncio.sleep(200)
    began = target.actions.index(("verify", False, False))
    assert set(target.actions[:began]) == {("back-up-state", False, True)}
    assert set(target.actions[began + 1 :]) == {("back-up-state", False, False)}


async def keep_old_keys_until_the_state_has_the_password(world):
    target = await Target(world).start(workers=2)
    await world.deploy(ON_TARGET)
    steps = record_steps(world)
    assert await world.run("backup") == ""
    await target.back_up()
    await target.set_secret("password", b"new")
    with pytest.raises(ApiError, match="newest version of secret password: run swarmctl backup"):
        await world.request("rekey", RemoveOld=True)
    target.error = "no space left"
    await target.back_up()
    with pytest.raises(ApiError, match="no space left"):
        await world.request("rekey", RemoveOld=True)
    assert not any(step.remove_keys for step in steps)
    target.error = ""
    await target.back_up()
    assert await world.run("rekey", RemoveOld=True) == ""
    assert (steps[-1].remove_keys, steps[-1].password) == (True, b"new")


async def name_another_secret_for_the_state(world):
    target = await Target(world).start()
    await target.create_secret("second", b"new")
    target.report = {"lacks_key": True, "error": "cannot add the key"}
    await target.declare(state_secret="second")
    await target.wait_for(2, 5)
    for name in ("state", "second"):
        with pytest.raises(ApiError, match="in use by the backups of the swarm's state"):
            await world.cluster.api("DELETE", f"/secrets/{name}")
    target.report = {}
    await target.wait_for(3, 70)
    assert (target.steps[-1].password, target.steps[-1].former_passwords) == (b"new", (b"y",))
    await world.cluster.api("DELETE", "/secrets/state")


async def name_another_secret_for_a_volume(world):
    target = await Target(world).start(workers=2)
    source, _ = await world.deploy(ON_TARGET)
    assert await world.run("backup") == ""
    steps = record_steps(world)
    world.storages[source].hangs.add("rekey")
    await target.create_secret("second", b"new")
    await target.declare(secret="second")
    await world.reach("rekey")
    with pytest.raises(ApiError, match="in use by the backups of volume data"):
        await world.cluster.api("DELETE", "/secrets/password")
    world.storages[source].hangs.clear()
    await world.settle()
    assert [(s.password, s.former_passwords) for s in steps if s.action == "rekey"] == [(b"new", (b"x",))]
    await world.cluster.api("DELETE", "/secrets/password")


async def back_up_a_new_volume(world):
    await world.deploy(LABELS)
    await asyncio.sleep(40)
    assert (world.record.results.get("backup"), await world.list_findings()) == (None, {})
    await world.until("the first backup", lambda: world.record.last_backup)
    await world.settle()
    first = world.record.last_backup
    await asyncio.sleep(100)
    assert world.record.last_backup == first


async def wait_for_an_update_before_the_first_backup(world):
    await world.deploy(LABELS)

    def change(spec):
        spec["UpdateConfig"] = {"Monitor": 150 * 10**9}
        spec["TaskTemplate"]["ContainerSpec"]["Image"] = "web:2"

    await world.cluster.update("db", change)
    await asyncio.sleep(140)
    assert "backup" not in world.record.results
    await world.until("the first backup", lambda: world.record.last_backup)
    await world.settle()


async def wait_for_the_stack_before_the_first_backup(world):
    await world.cluster.start(1, 1)
    await world.cluster.api("POST", "/secrets/create", {"Name": "password", "Data": "eA=="})
    db = service("db", "web:1", LABELS)
    db["TaskTemplate"]["ContainerSpec"]["Mounts"] = [{"Type": "volume", "Source": "data", "Target": "/data"}]
    await deploy(world.cluster, db, service("web", "web:1", UpdateConfig={"Monitor": 120 * 10**9}))
    await asyncio.sleep(110)
    assert "backup" not in world.record.results  # the deployment is being judged
    nowhere = {"Placement": {"Constraints": ["node.hostname==absent"]}}
    await deploy(world.cluster, db, service("late", "web:1", TaskTemplate=nowhere), guarded=False)
    await asyncio.sleep(100)
    assert "backup" not in world.record.results
    await deploy(world.cluster, db, guarded=False)
    await world.cluster.until("the first backup", lambda: "" if world.record.last_backup else "none")


async def leave_a_volume_without_a_schedule_alone(world):
    await world.deploy({key: value for key, value in LABELS.items() if "schedule" not in key})
    await asyncio.sleep(100)
    assert (world.record.results.get("backup"), await world.list_findings()) == (None, {})


async def add_labels_to_a_running_service(world):
    await world.deploy()
    await asyncio.sleep(70)
    await world.cluster.update("db", lambda spec: spec.update(Labels=LABELS))
    await asyncio.sleep(100)
    assert "backup" not in world.record.results
    assert list(await world.list_findings()) == ["VOLUME_BACKUP_MISSING"]

    await world.cluster.update("db", lambda spec: spec.update(Labels=LABELS | DUMP))
    await world.until("the first dump", lambda: world.record.last_backup)
    await world.settle()
    moved = LABELS | DUMP | {f"{PREFIX}backup.repository": "/other"}
    await world.cluster.update("db", lambda spec: spec.update(Labels=moved))
    await world.until("a dump in the new repository", lambda: world.record.repository.location == "/other")
    await world.settle()


@pytest.mark.parametrize(
    "scenario",
    [
        combine_a_burst_and_rest,
        answer_a_request_with_a_later_backup,
        keep_old_keys_until_the_state_has_the_password,
        name_another_secret_for_the_state,
        pytest.param(name_another_secret_for_a_volume, marks=slow),
        back_up_a_new_volume,
        repair_a_damaged_repository,
        pytest.param(back_up_during_a_verification, marks=slow),
        pytest.param(add_labels_to_a_running_service, marks=slow),
        pytest.param(follow_a_steady_stream, marks=slow),
        pytest.param(detect_a_removal_after_a_leader_change, marks=slow),
        pytest.param(complete_a_request_after_a_leader_change, marks=slow),
        pytest.param(report_a_target_that_is_behind, marks=slow),
        pytest.param(wait_for_an_update_before_the_first_backup, marks=slow),
        pytest.param(wait_for_the_stack_before_the_first_backup, marks=slow),
        pytest.param(leave_a_volume_without_a_schedule_alone, marks=slow),
    ],
)
def test_scenario(scenario):
    simulate(scenario)
