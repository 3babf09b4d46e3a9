"""The rules for a volume's users, current copy, group and policy."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.volume_records import BackupLookup
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.map import data_map, followers, managed
from swarm_agent.data.map.data_map import PlaceEvidence
from swarm_agent.stacks.planning import standbys
from tests.lib.data_world import (
    BACKUP,
    GLOBAL,
    GROUP,
    IGNORE,
    JOB,
    MOVES,
    SHOP,
    STANDBYS,
    STOP_BACKUP,
    label,
    operate,
)

LOOKUP = {"epoch": 0, "lookup": BackupLookup(location="s3:r")}


def locate(world, *evidence):
    return list(data_map.locate(world.store, "a", *evidence))


def list_groups(world, name="a"):
    return ["".join(data_map.list_group(world.store, name, tie)) for tie in ("writers", "label", "readers")]


def test_readers_and_plain_jobs_are_no_writers(world):
    world.declare("db", "a")
    world.declare("agent", "a:ro", mode=GLOBAL)
    world.declare("job", "a", mode=JOB)
    world.declare("other", "b")
    queries = (data_map.list_users, data_map.list_followers, data_map.list_writers)
    found = [[user.name for user in query(world.store, "a")] for query in queries]
    assert found == [["agent.1", "db.1", "job.1"], ["db.1", "job.1"], ["db.1"]]


@pytest.mark.parametrize("labels", [BACKUP, MOVES])
def test_job_with_volume_labels_is_a_writer(world, labels):
    world.declare("job", "a", labels, mode=JOB)
    assert data_map.list_writers(world.store, "a")


def test_stronger_evidence_decides_the_place(world):
    assert locate(world) == []
    world.report("a", "n2", "n1")
    assert locate(world) == ["n1", "n2"]
    assert locate(world, ~PlaceEvidence.REPORT) == []
    world.run(world.declare("cache", "a", IGNORE), "n2")
    assert locate(world) == ["n2"]
    assert locate(world, PlaceEvidence.STORED) == []
    world.claim(world.declare("former"), "a", "n3")
    assert locate(world) == locate(world, PlaceEvidence.STORED) == ["n3"]
    assert locate(world, PlaceEvidence.IN_USE) == []
    world.place("db", "a", "n4")
    assert locate(world) == locate(world, PlaceEvidence.IN_USE) == ["n4"]
    world.record("a", "n1")
    assert locate(world) == locate(world, PlaceEvidence.IN_USE) == ["n1"]
    assert locate(world, PlaceEvidence.TASK) == ["n2"]


def test_copy_that_was_used_last_comes_first(world):
    for node in ("n1", "n3", "n2"):
        world.place(f"db{node}", "a", node)
    assert locate(world) == ["n2", "n3", "n1"]


def test_last_task_counts_only_if_it_ran_and_its_copy_exists(world):
    service = world.declare("agent", "a", mode=GLOBAL)
    world.report("a", "n1", "n2", "n3")
    world.run(service, "n1")
    world.run(service, "n2", state=TaskState.SHUTDOWN)
    world.run(service, "n3", state=TaskState.PREPARING)
    world.run(service, "n4")
    assert locate(world) == ["n2"]


def test_slot_has_its_own_copy_until_the_volume_is_pinned(world):
    def locate_slot():
        return list(data_map.locate_slot(world.store, "a", data_map.list_users(world.store, "a")[0]))

    service = world.declare("db", "a b")
    world.record("a", "n1")
    world.claim(service, "b", "n4")
    world.run(service, "n4", state=TaskState.SHUTDOWN)
    world.run(service, "", state=TaskState.PENDING)
    assert locate_slot() == ["n1"]
    world.run(service, "n2")
    world.run(service, "n4", slot=2)
    assert locate_slot() == ["n2"]
    world.claim(service, "a", "n3")
    assert locate_slot() == ["n3"]
    world.record("a", "n1", replicated=True)
    assert locate_slot() == ["n1"]


@pytest.mark.parametrize(
    ("fields", "holders", "settled"),
    [
        ({}, ["n1"], ["n1"]),
        ({"operations": operate("move", "n2")}, ["n2"], None),
        ({"operations": operate("failover", "n2")}, ["n2"], None),
        ({"operations": operate("restore", "n2")}, ["n2"], ["n2"]),
        ({"operations": operate("prune", "n2")}, ["n1"], ["n1"]),
        ({"epoch": 0}, ["n1"], []),
        ({"epoch": 0, "operations": operate("adopt", "n1")}, ["n1"], ["n1"]),
        (LOOKUP, [], []),
    ],
)
def test_arriving_volume_counts_on_its_target(world, fields, holders, settled):
    world.record("a", "n1", **fields)
    assert [node.id for node in data_map.list_holders(world.store, "a")] == holders
    assert data_map.list_settled(world.store, "a") == settled


def test_lost_node_and_stray_copy_are_no_holders(world):
    world.record("a", "n1")
    world.report("b", "n2")
    world.lose("n1")
    assert data_map.list_holders(world.store, "ab") == []
    assert data_map.list_settled(world.store, "ab") == ["n1", "n2"]


@pytest.mark.parametrize(
    ("labels", "fields", "is_binding"),
    [
        ({}, {}, False),
        (MOVES, {}, True),
        ({}, {"operations": operate("move", "n2")}, True),
        (BACKUP, LOOKUP, False),
        (BACKUP, LOOKUP | {"epoch": 1}, True),
        (BACKUP | STANDBYS, LOOKUP, True),
        (BACKUP, LOOKUP | {"results": {"restore": operate("restore", "n1")[0]}}, True),
        (BACKUP, LOOKUP | {"operations": operate("restore", "n1")}, True),
    ],
)
def test_record_binds_tasks_while_it_is_pinned_and_placed(world, labels, fields, is_binding):
    world.declare("db", "a", labels)
    world.record("a", "n1", **fields)
    assert bool(data_map.find_binding(world.store, "a")) == is_binding


@pytest.mark.parametrize(
    ("kind", "step", "is_busy"),
    [("backup", "check", True), ("backup", "verify", False), ("rekey", "rekey", False)],
)
def test_automatic_operation_gives_way_at_some_steps(world, kind, step, is_busy):
    volume = world.record("a", "n1", operations=operate(kind, "n1", step, "forget", automatic=True))
    assert data_map.is_busy(volume) == is_busy
    assert data_map.is_busy(replace(volume, operations=operate(kind, "n1", step)))


def test_writers_connect_a_group_with_the_nearest_first(world):
    world.declare("one", "a c x:ro")
    world.declare("two", "c b")
    assert list_groups(world) == ["acb"] * 3
    assert list_groups(world, "x") == ["x"] * 3
    assert data_map.list_siblings(world.store, "a") == ["c"]
    assert sorted(data_map.list_beside(world.store, "a")) == ["a", "c", "x"]


def test_label_joins_new_data_and_data_on_one_node(world):
    for name, node in (("a", "n1"), ("b", "n1"), ("c", "n2")):
        world.place(name, name, node, GROUP)
    world.declare("d", "d", GROUP)
    world.report("d", "n3")
    world.declare("e", "e", GROUP | SHOP)
    assert list_groups(world) == ["a", "abd", "abd"]
    assert list_groups(world, "c") == ["c", "cd", "cd"]
    assert list_groups(world, "d") == ["d", "dab", "dab"]


@pytest.mark.parametrize(
    ("labels", "is_recorded", "group"), [(MOVES, True, "ab"), (STANDBYS, False, "ab"), ({}, True, "a")]
)
def test_reader_is_bound_only_by_a_pinned_volume(world, labels, is_recorded, group):
    world.declare("db", "a", labels)
    world.declare("reader", "a:ro b")
    if is_recorded:
        world.record("a", "n1")
    assert list_groups(world) == ["a", "a", group]


@pytest.mark.parametrize("labels", [GROUP, BACKUP])
def test_volume_with_separate_copies_has_no_group_and_no_policy(world, labels):
    world.place("one", "a b", "n1", labels)
    world.place("two", "b", "n2")
    assert list_groups(world) == ["a"] * 3
    assert [bool(data_map.find_policy(world.store, name)) for name in "ab"] == [True, False]


def test_group_has_one_policy_except_for_a_volume_that_opts_out(world):
    world.declare("one", "a b x", GROUP | label("no-standby=x"))
    world.declare("two", "b c")
    assert [data_map.wants_standbys(world.store, name) for name in "abcx"] == [True, True, True, False]
    assert data_map.find_policy(world.store, "x").on_drain == "move"


@pytest.mark.parametrize(("declared", "group", "gaps"), [("", "a", 1), ("alike", "a", 0), ("none", "abc", 0)])
def test_assumed_peers_are_named_as_a_gap_until_they_are_declared(world, declared, group, gaps):
    labels = GROUP | SHOP | label(declared and f"placement.peers={declared}")
    services = [
        world.declare("web", "a", GROUP | SHOP),
        *(world.declare(n, n, labels, image="db") for n in "bc"),
    ]
    report = standbys.build_report(world.store, services, world.now)
    assert sum("b, c fail over separately" in gap for gap in report.gaps) == gaps
    assert list_groups(world)[1] == group


def test_partition_joins_data_through_common_users():
    assert data_map.partition({"a": "x", "b": "z", "c": "y", "d": "xy", "e": ""}) == [
        ["a", "c", "d"],
        ["b"],
        ["e"],
    ]


@pytest.mark.parametrize(("labels", "group"), [(STOP_BACKUP, ["a", "b"]), (BACKUP, ["a"]), ({}, [])])
def test_backup_joins_only_volumes_that_are_saved_at_one_instant(world, labels, group):
    world.declare("db", "a b", labels)
    world.declare("other", "b c")
    assert managed.list_backup_group(world.store, "a") == group


def test_move_takes_along_what_its_tasks_would_lack(world):
    world.place("db", "a everywhere:ro here:ro elsewhere:ro", "n1")
    world.place("reader", "a:ro b", "n1")
    world.place("other", "elsewhere", "n3")
    for name, *others in (("everywhere", "n2"), ("here",), ("elsewhere",)):
        world.report(name, "n1", *others)
    load = OperationPlanner(world.store, world.usage, world.now, "").load
    moving = followers.list_moving(world.store, load("a"), world.node("n2"), load)
    assert [volume.id for volume in moving] == ["a", "here", "b"]


def test_slots_come_from_live_tasks_or_else_from_claims(world):
    def list_used():
        return [slot for slot in (1, 2, 3, 4) if data_map.list_users(world.store, f"a{slot}")]

    service = world.declare("db", "a{{.Task.Slot}}")
    assert list_used() == [1]
    world.claim(service, "a2", "n1", slot=2)
    world.claim(service, "a3", "n1", slot=3, retired=True)
    assert list_used() == [2]
    world.run(service, "n1", slot=3, state=TaskState.SHUTDOWN)
    world.run(service, "n1", slot=4)
    assert list_used() == [4]


@pytest.mark.parametrize(
    "query",
    ["list_users", "list_writers", "locate", "list_group", "list_siblings", "list_labelled", "find_policy"],
)
def test_entry_is_derived_once(world, query):
    world.place("db", "a b", "n1", GROUP)
    expected = getattr(data_map, query)(world.store, "a")
    derive = Mock(wraps=world.store.derive)
    assert getattr(data_map, query)(Mock(spec=["derive"], derive=derive), "a") == expected
    derive.assert_called_once()
