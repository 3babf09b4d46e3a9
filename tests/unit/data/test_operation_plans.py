"""The steps and refusals of moves, adoptions, backups and restores."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.labels.backup_scope import name_path_volume
from swarm_agent.core.objects.spec.defaults import HOUR
from swarm_agent.core.objects.stored.records import VolumeDetails
from swarm_agent.core.objects.stored.volume_records import BackupLookup, OutsideData
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.data.backups.control import outside_data
from swarm_agent.data.backups.restore import kept_copies, restores
from swarm_agent.data.kinds.adopt import plan_adoption
from swarm_agent.data.kinds.backup import plan_backup
from swarm_agent.data.kinds.move import plan_evacuation, plan_move
from swarm_agent.data.kinds.rekey import plan_rekey
from swarm_agent.data.kinds.restore import plan_copy_restore, plan_restore
from swarm_agent.data.kinds.verify import plan_verification
from swarm_agent.data.map import data_map, managed
from swarm_agent.data.operations.cancellation import plan_cancellation
from swarm_agent.data.placement import fit
from tests.lib.data_world import (
    BACKUP,
    DUMP,
    GLOBAL,
    IGNORE,
    JOB,
    MOVES,
    NOW,
    POLICY,
    STANDBYS,
    STOP_BACKUP,
    keep,
    label,
    operate,
    refused,
    repository,
    result,
)

SNAPSHOT = STANDBYS | BACKUP | label("volume.backup.consistency=snapshot")


@pytest.fixture(autouse=True)
def password(world):
    world.add_secret()


def list_steps(volumes):
    return {volume.id: " ".join(volume.operation.steps) for volume in volumes}


def restore(world, target="", name="a", **more):
    return plan_restore(
        world.planner, name, world.store.nodes.get(target), POLICY, "latest", name, force=False, **more
    )


@pytest.mark.parametrize(
    ("labels", "health", "names", "steps"),
    [
        (STOP_BACKUP, {}, "ab", "check stop seal backup forget"),
        (DUMP, {}, "a", "check backup forget"),
        (SNAPSHOT, {}, "ab", "check snapshot backup forget"),
        (STOP_BACKUP, {"damage": "pack"}, "ab", "check repair stop seal backup verify forget"),
        (SNAPSHOT, {"damage": "pack"}, "ab", "check repair snapshot backup verify forget"),
    ],
)
def test_backup_has_the_steps_of_its_consistency(world, labels, health, names, steps):
    world.place("db", "a b", "n1", labels)
    world.record("b", "n1", {}, repository=repository(**health))
    planned = plan_backup(world.planner, world.record("a", "n1", {}), accept_size=True)
    assert list_steps(planned) == dict.fromkeys(names, steps)
    assert [one.id for one in planned if one.operation.accepts_size] == ["a"]
    assert (planned[0].history, planned[0].operation.forced, planned[0].operation.automatic) == (
        "op",
        False,
        False,
    )


@pytest.mark.parametrize(
    ("labels", "error"),
    [
        (MOVES, "no service configures backups"),
        (SNAPSHOT, "not in a btrfs pool"),
        (DUMP, "no task is running"),
        (BACKUP | label("volume.backup.env-secret=env"), "secret env not found"),
    ],
)
def test_impossible_backup_is_refused(world, labels, error):
    world.declare("db", "a", labels)
    with refused(error):
        plan_backup(world.planner, world.record("a", "n1"))


def test_rekey_and_verification_do_only_what_is_asked(world):
    world.declare("db", "a", BACKUP)
    volume = world.record("a", "n1")
    assert not plan_rekey(world.planner, volume)[0].operation.forced
    assert plan_verification(world.planner, volume, "latest")[0].verification.load is None
    assert plan_cancellation(world.planner, "a", force=False) == []
    world.write(*plan_verification(world.planner, volume, "latest", loads=True))
    assert world.volume().verification.load.image == "db"
    assert plan_cancellation(world.planner, "a", force=False)[0].results["verify"].error == "cancelled"


@pytest.mark.parametrize(
    ("own", "other", "names"),
    [
        ({}, {}, "ab"),
        ({}, {"replicated": True}, "a"),
        ({}, {"owner": "n2"}, "a"),
        ({}, {"epoch": 0}, "a"),
        ({}, {"results": result("adopt", "full", "copy")}, "a"),
        ({}, {"results": result("adopt", "refused")}, "ab"),
        ({}, {"lookup": BackupLookup(location="s3:r")}, "a"),
        ({"results": result("adopt", "full", "copy")}, {}, "a"),
    ],
)
def test_group_enters_the_pool_with_one_stop_until_an_attempt_fails(world, own, other, names):
    world.declare("db", "a b", STANDBYS)
    world.record("b", **{"owner": "n1"} | other)
    planned = plan_adoption(world.planner, world.record("a", "n1", **own))
    assert list_steps(planned) == dict.fromkeys(names, "check copy stop seal sync adopt")


@pytest.mark.parametrize(
    ("error", "age", "attempt"),
    [("full", 6 * HOUR - 1, ("n3", 2)), ("full", 6 * HOUR, ("n3", 0)), ("", 0, ("n2", 0))],
)
def test_evacuation_avoids_the_last_failed_target(world, error, age, attempt):
    world.declare("db", "a", MOVES)
    world.set_node("n1", availability="drain")
    volume = world.record(
        "a", "n1", results=result("move", error, target="n2", failures=1, finished_at=NOW - age)
    )
    operation = plan_evacuation(world.planner, volume)[0].operation
    assert (operation.target, operation.failures) == attempt


def test_automatic_repair_gives_way_to_a_move_but_a_backup_does_not(world):
    volume = world.record("a", "n1", operations=operate("backup", "n1", "repair", "backup", automatic=True))
    assert (
        plan_move(world.planner, volume, world.node("n2"))[0]
        .results["backup"]
        .error.startswith("repair: it gave way")
    )
    volume = world.edit(volume, operations=operate("backup", "n1", "backup", automatic=True))
    with refused("in progress") as caught:
        plan_move(world.planner, volume, world.node("n2"))
    assert caught.value.cause_code


@pytest.mark.parametrize(
    ("prepare", "error"),
    [
        (lambda world: world.describe("n2", volume_tools=()), "n2 has no rsync"),
        (lambda world: world.lose("n2"), "n2 is down"),
        (lambda world: world.set_node("n2", availability="pause"), "n2 is paused"),
        (
            lambda world: world.describe("n1", volume_details={"a": VolumeDetails(digest="x")}),
            "driver options",
        ),
        (lambda world: world.report("a", "n2"), "unrelated volume named a. Choose"),
        (lambda world: (world.report("a", "n2"), world.edit(world.volume(), epoch=2)), "or an earlier copy"),
        (lambda world: world.declare("db", "a", IGNORE), "db ignores its volumes"),
        (lambda world: world.declare("db", "a", mode=GLOBAL), "db is global"),
        (lambda world: world.declare("db", "a", where="==n1"), "db.1 cannot run on n2"),
        (lambda world: world.declare("db", "a", replicas=3, memory=3), "cannot all run on n2"),
        (
            lambda world: [world.place(name, "a", "n1", memory=5) for name in "xy"],
            "tasks of x, y cannot all run",
        ),
        (lambda world: [world.place(name, "a", name) for name in ("n1", "n3")], "more than one writer"),
        (
            lambda world: [world.place(name, "a", name, BACKUP) for name in ("n1", "n3")],
            "separate copies on n1, n3;",
        ),
    ],
)
def test_move_is_refused_before_a_task_is_stopped(world, prepare, error):
    world.record("a", "n1")
    prepare(world)
    with refused(error):
        plan_move(world.planner, world.planner.load("a"), world.node("n2"))


def test_reservations_count_once_and_only_for_tasks_that_arrive(world):
    world.place("here", "a", "n2", memory=5)
    world.place("db", "a", "n1", memory=3)
    world.declare("job", "a", mode=JOB, memory=3)
    world.declare("idle", "a", replicas=0, memory=3)
    world.declare("agent", "a:ro", mode=GLOBAL, memory=9)
    assert not fit.find_misfit(
        world.store, world.usage, data_map.list_users(world.store, "a"), world.node("n2")
    )


def test_move_takes_a_read_volume_only_if_the_target_lacks_it(world):
    world.place("db", "a b:ro c:ro d:ro e:ro", "n1")
    world.report("b", "n1")
    world.report("c", "n1", "n2")
    world.report("d", "n1")
    world.record("d", "n3")
    assert list(list_steps(plan_move(world.planner, world.planner.load("a"), world.node("n2")))) == ["a", "b"]


def test_unknown_or_ambiguous_volume_is_refused(world):
    world.report("shop_data", "n1", "n2")
    world.declare("pg", "rows")
    for name, source, error in (
        ("pg", "", "did you mean rows"),
        ("data", "", "did you mean shop_data"),
        ("shop_date", "", "did you mean shop_data"),
        ("x", "", "see swarmctl volume ls"),
        ("shop_data", "", "--from"),
        ("shop_data", "n3", "not on n3"),
    ):
        with refused(error):
            world.planner.load(name, source)
    assert world.planner.load("shop_data", "n1").owner == restore(world, "n1", "shop_data")[0].owner == "n1"


@pytest.mark.parametrize("has_lookup", [False, True])
def test_new_volumes_are_restored_together_on_a_suitable_node(world, has_lookup):
    world.declare("db", "a b", STOP_BACKUP, where="!=n1")
    if has_lookup:
        world.record("a", "n1", epoch=0, lookup=BackupLookup(location="s3:r"))
    planned = restore(world, companions={"b": "b1"})
    assert [(one.owner, one.epoch, one.operation.backup_id) for one in planned] == [
        ("n2", 0, "latest"),
        ("n2", 0, "b1"),
    ]
    assert list_steps(planned) == dict.fromkeys("ab", "fetch stop seal activate")
    assert restore(world, "n3")[0].owner == "n3"


def test_restore_without_a_suitable_node_names_the_obstacle(world):
    world.declare("db", "a", BACKUP, memory=9)
    with refused("no node can take volume a: db"):
        restore(world)
    for node in list(world.store.nodes.all()):
        world.describe(node.id, volume_tools=())
    with refused("no active node has restic and can run"):
        restore(world)


def test_restore_in_place_works_on_a_drained_node(world):
    world.place("db", "a", "n2", BACKUP)
    world.set_node("n2", availability="drain")
    assert list_steps(restore(world)) == {"a": "fetch image stop seal activate"}


def test_host_path_is_restored_only_with_its_label_and_never_moved(world):
    name = name_path_volume("/srv/x")
    with refused("no service backs it up"):
        restore(world, "n1", name)
    world.declare("db", "/srv/x", BACKUP | label("host-paths.backup=/srv/x"))
    assert restore(world, "n1", name)
    with refused("cannot be moved"):
        plan_move(world.planner, world.record(name, "n2"), world.node("n3"))


def test_kept_copies_of_a_task_are_restored_from_one_instant(world):
    world.declare("db", "a b", MOVES)
    volume = world.record("a", "n1", copies=(keep("n2"), keep("n3")))
    world.record("b", "n1", copies=(keep("n2", "b"),))
    world.report("a", "n4")

    def match(wanted, node, alone=False):
        return kept_copies.match_copies(world.store, volume, wanted, node, alone=alone)

    for wanted, node, error in (
        ("a", "", "exists on n2, n3:"),
        ("x", "n2", "'x' on n2"),
        ("a", "n3", "no copy of volume b"),
    ):
        with refused(error):
            match(wanted, node)
    planned = plan_copy_restore(world.planner, match("a", "n2"), force=False)
    assert list_steps(planned) == dict.fromkeys("ab", "clone stop seal activate")
    with refused("other volumes are on another node"):
        plan_copy_restore(world.planner, match("a", "n4", alone=True), force=False)
    world.lose("n1")
    assert list_steps(plan_copy_restore(world.planner, match("a", "n4", alone=True), force=False)) == {
        "a": "clone stop stop activate"
    }


def test_volumes_of_one_restore_reach_their_installation_together(world):
    world.place("db", "a", "n1", BACKUP)
    world.declare("web", "b", BACKUP)
    assert "image" in restores.align_steps(world.store, restore(world))[0].operation.steps
    world.record("a", "n1", outside=(OutsideData(path="/m0/x", kind="anonymous"),))
    aligned = restores.align_steps(world.store, restore(world) + restore(world, name="b"))
    assert list_steps(aligned) == dict.fromkeys("ab", "check fetch stop seal activate")
    assert [one.operation.done for one in aligned] == [False, True]


@pytest.mark.parametrize(
    ("labels", "kind", "place", "outcome"),
    [
        (
            MOVES,
            "move",
            {"kind": "anonymous"},
            "an anonymous volume, such as an image's VOLUME creates. It has data.",
        ),
        (MOVES, "move", {"kind": "host"}, "is a mount point"),
        (MOVES, "move", {"kind": "anonymous", "has_data": False}, ()),
        (MOVES, "move", {"kind": "anonymous", "relation": "around"}, ("/m0/x",)),
        (MOVES, "move", {"kind": "bind"}, ("/m0/x",)),
        (MOVES, "move", {"kind": "volume", "source": "b"}, ()),
        (MOVES, "move", {"kind": "volume", "source": "c"}, ("/m0/x",)),
        (STOP_BACKUP, "backup", {"kind": "host"}, ()),
        (STOP_BACKUP, "backup", {"kind": "bind"}, ("/m0/x",)),
        (STOP_BACKUP | label("no-backup=/m0/x"), "backup", {"kind": "bind"}, ()),
        (STOP_BACKUP | MOVES | label("no-backup=/m0/x"), "move", {"kind": "bind"}, ("/m0/x",)),
        (SNAPSHOT, "backup", {"kind": "host"}, ("/m0/x",)),
        (DUMP, "backup", {"kind": "anonymous"}, ()),
        (BACKUP, "restore", {"kind": "anonymous"}, "of no value, list the path"),
        (BACKUP, "restore", {"kind": "bind"}, ()),
    ],
)
def test_data_outside_the_volume_refuses_a_stop_or_is_listed_as_omitted(world, labels, kind, place, outcome):
    world.place("db", "a b", "n1", labels)
    backup = managed.find_backup(world.store, "a") if kind == "backup" else None
    running = operate(kind, "n1", "check", "backup" if labels in (SNAPSHOT, DUMP) else "stop", backup=backup)
    sent = VolumeReport(id="", outside=(OutsideData(path="/m0/x", **place),))
    apply = outside_data.apply_restore_check if kind == "restore" else outside_data.apply_check
    _, operation = apply(world.store, world.record("a", "n1"), *running, sent)
    assert (
        outcome in operation.error
        if isinstance(outcome, str)
        else (operation.error, operation.omitted) == ("", outcome)
    )


def test_each_container_is_inspected_once(world):
    world.place("db", "a", "n1", DUMP)
    volume, nested = world.record("a", "n1"), OutsideData(path="/m0/x", kind="anonymous")
    places = (
        nested,
        replace(nested, kind="bind"),
        replace(nested, relation="around"),
        replace(nested, has_data=False),
    )
    sent = VolumeReport(id=outside_data.make_step_id(volume, "db"), outside=places)
    assert outside_data.apply_inspection(world.store, volume, replace(sent, id="other")) == volume
    volume = outside_data.apply_inspection(world.store, volume, sent)
    assert (
        outside_data.find_uninspected(world.store, volume),
        outside_data.list_places(world.store, volume),
    ) == ("", [nested])
    assert [outside_data.is_serious(volume, place) for place in places] == [True, True, False, True]
    assert "is a bind mount" in outside_data.describe(volume, places[1])
    assert 'while volume "a" is empty' in outside_data.describe(volume, replace(places[2], replaces=True))
