"""The advice for a volume whose owner is down names commands that the leader accepts."""

import re

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.defaults import HOUR, SECOND
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.data.findings import volumes
from swarm_agent.data.kinds.failover import plan_failover
from swarm_agent.data.operations import advice, selection, surveys
from tests.lib.data_world import (
    BACKUP,
    GROUP,
    MOVES,
    NOW,
    SHOP,
    STANDBYS,
    STOP_BACKUP,
    keep,
    label,
    result,
)

SNAPSHOT = 100 * SECOND


def lose_owner(world, labels):
    world.place("db", "a", "n1", labels)
    world.lose("n1")
    return world.record("a", "n1", {"n2": SNAPSHOT}, lost_at=world.now)


def start_empty(world):
    chosen = list(world.store.volume_claims.all())
    return selection.switch_claims(world.store, chosen, world.node("n3"), allow_empty=True)[0]


def test_volume_starts_empty_only_if_its_standby_is_down_too(world):
    volume = lose_owner(world, STANDBYS)
    with pytest.raises(FailedPrecondition, match="swarmctl volume failover"):
        start_empty(world)
    world.lose("n2")
    first, second = advice.format_recovery(world.store, volume).split("; ")
    assert first.endswith("bring n2 back")
    assert second.endswith("--allow-empty")
    assert ("n2", SNAPSHOT) in [(copy.node_id, copy.snapshot) for copy in start_empty(world).copies]


def test_restore_is_forced_past_a_standby_that_is_down(world):
    world.declare("db", "a", STANDBYS | BACKUP)
    world.lose("n1")
    world.lose("n2")
    volume = world.record("a", "n1", {"n2": SNAPSHOT}, lost_at=world.now)
    assert advice.format_backup_restore(world.store, volume) == "run swarmctl volume restore a --force"


def test_loss_without_a_lease_is_stated_with_its_condition(world):
    volume = lose_owner(world, STANDBYS)
    assert "of writes (more if n1 was only cut off)" in advice.format_recovery(world.store, volume)


@pytest.mark.parametrize("labels", [STANDBYS, STANDBYS | BACKUP])
def test_volume_without_a_copy_starts_empty_beside_its_recovered_sibling(world, labels):
    world.declare("db", "a b", labels)
    world.lose("n1")
    world.record("a", "n1", {"n2": SNAPSHOT}, lost_at=world.now)
    new = world.record("b", "n1", {}, lost_at=world.now)
    assert "first recover a" in advice.format_recovery(world.store, new)
    world.write(replace(world.store.volumes.get("a"), owner="n2", standbys=(), lost_at=0))
    world.report("a", "n2")
    assert advice.format_recovery(world.store, new).endswith("swarmctl volume use b n2 --allow-empty")


def test_way_back_is_offered_only_to_a_copy_that_exists(world):
    service = world.declare("db", "a")
    world.run(service, "n2")
    world.claim(service, "a", "n2", previous=(world.copy("n1"),))
    assert "volume use" not in next(volumes.find_moves(world.store, service)).do
    world.report("a", "n1")
    assert "swarmctl volume use a n1" in next(volumes.find_moves(world.store, service)).do


def test_former_standby_is_offered_once_the_present_one_is_down(world):
    leftovers = keep("n3", "", "partial", verified=True)
    volume = replace(lose_owner(world, STANDBYS), copies=(leftovers,), surveyed=("n3",))
    assert not surveys.is_due(world.store, volume, "n3")
    world.lose("n2")
    report = VolumeReport(id=surveys.make_step_id(volume, "n3"), done=True, snapshots=(7,))
    volume = surveys.apply_report(world.store, volume, "n3", report)
    assert "swarmctl volume restore a --copy 7" in advice.format_recovery(world.store, volume)
    assert not surveys.is_due(world.store, volume, "n3")


def list_commands(world, name="a"):
    text = advice.format_recovery(world.store, world.volume(name))
    return re.findall(r"swarmctl ([^,;()]*[^,;() ])", text)


@pytest.mark.parametrize(
    ("labels", "copies", "commands"),
    [
        (BACKUP, (), ["volume restore a"]),
        (BACKUP | SHOP, (), ["stack restore shop --lost", "volume restore a"]),
        (BACKUP | SHOP, (keep("n2", at=6),), ["volume restore a --copy a", "volume restore a"]),
        (BACKUP, (keep("n2", at=5),), ["volume restore a", "volume restore a --copy a"]),
        (MOVES, (keep("n2", at=6), keep("n3", at=7)), ["volume restore a --copy a --node n3"]),
        (
            MOVES,
            (keep("n2", "", snapshot=7), keep("n3", at=7), keep("n4", at=6)),
            ["volume restore a --copy 7"],
        ),
        (
            MOVES,
            (keep("n2", "", snapshot=7), keep("n3", at=8)),
            ["volume restore a --copy 7", "volume restore a --copy a"],
        ),
        (
            MOVES,
            (keep("n1", "a.kept", at=8), keep("n2", "", "partial", at=9)),
            ["volume use a NODE --allow-empty"],
        ),
    ],
)
def test_newest_data_is_offered_first(world, labels, copies, commands):
    world.declare("db", "a", labels)
    world.lose("n1")
    world.record("a", "n1", lost_at=9, copies=copies, last_backup=VolumeBackup(id="b", at=5))
    assert list_commands(world) == commands


@pytest.mark.parametrize(
    ("labels", "other", "is_offered"),
    [
        (SHOP, {}, True),
        (SHOP, {"copies": (keep("n2", "b", at=4), keep("n3", "", "partial"))}, True),
        (SHOP, {"copies": (keep("n2", "b", at=6),)}, False),
        (SHOP, {"snapshots": {"n2": 4}}, True),
        (SHOP, {"snapshots": {"n2": 6}}, False),
        ({}, {"snapshots": {"n2": 6}}, True),
    ],
)
def test_restore_of_the_stack_is_offered_only_if_no_volume_has_a_newer_copy(world, labels, other, is_offered):
    world.declare("db", "a", BACKUP | SHOP)
    world.declare("web", "b", BACKUP | labels)
    world.lose("n1")
    for name, fields in (("a", {}), ("b", other)):
        world.record(name, "n1", lost_at=9, last_backup=VolumeBackup(id="b", at=5), **fields)
    assert ("stack restore shop --lost" in list_commands(world)) == is_offered


@pytest.mark.parametrize(
    ("labels", "owner", "is_offered"),
    [
        pytest.param(BACKUP | SHOP, "n1", False, id="before its first backup"),
        pytest.param(SHOP, "n1", False, id="without backups"),
        pytest.param(SHOP | label("no-backup=b"), "n1", True, id="declared to need none"),
        pytest.param(BACKUP | SHOP, "n2", True, id="not lost"),
        pytest.param(BACKUP, "n1", True, id="outside the stack"),
    ],
)
def test_restore_of_the_stack_is_offered_only_if_all_lost_data_has_a_backup(world, labels, owner, is_offered):
    world.declare("db", "a", BACKUP | SHOP)
    world.place("web", "b", owner, labels)
    world.lose("n1")
    world.record("a", "n1", lost_at=9, last_backup=VolumeBackup(id="b", at=5))
    if labels.items() >= BACKUP.items():
        world.record("b", owner, lost_at=9 * (owner == "n1"))
    assert list_commands(world) == [*["stack restore shop --lost"] * is_offered, "volume restore a"]


@pytest.mark.parametrize(
    ("owner", "copies", "commands"),
    [
        ("n1", (keep("n2", "b"),), ["volume restore a --copy a", "volume restore a"]),
        ("n1", (), ["volume restore a --copy a --alone", "volume restore a"]),
        ("n2", (), ["volume restore a --copy a --alone", "volume restore a --alone"]),
        (
            "n3",
            (keep("n2", "b"),),
            ["volume restore a --copy a --alone", "volume move a n3", "volume restore a --alone"],
        ),
    ],
)
def test_advised_restore_replaces_no_healthy_volume(world, owner, copies, commands):
    world.declare("db", "a b", STOP_BACKUP)
    world.lose("n1")
    volume = world.record(
        "a", "n1", lost_at=9, copies=(keep("n2", at=6),), last_backup=VolumeBackup(id="b", at=5)
    )
    world.record("b", owner, copies=copies, last_backup=VolumeBackup(id="b", at=5))
    assert list_commands(world) == commands
    assert ("also with b" in advice.format_recovery(world.store, volume)) == ("--alone" not in commands[0])


def test_advised_restore_leaves_out_a_new_volume_that_the_backup_lacks(world):
    world.declare("db", "a b", STOP_BACKUP | SHOP)
    world.lose("n1")
    world.record("a", "n1", lost_at=9, last_backup=VolumeBackup(id="b", at=5))
    world.record("b", "n1", lost_at=9)
    assert list_commands(world) == ["volume restore a --alone"]


def test_newer_copy_of_a_volume_from_the_same_backup_is_named(world):
    world.declare("db", "a b", STOP_BACKUP)
    world.lose("n1")
    world.report("b", "n2")
    world.record("b", "n1", results=result("move"))
    text = advice.format_recovery(world.store, world.record("a", "n1"))
    assert re.search(r"it is backed up together with b, .* age is unknown; the volume was last moved", text)


@pytest.mark.parametrize(
    ("reason", "late", "count"),
    [("diverged", 1, 2), ("diverged", 0, 1), ("diverged", -1, 1), ("moved", 1, 1)],
)
def test_diverged_copy_after_the_snapshot_is_offered_beside_the_failover(world, reason, late, count):
    world.edit(lose_owner(world, STANDBYS), copies=(keep("n3", reason=reason, at=SNAPSHOT + late),))
    assert len(list_commands(world)) == count


def test_volume_without_a_standby_follows_the_failover_of_its_group(world):
    world.declare("db", "a b", GROUP | label("no-standby=b"))
    world.lose("n1")
    world.record("a", "n1", {"n2": NOW}, lost_at=NOW)
    text = advice.format_recovery(world.store, world.record("b", "n1", lost_at=NOW))
    assert re.match(r"it has no standby, and follows a: .* and all of b, run", text)
    planned = plan_failover(world.planner, world.volume(), "", HOUR)
    assert [(one.id, one.operation.snapshot, one.operation.forced) for one in planned] == [
        ("a", NOW, False),
        ("b", 0, False),
    ]


def test_split_volumes_are_moved_to_the_node_with_most_of_them(world):
    def advise():
        return advice.format_reunion(world.store, {"a": "n1", "b": "n2", "c": "n2"}).split("swarmctl ")[1:]

    assert advise() == ["volume move a n2"]
    world.report("a", "n2")
    assert advise() == ["volume move b n1"]
    world.record("a", "n1", copies=(keep("n2"),))
    assert advise() == ["volume move a n2"]
    world.lose("n1")
    assert advise() == ["volume move"]


@pytest.mark.parametrize(("standbys", "is_offered"), [({}, True), ({"n2": SNAPSHOT}, False)])
def test_return_of_the_owner_is_offered_before_a_restore(world, standbys, is_offered):
    world.place("db", "a", "n1", BACKUP | (STANDBYS if standbys else {}))
    world.lose("n1")
    text = advice.format_recovery(world.store, world.record("a", "n1", standbys, lost_at=world.now))
    assert text.startswith("to keep its latest writes, bring n1 back; ") == is_offered


@pytest.mark.parametrize("empty", [(), ("a",)])
def test_empty_volume_of_unknown_age_is_not_offered(world, empty):
    world.declare("db", "a", BACKUP)
    world.lose("n1")
    volume = world.record("a", "n1", {}, lost_at=world.now)
    world.describe("n2", volumes=("a",), empty_volumes=empty)
    assert ("--copy a" in advice.format_recovery(world.store, volume)) == (not empty)
