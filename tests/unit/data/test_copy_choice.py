"""The copy on which the scheduler starts a task, and the user's choice of another."""

import re

import pytest
from msgspec.structs import replace

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler import feasibility
from swarm_agent.core.control.transaction import Key, KeyKind
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.stored.records import NodeStatus
from swarm_agent.core.objects.stored.volume_records import BackupLookup, ManagedVolume
from swarm_agent.data.backups.restore import lookups
from swarm_agent.data.map import claims, data_map, managed, sharing, task_data
from swarm_agent.data.operations import controllers, selection
from swarm_agent.data.placement import volume_affinity
from tests.lib.data_world import (
    BACKUP,
    DUMP,
    GLOBAL,
    GROUP,
    IGNORE,
    JOB,
    MOVES,
    RECOMMENDED,
    REQUIRE,
    SHOP,
    DataWorld,
    keep,
    operate,
    refused,
    result,
)
from tests.unit.data.test_volume_claims import PREFER


def schedule(world, service, **fields):
    """Return the node of a new task, or why it waits, or "" if it is scheduled as usual."""
    store, usage, revision = world.store, world.usage, world.store.revisions.get(service.revision_id)
    task = replace(slot_volumes.sketch_task(service, 1), **{"desired_state": TaskState.RUNNING} | fields)
    if task.preset:
        return "".join(one.text for one in volume_affinity.confirm(store, usage, task))
    needs = (
        feasibility.demand_of(revision, store),
        feasibility.preferences_of(revision, service, store, usage),
    )
    node, reasons = volume_affinity.choose_node(store, usage, task, *needs)
    assert sum(one.nodes for one in reasons) in (0, 4)
    return node.id if node else reasons[-1].text if reasons else ""


def use(world, node, service="", **more):
    selected = selection.select_claims(world.store, "a", service)
    world.write(*selection.use_copy(world.store, world.usage, selected, world.node(node), **more))
    return {claim.id: claim.current.node_id for claim in world.store.volume_claims.all()}


@pytest.mark.parametrize(
    ("record", "outcome"),
    [
        ({}, "n1"),
        ({"operations": operate("restore", "n1")}, "n1"),
        ({"operations": operate("restore", "n1", holds=True)}, r".*\(restore\)"),
        ({"operations": operate("remove", "n1")}, r".*\(remove\)"),
        ({"operations": operate("adopt", "n1"), "epoch": 0}, r".*\(adopt\)"),
        ({"epoch": 0, "results": result("restore", "full")}, ".* has not been created: full"),
    ],
)
def test_task_waits_for_an_operation_that_replaces_its_data(world, record, outcome):
    world.record("a", "n1", **record)
    assert re.fullmatch(outcome, schedule(world, world.declare("db", "a", MOVES)))


@pytest.mark.parametrize(
    ("labels", "other", "outcome"),
    [
        (DUMP, {}, ".* in use by other.1"),
        (DUMP | SHOP, {}, ".* in use by a service outside stack shop"),
        (DUMP | SHOP, {"labels": SHOP}, ".* in use by other.1"),
        (DUMP, {"mounts": "a:ro"}, "n1"),
        (DUMP, {"mode": JOB}, "n1"),
        (GROUP, {}, "n1"),
    ],
)
def test_task_waits_for_another_writer_of_an_exclusive_volume(world, labels, other, outcome):
    world.run(world.declare("other", **{"mounts": "a"} | other), "n1")
    world.record("a", "n1")
    assert re.fullmatch(outcome, schedule(world, world.declare("db", "a", labels)))
    assert schedule(world, world.declare("reader", "a:ro")) == "n1"


@pytest.mark.parametrize("labels", [{}, GROUP, DUMP])
def test_task_waits_until_its_predecessor_has_stopped(world, labels):
    service = world.place("db", "a", "n1", labels)
    world.record("a", "n1")
    assert schedule(world, service, desired_state=TaskState.READY) == "n1"
    world.edit(*world.store.tasks.all(), desired_state=TaskState.SHUTDOWN)
    assert "is still" in schedule(world, service)


@pytest.mark.parametrize(
    ("more", "waits"),
    [
        ({}, True),
        ({"replicas": 2}, True),
        ({"replicas": 2, "labels": PREFER}, False),
        ({"replicas": 2, "labels": REQUIRE}, True),
        ({"mounts": "a:ro"}, False),
    ],
)
def test_renamed_service_waits_for_its_task_under_the_old_name(world, more, waits):
    world.remove(world.place("old", "a", "n1").id)
    service = world.declare("new", **{"mounts": "a"} | more)
    assert ("in use by old.1" in schedule(world, service)) == waits
    world.lose("n1")
    assert "in use" not in schedule(world, service)


@pytest.mark.parametrize(
    ("labels", "claim", "node", "outcome"),
    [
        (PREFER, {}, {"availability": "drain"}, ""),
        (
            REQUIRE,
            {},
            {"availability": "drain"},
            ".* n1, which is drained: to keep the data, make n1 active again, or run .* move a n2; .*",
        ),
        (
            {},
            {},
            {"state": NodeState.DOWN},
            ".* down: to keep the data, bring n1 back; .* n2 --allow-empty; .*",
        ),
        (PREFER, {"pending": True}, {"availability": "drain"}, ".* drained: .*"),
        (PREFER, {}, {"state": NodeState.UNKNOWN}, ".* on node n1.*"),
        (PREFER, {}, {"state": NodeState.UNKNOWN, "availability": "drain"}, ""),
        (PREFER, {}, {"state": NodeState.DOWN}, ""),
        (PREFER, {"awaits_host": True}, {"state": NodeState.DOWN}, ".* after a restore.*"),
        (PREFER, {"awaits_host": True}, {}, "n1"),
    ],
)
def test_task_leaves_its_data_only_for_a_lasting_obstacle(world, labels, claim, node, outcome):
    service = world.declare("db", "a", labels)
    world.claim(service, "a", "n1", **claim)
    world.set_node("n1", **node)
    assert re.fullmatch(outcome, schedule(world, service))
    world.report("a", "n2")
    task = slot_volumes.sketch_task(service, 1)
    warnings = (
        volume_affinity.list_warnings(world.store, task, world.node(n))["a"] for n in ("n1", "n2", "n3")
    )
    assert [one.partition("starts with ")[2] for one in warnings] == [
        "",
        "an older copy on n2",
        "an empty volume on n3",
    ]


@pytest.mark.parametrize(
    ("own", "other", "advice"),
    [
        (
            "gone",
            "gone",
            "to get the data back, join gone again; to start empty, run swarmctl volume use a n1",
        ),
        ("gone", "n2", "use a n1 --service db --slot 1"),
        ("n1", "n1", "n1: to start empty, run swarmctl volume use a n1 --service db --slot 1"),
    ],
)
def test_advice_for_a_missing_copy_spares_the_other_slots(world, own, other, advice):
    for name, node in (("other", other), ("db", own)):
        service = world.declare(name, "a", REQUIRE)
        world.write(
            claims.make_claim(
                slot_volumes.sketch_task(service, 1), "a", world.copy(node, deleted=node == "n1")
            )
        )
    assert schedule(world, service).endswith(f"{advice} --allow-empty")


@pytest.mark.parametrize(
    ("mounts", "node", "hold", "outcome"),
    [
        ("a", "n1", "", ""),
        ("a", "n2", "", ".* is on node n1"),
        ("a", "n1", "backup", r".*\(backup\)"),
        ("a:ro", "n2", "restore", ""),
        ("a:ro", "n1", "restore", r".*\(restore\)"),
        ("a:ro", "n1", "backup", ""),
        ("a:ro", "n1", "move", ""),
    ],
)
def test_global_task_waits_only_if_it_would_disturb_the_owners_copy(world, mounts, node, hold, outcome):
    world.declare("db", "a", BACKUP)
    service = world.declare("agent", mounts, mode=GLOBAL, where="==n1")
    world.edit(world.run(service, node), preset=node, node_id=node if hold else "")
    volume = world.record("a", "n1", operations=operate(hold, "n1", holds=True) if hold else ())
    assert re.fullmatch(outcome, schedule(world, service, preset=node))
    assert bool(managed.list_tasks(world.store, volume)) == bool(hold and outcome)


@pytest.mark.parametrize(
    ("labels", "nodes", "successor"),
    [
        ({}, "n2", "n2"),
        ({}, "n2 n2", "n2"),
        ({}, "n2 n3", ""),
        (MOVES, "n2", "n2"),
        (MOVES, "n2 n2", ""),
        (BACKUP, "n2 n2", "n2"),
        (MOVES, "n1", ""),
    ],
)
def test_owner_follows_writers_that_agree_on_another_copy(world, labels, nodes, successor):
    for number, node in enumerate(nodes.split()):
        world.place(f"db{number}", "a", node, labels)
    assert task_data.find_successor(world.store, world.record("a", "n1")) == successor


def test_choice_needs_a_copy_a_suitable_node_and_one_slot(world):
    world.place("db", "a", "n1", where="!=n4")
    world.place("other", "a", "n2")
    world.record("a", "n1")
    for node, service, error in (
        ("n2", "", "choose one with"),
        ("n2", "x", "no task of service x has"),
        ("n3", "db", "has no copy"),
        ("n4", "db", "db cannot run on n4"),
    ):
        with refused(error):
            use(world, node, service)
    assert use(world, "n3", "db", allow_empty=True) == {"db/1/a": "n3", "other/1/a": "n2"}
    assert world.volume().owner == "n1"


def test_choice_for_a_pinned_volume_applies_to_all_its_writers(world):
    world.place("db", "a", "n1", MOVES)
    world.place("other", "a", "n1")
    world.claim(world.declare("former"), "a", "n3")
    world.record("a", "n1")
    assert use(world, "n3", "db") == {"db/1/a": "n3", "other/1/a": "n3", "former/1/a": "n3"}
    assert (world.volume().owner, any(claim.restored for claim in world.store.volume_claims.all())) == (
        "n3",
        False,
    )


def test_replicas_switch_together_only_from_a_lost_node(world):
    service = world.declare("db", "a", replicas=2)
    for slot in (1, 2):
        world.claim(service, "a", "n1", slot)
    with refused("choose one with"):
        use(world, "n2", allow_empty=True)
    world.lose("n1")
    assert set(use(world, "n2", allow_empty=True).values()) == {"n2"}


def test_giving_up_a_volume_keeps_the_task_on_its_other_data(world):
    service = world.declare("db", "a b")
    for name, node in (("a", "n1"), ("b", "n2"), ("dropped", "n4")):
        world.claim(service, name, node)
    world.lose("n1")
    with refused("choose n2, which has its data"):
        use(world, "n3", allow_empty=True)
    assert use(world, "n2", allow_empty=True) == {"db/1/a": "n2", "db/1/b": "n2", "db/1/dropped": "n4"}


@pytest.mark.parametrize(("epoch", "node", "after"), [(0, "n2", 0), (1, "n1", 1), (1, "n2", 2)])
def test_choice_of_an_empty_volume_ends_the_wait_for_its_backups(world, epoch, node, after):
    service = world.declare("db", "a", BACKUP)
    world.record("a", "n1", epoch=epoch, lookup=BackupLookup(location="s3:r", state="found"))
    use(world, node, allow_empty=True)
    assert (schedule(world, service), world.volume().epoch) == (node, after)


def test_claim_remembers_each_copy_that_its_slot_has_left(world):
    service = world.place("db", "a", "n1")
    for node, left in (("n2", "n1"), ("n3", "n1 n2"), ("n1", "n2 n3"), ("n1", "n2 n3")):
        (claim,) = claims.derive_claims(world.store, world.run(service, node))
        world.write(claim)
        assert (claim.current, claim.previous) == (world.copy(node), tuple(map(world.copy, left.split())))


@pytest.mark.parametrize(
    ("labels", "is_claimed", "node"),
    [({}, False, "n2"), ({}, True, "n2"), (RECOMMENDED, False, "n2"), (RECOMMENDED, True, "n3")],
)
def test_kept_volume_follows_the_anonymous_one_of_the_last_task(world, monkeypatch, labels, is_claimed, node):
    service = world.declare("db", labels=labels)
    if is_claimed:
        world.claim(service, "a", "n3")
    for name in ("n1", "n2"):
        world.run(service, name, state=TaskState.SHUTDOWN)
    world.update(service.id, DataWorld().declare("db", "a b", labels).spec)
    monkeypatch.setattr(claims.kept_volumes, "is_kept", lambda _, mount: mount.source == "a")
    (claim,) = claims.derive_claims(world.store, slot_volumes.sketch_task(world.service(service.id), 1))
    assert (claim.current.node_id, lookups.has_placed_writer(world.store, "a")) == (node, not is_claimed)


def test_restored_claim_warns_of_each_copy_that_no_slot_uses(world):
    service = world.place("db", "a", "n1")
    world.report("a", "n2", "n3")
    world.run(service, "n2", 2)
    world.run(service, "n3", 3, TaskState.SHUTDOWN)
    world.run(world.declare("web"), "n3")
    claim = claims.mark_restored(*world.store.volume_claims.all())
    claim = claims.add_untracked_copies(world.store, claim, ("n1", "n2", "n3", "n4"))
    assert (claim.previous, claim.given_up) == ((world.copy("n3", untracked=True),), False)


def is_split(world):
    return bool(sharing.find_split(world.store, "a", data_map.list_writers(world.store, "a")))


@pytest.mark.parametrize(
    ("late", "address", "is_same"),
    [(1, "192.0.2.1", True), (0, "192.0.2.1", False), (1, "192.0.2.2", False), (1, "192.0.2.0", False)],
)
def test_writers_share_the_copy_of_a_host_that_has_joined_again(world, late, address, is_same):
    world.claim(world.declare("db", "a", BACKUP), "a", "n1")
    world.now += late
    world.edit(world.add_node("new"), status=NodeStatus(state=NodeState.READY, addr=address))
    world.describe("new", hostname="n1")
    world.place("other", "a", "new")
    assert is_split(world)
    world.lose("n1")
    assert is_split(world) != is_same


@pytest.mark.parametrize(
    ("is_chosen", "slot", "splits"), [(True, 1, False), (False, 1, True), (True, 2, True)]
)
def test_task_that_is_about_to_follow_a_choice_splits_no_volume(world, is_chosen, slot, splits):
    world.place("other", "a", "n1", BACKUP)
    service = world.declare("db", "a", replicas=2)
    world.run(service, "n1")
    world.run(service, "n2", slot)
    world.claim(service, "a", "n1", pending=is_chosen)
    assert is_split(world) == splits


@pytest.mark.parametrize(
    ("owner", "copies", "splits"),
    [
        ("n1", (), False),
        ("n2", (), True),
        ("n2", (keep("n1"),), False),
        ("n2", (keep("n1", "a.kept"),), True),
    ],
)
def test_lost_copy_of_a_global_service_counts_until_it_is_replaced(world, owner, copies, splits):
    world.declare("agent", "a", BACKUP, mode=GLOBAL, where="!=n3 !=n4")
    world.report("a", "n1")
    world.lose("n1")
    world.record("a", owner, copies=copies)
    assert is_split(world) == splits


@pytest.mark.parametrize(
    ("labels", "mounts", "claim", "owner", "is_kept"),
    [
        ({}, "a", {}, "", True),
        ({}, "", {}, "", False),
        ({}, "", {}, "n2", True),
        ({}, "", {}, "n1", False),
        ({}, "", {}, "n3", False),
        ({}, "", {"pending": True}, "n1", True),
        (IGNORE, "a", {"pending": True}, "", False),
    ],
)
def test_claim_of_a_deleted_volume_stays_while_a_task_must_notice_the_loss(
    world, labels, mounts, claim, owner, is_kept
):
    world.claim(world.declare("db", mounts, labels), "a", "n2", **claim)
    world.describe("n2", volumes=())
    if owner:
        world.write(ManagedVolume(id="a", owner=owner))
    own = controllers.VolumeController(world.store, world.controllers.memory)
    world.transact(lambda tx: own.reconcile(tx, *own.everything()))
    assert [one.current.deleted for one in world.store.volume_claims.all()] == [True] * is_kept


@pytest.mark.parametrize("availability", ["drain", "active"])
def test_task_stops_for_a_chosen_copy(world, availability):
    service = world.place("db", "a", "n1")
    world.set_node("n1", availability=availability)
    world.claim(service, "a", "n2", pending=True)
    own = controllers.VolumeClaimController(world.store, world.controllers.memory)
    world.transact(lambda tx: own.reconcile(tx, *own.again(Key(KeyKind.SERVICE, service.id))))
    assert [task.desired_state for task in world.tasks(service.id)] == [TaskState.READY]


@pytest.mark.parametrize(
    ("state", "mounts", "count"), [("RUNNING", "b", 1), ("SHUTDOWN", "a", 1), ("SHUTDOWN", "b", 0)]
)
def test_task_claims_its_volume_unless_it_has_ended_with_an_earlier_spec(world, state, mounts, count):
    service = world.declare("db", "a")
    world.run(service, "n1", state=TaskState[state])
    world.update(service.id, DataWorld().declare("db", mounts).spec)
    own = controllers.VolumeClaimController(world.store, world.controllers.memory)
    world.transact(lambda tx: own.reconcile(tx, *own.everything()))
    assert len(world.store.volume_claims) == count


def test_split_names_at_most_five_hosts(world):
    for name in ("n5", "n6"):
        world.add_node(name)
    world.declare("agent", "a", mode=GLOBAL)
    assert sharing.find_split(world.store, "a", data_map.list_writers(world.store, "a")).endswith(
        "n5 and 1 more"
    )


def test_advice_distinguishes_a_removed_node_from_a_new_one_of_its_name(world):
    service = world.declare("db", "a", REQUIRE)
    copy = replace(world.copy("gone"), hostname="n2")
    world.write(claims.make_claim(slot_volumes.sketch_task(service, 1), "a", copy))
    assert "join the former n2 again (the present n2 is a new node)" in schedule(world, service)
