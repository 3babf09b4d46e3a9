"""The first command in the advice for a volume is the one that loses the fewest writes."""

import re

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.scheduler.feasibility import demand_of, preferences_of
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.conditions import NETWORK_UNAVAILABLE, NodeCondition
from swarm_agent.core.objects.stored.departure_records import LOST, Departure
from swarm_agent.core.objects.stored.pool_records import FULL, PoolState
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.data.departures.plan import plan_departures
from swarm_agent.data.findings import managed_volumes
from swarm_agent.data.operations import advice, former_owners
from swarm_agent.data.placement import choices
from tests.lib.data_world import BACKUP, GROUP, NOW, STANDBYS, DataWorld, keep, result

SNAPSHOT = NOW - 60 * SECOND
RETURN = "restore a --group --copy a --node n1"


def list_commands(text):
    return re.findall(r"swarmctl volume ([^;,(]*[^;,( ])", text)


class FailedOver(DataWorld):
    """The volumes a and b have failed over from n1 to n2, which has rejected their tasks."""

    def __init__(self):
        super().__init__()
        self.services = {name: self.declare(name, name, GROUP) for name in "ab"}
        self.now += SECOND
        ended = self.now
        last = result(
            "failover", target="n2", former_owner="n1", snapshot=SNAPSHOT, loss=SECOND, finished_at=ended
        )
        for name, service in self.services.items():
            self.record(
                name, "n2", {"n1": SNAPSHOT}, results=last, copies=(keep("n1", name, "diverged", at=ended),)
            )
            self.report(name, "n1")
            self.claim(service, name, "n2", pending=True)
            self.edit_claim(name, used_at=ended)
            self.run(service, "n2", state=TaskState.REJECTED)

    def edit_claim(self, name, **fields):
        self.edit(next(iter(self.store.volume_claims.by("volume", name))), **fields)

    def edit_failovers(self, names="ab", **fields):
        for volume in map(self.volume, names):
            self.edit(volume, results={"failover": replace(volume.results["failover"], **fields)})

    def lose_owner(self, snapshot):
        self.lose("n2")
        for volume in map(self.volume, "ab"):
            self.edit(volume, lost_at=self.now, standbys=(replace(volume.standbys[0], snapshot=snapshot),))

    def advise(self):
        return advice.describe_failed_start(self.store, self.volume())


@pytest.fixture
def site():
    return FailedOver()


def test_unused_failover_is_followed_by_the_return_to_the_former_owner(site):
    assert list_commands(site.advise()) == [RETURN]
    site.describe("n1", standby_needs={"a": False})
    assert list_commands(site.advise()) == [RETURN, "move a n3", "move a n3"]


@pytest.mark.parametrize(
    ("impair", "remedy"),
    [
        (lambda site: site.lose("n1"), "bring n1 back"),
        (lambda site: site.set_node("n1", availability="drain"), "let n1 run the tasks again"),
        (lambda site: site.describe("n1", pool=PoolState(fault=FULL)), "let n1 run the tasks again"),
    ],
)
def test_former_owner_is_named_before_a_move_that_leaves_its_writes(site, impair, remedy):
    impair(site)
    assert site.advise().endswith(f"{remedy}; to continue on n3 without them, run swarmctl volume move a n3")


def test_no_command_is_printed_until_the_former_owner_has_checked_its_pool(site):
    site.describe("n1", pool=PoolState(is_unchecked=True))
    assert site.advise()
    assert not list_commands(site.advise())


def test_findings_advise_neither_a_start_on_the_older_data_nor_a_prune(site):
    found = managed_volumes.find_problems(site.store, site.services["a"], site.now)
    remedies = {one.code: one.do for one in found}
    assert remedies["VOLUME_UNAVAILABLE"].startswith("follow the first remedy")
    assert not list_commands(remedies["VOLUME_COPY_DIVERGED"])


NO_RETURN = {
    "a task has started": lambda site: site.run(site.services["b"], "n2"),
    "a reaped task has run": lambda site: site.edit_claim("b", pending=False),
    "a failed move has renewed the claim": lambda site: site.edit_claim("b", used_at=site.now + 1),
    "a copy was pruned": lambda site: site.edit(site.volume("b"), copies=()),
    "a copy is from another time": lambda site: site.edit(site.volume("b"), copies=(keep("n1", "b", at=1),)),
    "the pool has gone back in time": lambda site: site.edit(
        site.volume("b"), copies=(replace(site.volume("b").copies[0], may_be_older=True),)
    ),
    "the pool lacks a copy": lambda site: site.describe("n1", pool=PoolState(absent=(("b", 0),))),
    "a volume was not part of it": lambda site: site.edit_failovers("b", id="other"),
    "a volume was restored since": lambda site: site.edit(
        site.volume("b"), results=site.volume("b").results | result("restore", finished_at=site.now)
    ),
    "nothing was lost": lambda site: site.edit_failovers(loss=0),
}


@pytest.mark.parametrize("case", NO_RETURN)
def test_return_needs_an_intact_copy_and_unused_data_of_the_whole_group(site, case):
    NO_RETURN[case](site)
    assert list_commands(site.advise()) == ["move a n1"]


@pytest.mark.parametrize("fields", [{"may_lose_more": True}, {"snapshot": 0, "former_owner": ""}])
def test_unleased_writer_and_emptied_volume_count_as_losses(site, fields):
    site.edit_failovers(loss=0)
    site.edit_failovers("b", **fields)
    assert all(former_owners.find_unsent(site.store, site.volume(name)) for name in "ab")


@pytest.mark.parametrize(("snapshot", "first"), [(SNAPSHOT, RETURN), (NOW + 9 * SECOND, "failover a")])
def test_former_owners_copy_precedes_a_snapshot_from_before_the_failover(site, snapshot, first):
    site.edit_claim("a", pending=False)
    site.lose_owner(snapshot)
    for describe in (advice.format_recovery, advice.describe_newer_copy):
        commands = list_commands(describe(site.store, site.volume()))
        assert commands[0].startswith(first)
        assert len(commands) == 1 + (first == RETURN)


def test_removal_of_the_lost_owner_leaves_the_choice_to_the_user(site):
    site.lose_owner(SNAPSHOT)
    lost = replace(site.node("n2"), departure=Departure(mode=LOST))
    plan = plan_departures(site.store, site.usage, site.now, site.id, [lost]).plans["n2"]
    assert (plan.transfers, plan.obstacles[0].code) == ((), "newer-copy")
    assert list_commands(plan.obstacles[0].text)[0] == RETURN


def test_former_owners_copy_precedes_a_kept_snapshot(site):
    site.lose_owner(SNAPSHOT)
    for volume in map(site.volume, "ab"):
        site.edit(volume, standbys=(), copies=(*volume.copies, keep("n3", "", "diverged", snapshot=SNAPSHOT)))
    commands = list_commands(advice.format_recovery(site.store, site.volume()))
    assert commands == ["restore a --copy a", f"restore a --copy {SNAPSHOT}"]


@pytest.mark.parametrize(
    ("snapshot", "reason", "first"),
    [
        (SNAPSHOT - 1, "moved", "restore a --copy a --node n3"),
        (SNAPSHOT, "moved", "failover"),
        (SNAPSHOT - 1, "diverged", "failover"),
    ],
)
def test_source_of_a_move_precedes_a_snapshot_from_before_it(snapshot, reason, first):
    world = DataWorld()
    world.place("db", "a", "n1", STANDBYS)
    world.lose("n1")
    moved = result("move", snapshot=SNAPSHOT, started_at=SNAPSHOT - 5, finished_at=SNAPSHOT + 5)
    copies = (keep("n3", reason=reason, at=SNAPSHOT + 1),)
    volume = world.record("a", "n1", {"n2": snapshot}, lost_at=NOW, results=moved, copies=copies)
    assert list_commands(advice.format_recovery(world.store, volume))[0].startswith(first)


@pytest.mark.parametrize(
    ("backup", "fields", "first"),
    [
        ({"at": SNAPSHOT + 1}, {}, "restore"),
        ({"at": SNAPSHOT}, {}, "failover"),
        ({"at": SNAPSHOT + 1, "shrunk_from": "b0"}, {}, "failover"),
        ({"at": SNAPSHOT + 1}, {"replaced_at": SNAPSHOT + 2}, "failover"),
    ],
)
def test_newer_backup_precedes_a_failover(backup, fields, first):
    world = DataWorld()
    world.place("db", "a", "n1", STANDBYS | BACKUP)
    world.lose("n1")
    volume = world.record(
        "a", "n1", {"n2": SNAPSHOT}, lost_at=NOW, last_backup=VolumeBackup(id="b1", **backup), **fields
    )
    commands = list_commands(advice.format_recovery(world.store, volume))
    assert commands[0].split()[0] == first
    assert bool(advice.describe_newer_copy(world.store, volume)) == (first == "failover")
    assert all(one.endswith("--force") for one in commands if one.startswith("restore"))


@pytest.mark.parametrize(
    ("fields", "first"),
    [
        ({"broken_at": SNAPSHOT - 1}, "move a n2"),
        ({"broken_at": SNAPSHOT + 1}, "failover"),
        ({"broken_at": SNAPSHOT - 1, "results": result("move", "it failed", finished_at=NOW)}, "failover"),
    ],
)
def test_move_precedes_a_failover_from_a_broken_owner_that_still_sends(fields, first):
    world = DataWorld()
    world.place("db", "a", "n1", STANDBYS)
    world.describe("n1", conditions=(NodeCondition(type=NETWORK_UNAVAILABLE, message="it fails"),))
    volume = world.record("a", "n1", {"n2": SNAPSHOT}, **fields)
    assert list_commands(advice.format_recovery(world.store, volume, NOW))[0].startswith(first)


@pytest.mark.parametrize("has_record", [False, True])
@pytest.mark.parametrize("used", [("n2", "n3"), ("n3", "n2")])
def test_waiting_replica_is_offered_the_copy_that_was_used_last(used, has_record):
    world = DataWorld()
    service = world.declare("db", "a")
    world.report("a", *used)
    world.claim(service, "a", "n1", previous=() if has_record else tuple(map(world.copy, used)))
    if has_record:
        world.record("a", "n1", copies=tuple(map(keep, used)))
    world.lose("n1")
    store, usage = world.store, world.usage
    revision, (claim,) = store.revisions.get(service.revision_id), store.volume_claims.all()
    needs = demand_of(revision, store), preferences_of(revision, service, store, usage)
    assert list_commands(choices.format_choices(store, usage, claim, *needs)) == [f"use a {used[-1]}"]


@pytest.mark.parametrize(
    ("later", "is_latest"),
    [
        ({}, True),
        (result("restore", finished_at=NOW + 1), False),
        (result("restore", finished_at=NOW - 1), True),
        (result("restore", "failed", finished_at=NOW + 1), True),
    ],
)
def test_failover_is_the_latest_until_its_data_is_replaced(world, later, is_latest):
    results = result("failover", finished_at=NOW)
    volume = world.record("a", "n1", results=results | later)
    assert former_owners.is_latest(volume, results["failover"]) is is_latest
    assert not former_owners.is_latest(replace(volume, owner="n2"), results["failover"])
