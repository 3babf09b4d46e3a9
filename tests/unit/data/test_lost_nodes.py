"""The rules for the departure of a lost node, and the advice for its data."""

import pytest

from swarm_agent.core.objects.images import UPLOAD_DOMAIN
from swarm_agent.core.objects.spec.defaults import MINUTE, SECOND
from swarm_agent.core.objects.stored.departure_records import LOST
from swarm_agent.core.objects.stored.image_records import StoredImage
from swarm_agent.core.objects.stored.volume_records import VolumeBackup, VolumeOperation
from swarm_agent.data.departures import losses
from swarm_agent.data.engine import operations
from swarm_agent.data.engine.steps import RETRY
from swarm_agent.data.operations import advice
from tests.lib.data_world import (
    BACKUP,
    GLOBAL,
    GROUP,
    MOVES,
    REQUIRE,
    SHOP,
    STANDBYS,
    STOP_BACKUP,
    DataWorld,
    keep,
    label,
    list_obstacles,
    list_transfers,
    operate,
)

OLD, SAVED, NEW = (number * SECOND for number in (100, 200, 300))
BACKED_UP = {"last_backup": VolumeBackup(id="b1", at=SAVED)}


@pytest.fixture
def world(world, monkeypatch):
    monkeypatch.setattr("swarm_agent.data.kinds.restore.check_secrets", lambda *_: None)
    world.lose("n1")
    return world


def test_node_that_is_up_or_has_returned_is_refused(world):
    assert not any(world.plan(LOST))
    assert (
        list_obstacles(DataWorld().plan(LOST))
        == list_obstacles(world.plan(LOST, has_returned=True))
        == ["node-up"]
    )


@pytest.mark.parametrize("is_fenced", [True, False])
def test_group_fails_over_once_the_node_is_fenced(world, is_fenced):
    world.place("db", "a b", "n1", STANDBYS | SHOP)
    world.declare("agent", "a:ro", mode=GLOBAL)
    for name in "ab":
        world.record(name, "n1", {"n3": OLD}, **BACKED_UP)
    world.lose("n1", is_fenced)
    plan = world.plan(LOST)
    (transfer,) = plan.transfers
    assert transfer.text.startswith("recover a, b on n3 from the standby's snapshot")
    assert (transfer.services, transfer.stack, len(plan.losses), plan.obstacles) == (("db",), "shop", 2, ())
    assert bool(transfer.records) == (not plan.waiting) == is_fenced


@pytest.mark.parametrize(("snapshot", "method"), [(OLD, "restore"), (SAVED, "failover"), (NEW, "failover")])
def test_newer_of_snapshot_and_backup_is_used(world, snapshot, method):
    world.place("db", "a", "n1", STANDBYS | BACKUP)
    world.record("a", "n1", {"n3": snapshot}, **BACKED_UP)
    assert list_transfers(world.plan(LOST)) == [f"{method} a n3"]


def test_standby_that_is_down_is_awaited_unless_it_is_lost_too(world):
    world.place("db", "a", "n1", STANDBYS | BACKUP)
    world.record("a", "n1", {"n2": NEW}, **BACKED_UP)
    world.lose("n2")
    assert list_obstacles(world.plan(LOST)) == ["standby-down"]
    assert list_transfers(world.plan(LOST, "n2")) == ["restore a n3"]


def test_failover_never_rewinds_a_healthy_volume(world):
    world.declare("db", "a b", STANDBYS)
    world.record("a", "n1", {"n3": NEW})
    world.record("b", "n2", {"n3": NEW})
    assert "would also return b" in world.plan(LOST).obstacles[0].text


@pytest.mark.parametrize(
    ("fields", "transfers"), [({}, ["failover a b n3"]), (BACKED_UP, ["failover a n3", "restore b n3"])]
)
def test_volume_without_standbys_follows_the_failover(world, fields, transfers):
    world.place("db", "a b", "n1", GROUP | BACKUP | label("no-standby=b"))
    world.record("a", "n1", {"n3": NEW})
    world.record("b", "n1", **fields)
    plan = world.plan(LOST)
    assert list_transfers(plan) == transfers
    assert [one.method for one in plan.transfers if one.records] == ["failover"]


@pytest.mark.parametrize(
    ("kind", "error", "delay"),
    [("failover", "full", RETRY), ("restore", "full", RETRY), ("restore", operations.CANCELLED, 10 * MINUTE)],
)
def test_failed_recovery_is_retried_later(world, kind, error, delay):
    world.place("db", "a", "n1", STANDBYS | BACKUP)
    since = world.now
    (failure,) = operate(kind, "n2", error=error, finished_at=since)
    world.record("a", "n1", {"n2": NEW if kind == "failover" else OLD}, results={kind: failure}, **BACKED_UP)
    (transfer,) = world.plan(LOST, since=since).transfers
    assert (transfer.method, transfer.retry_at, transfer.records) == (kind, since + delay, ())
    assert ("older backup" in transfer.error) == (transfer.target == "n2") == (kind == "failover")
    assert world.plan(LOST, since=since + 1).transfers[0].state == "due"
    world.now += delay
    assert world.plan(LOST).transfers[0].records


@pytest.mark.parametrize(("snapshot", "restored"), [(NEW, NEW), (SAVED, None), (OLD, None)])
def test_snapshot_of_an_incomplete_set_replaces_an_older_backup(world, snapshot, restored):
    world.place("db", "a b", "n1", STANDBYS | BACKUP)
    world.record("a", "n1", {}, **BACKED_UP)
    world.record("b", "n1", {"n3": snapshot}, **BACKED_UP)
    begun = {volume.id: volume.operation for one in world.plan(LOST).transfers for volume in one.records}
    assert (begun["b"].copy and begun["b"].copy.snapshot) == restored
    assert [(one.source, one.target) for one in begun.values()] == [("n1", "n3")] * 2


def test_snapshot_of_an_incomplete_set_is_named_while_its_node_is_down(world):
    world.declare("db", "a b", STANDBYS | BACKUP)
    world.record("a", "n1", {"n3": NEW}, **BACKED_UP)
    world.record("b", "n1", {}, **BACKED_UP)
    assert not world.plan(LOST).notes
    world.lose("n3")
    assert world.plan(LOST).notes == (
        "n3 has a snapshot of volume a, but is down: start the host to use that snapshot",
    )
    assert not world.plan(LOST, "n3").notes


@pytest.mark.parametrize(("mount", "count"), [("a", 1), ("a:ro", 0)])
def test_writer_without_a_lease_is_noted(world, mount, count):
    world.declare("db", "a", BACKUP)
    world.place("other", mount, "n1")
    world.record("a", "n1", **BACKED_UP)
    assert sum("only cut off" in note for note in world.plan(LOST).notes) == count


def test_snapshot_of_a_part_of_one_backup_needs_a_choice(world):
    world.place("db", "a b", "n1", STANDBYS | STOP_BACKUP)
    world.record("a", "n1", {"n3": NEW}, **BACKED_UP)
    world.record("b", "n1", {}, **BACKED_UP)
    assert list_obstacles(world.plan(LOST)) == ["newer-copy"] * 2


def test_snapshot_of_an_incomplete_set_is_advised_before_any_empty_volume(world):
    world.place("db", "a b", "n1", STANDBYS)
    volumes = world.record("a", "n1", {"n3": NEW}, lost_at=1), world.record("b", "n1", {}, lost_at=1)
    texts = [one.text for one in world.plan(LOST).obstacles]
    assert ["has a snapshot on n3" in text for text in texts] == [True, False]
    for text in (*texts, *(advice.format_recovery(world.store, volume) for volume in volumes)):
        assert f"swarmctl volume restore a --copy {NEW}" in text
        assert "--allow-empty" not in text


@pytest.mark.parametrize(
    ("at", "since", "obstacles"), [(NEW, NEW + 1, ["newer-copy"]), (OLD, NEW, []), (NEW, NEW, [])]
)
def test_newer_copy_from_before_the_departure_needs_a_choice(world, at, since, obstacles):
    world.place("db", "a", "n1", BACKUP)
    world.record("a", "n1", copies=(keep("n3", at=at),), **BACKED_UP)
    assert list_obstacles(world.plan(LOST, since=since)) == obstacles


def test_backup_is_restored_beside_healthy_data(world):
    world.declare("db", "a b", STOP_BACKUP)
    world.record("a", "n1", **BACKED_UP)
    world.record("b", "n3", **BACKED_UP)
    plan = world.plan(LOST)
    assert list_transfers(plan) == ["restore a n3"]
    assert plan.transfers[0].records[0].operation.backup_id == "latest"


@pytest.mark.parametrize(("at", "ids"), [(SAVED, ["b1", "b2"]), (OLD, []), (0, [])])
def test_joint_backups_must_be_from_one_time(world, at, ids):
    world.place("db", "a b", "n1", STOP_BACKUP)
    world.record("a", "n1", **BACKED_UP)
    world.record("b", "n1", last_backup=VolumeBackup(id="b2", at=at) if at else None)
    plan = world.plan(LOST)
    assert [volume.operation.backup_id for one in plan.transfers for volume in one.records] == ids
    assert list_obstacles(plan) == ([] if ids else ["no-copy"] * 2)


@pytest.mark.parametrize("fields", [{"replaced_at": NEW}, {"gaps": ((OLD, NEW),)}])
def test_backup_of_rejected_data_is_not_restored(world, fields):
    world.place("db", "a", "n1", BACKUP)
    world.record("a", "n1", **fields, **BACKED_UP)
    plan = world.plan(LOST)
    assert (list_obstacles(plan), list_transfers(plan)) == (["no-copy"], [])


def test_shrunken_backup_is_not_restored(world):
    world.place("db", "a", "n1", BACKUP)
    world.record(
        "a", "n1", last_backup=VolumeBackup(id="b2", at=SAVED, shrunk_from="b1", former_size=1 << 30)
    )
    assert list_obstacles(world.plan(LOST)) == ["no-target"]


def test_two_restores_never_get_the_same_room(world):
    for name in "ab":
        world.place(name, name, "n1", BACKUP, memory=5, where="==n2")
        world.record(name, "n1", **BACKED_UP)
    plan = world.plan(LOST)
    assert (list_transfers(plan), list_obstacles(plan)) == (["restore a n2"], ["no-target"])


@pytest.mark.parametrize(
    ("running", "state", "errors"),
    [
        (operate("restore", "n3", "fetch"), "running", []),
        (operate("move", "n3"), "due", []),
        (operate("restore", "n1", "activate"), "due", [operations.CANCELLED]),
        (operate("restore", "n1", "activate", error=operations.CANCELLED), "due", []),
    ],
)
def test_operation_is_awaited_unless_it_waits_for_the_lost_node(world, running, state, errors):
    world.place("db", "a", "n1", BACKUP)
    world.record("a", "n1", operations=running, lost_at=1, **BACKED_UP)
    plan = world.plan(LOST)
    (transfer,) = plan.transfers
    assert (transfer.state, [volume.operation.error for volume in transfer.records]) == (state, errors)
    assert bool(plan.waiting) == (state == "due")


@pytest.mark.parametrize(("source", "code"), [("a", "no-copy"), ("/srv/a", "host-path")])
def test_data_without_a_copy_is_an_obstacle_until_it_is_given_up(world, source, code):
    world.place("db", source, "n1")
    assert list_obstacles(world.plan(LOST)) == [f"{code} {source}"]
    plan = world.plan(LOST, abandoned=(source,))
    assert (plan.obstacles, plan.notes) == ((), (f"the data of {source} is lost with n1",))


def test_empty_volume_is_offered_beside_the_tasks_other_data(world):
    service = world.place("db", "a b", "n1", REQUIRE)
    world.claim(service, "b", "n3")
    assert world.plan(LOST, abandoned=("a",)).obstacles[0].text.endswith("volume use a n3 --allow-empty")
    world.place("other", "a", "n2")
    assert world.plan(LOST).obstacles[0].text.endswith("volume use a n3 --service db --slot 1 --allow-empty")


@pytest.mark.parametrize("copies", [(), (keep("n3", at=OLD),)])
def test_pinned_volume_is_offered_its_copies_and_an_empty_start(world, copies):
    world.place("db", "a", "n1", MOVES)
    world.record("a", "n1", copies=copies)
    (obstacle,) = world.plan(LOST).obstacles
    assert (obstacle.text.count("--copy"), obstacle.text.count("--allow-empty")) == (len(copies), 1)


def test_host_path_of_a_global_service_is_only_noted(world):
    world.run(world.declare("agent", "/srv/a", mode=GLOBAL), "n1")
    plan = world.plan(LOST)
    assert (plan.obstacles, len(plan.notes)) == ((), 1)


def test_automatic_operation_that_gives_way_is_not_awaited(world):
    world.record("a", "n1", operations=operate("rekey", "n1", "rekey", automatic=True))
    assert not world.plan(LOST).waiting


def test_uploaded_image_is_named_if_only_lost_hosts_have_it(world):
    for name, holders in (("a", ("n1", "n2", "gone")), ("b", ("n1", "n3")), ("c", ("n2",))):
        world.write(StoredImage(id=f"{UPLOAD_DOMAIN}/{name}", media_type="", blobs={}, holders=holders))
    assert world.plan(LOST, "n2").notes == (
        f"only lost hosts have {UPLOAD_DOMAIN}/a: build or upload them again",
    )


@pytest.mark.parametrize(
    ("copy", "saved_at"),
    [
        pytest.param(keep("n2", at=SAVED), SAVED, id="source of the move"),
        pytest.param(keep("n2", "", "diverged", at=NEW, snapshot=OLD), OLD, id="snapshot"),
        pytest.param(keep("n2", reason="diverged", at=NEW), 0, id="set aside while its host was down"),
        pytest.param(keep("n2", "a.kept-op", at=SAVED), 0, id="displaced by the move"),
        pytest.param(keep("n2", at=NEW), 0, id="left by a failed operation"),
    ],
)
def test_loss_is_stated_only_for_a_copy_of_known_age(world, copy, saved_at):
    (move,) = operate("move", "n1", started_at=OLD, finished_at=SAVED)
    volume = world.record("a", "n1", results={"move": move})
    loss = losses.estimate(world.store, world.node("n1"), volume, *operate("restore", "n2", copy=copy))
    assert loss.saved_at == saved_at
    assert ("lacks up to" if saved_at else "age is unknown") in losses.describe_source(loss)


def test_obstacle_names_the_backups_of_a_former_name(world):
    name = "shop_dir.uploads"
    world.place("db", name, "n1", BACKUP)
    restore = VolumeOperation(id="r", kind="restore", target="n1", backup_of=f"{name}.Files")
    world.record(name, "n1", results={"restore": restore})
    (obstacle,) = world.plan(LOST).obstacles
    assert f"has backups under its former name {name}.Files" in obstacle.text
    assert f"swarmctl volume restore {name}" in obstacle.text
    world.declare("web", f"{name} cache")
    assert advice.describe_prerequisite(world.store, "cache").startswith(f"first recover {name}")
