"""The order in which leaving nodes hand over their data, drain, and are removed."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control import node_removal as removal
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL, PROXY_LABEL
from swarm_agent.core.objects.spec.defaults import HOUR, MINUTE, SECOND
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.departure_records import ABSENT, LOST, AssumedNode, Departure
from swarm_agent.core.objects.stored.records import NodeStatus
from swarm_agent.core.objects.stored.volume_records import VolumeBackup
from swarm_agent.data.departures import controller, finality, losses, requests, swarm_needs
from swarm_agent.data.departures.plan import plan_departures
from swarm_agent.wiring.control import CONTROL
from tests.lib import by_kind
from tests.lib.data_world import GLOBAL, GROUP, NOW, STANDBYS, keep, label, operate, repository, result


def leave(world, *names, mode=ABSENT, **more):
    world.write(*(requests.mark(world.node(name), mode, world.now, **more) for name in names))


def promote(world, *names):
    for node in map(world.node, names):
        world.edit(node, role="manager", spec=replace(node.spec, role="manager"), manager_addr="192.0.2.1")


def plan(world, *changed):
    return plan_departures(world.store, world.usage, world.now, world.id, changed, is_request=True)


def show(world):
    return requests.show(world.store, plan(world), is_stored=True, now=world.now)


def list_steps(world):
    return [f"{node.step} {node.waiting}".strip() for node in show(world).nodes]


@pytest.fixture
def advance(world):
    """Run one pass of the controller."""
    own = controller.DepartureController(world.store, world.controllers.memory)
    return lambda: world.transact(lambda tx: (own.reconcile(tx, *own.everything()), own.finish(tx)))


def test_node_moves_one_bundle_at_a_time_and_keeps_the_others_waiting(world, advance):
    world.place("db", "a", "n1")
    world.place("web", "b", "n1")
    world.place("queue", "c", "n2")
    leave(world, "n1", "n2", "n3")
    assert [advance(), advance()] == [SECOND, SECOND]
    assert [(one.volumes, one.state) for one in show(world).transfers] == [
        (["a"], "running"),
        (["b"], "due"),
        (["c"], "running"),
    ]
    assert list_steps(world) == ["transfer"] * 3


def test_obstacle_stops_all_absent_nodes_but_no_lost_one(world, advance):
    world.place("db", "/srv/x", "n1")
    world.place("web", "a", "n2")
    world.lose("n3")
    leave(world, "n1", "n2")
    leave(world, "n3", mode=LOST)
    assert [len(requests.list_refusals(plan(world), [world.node(name)])) for name in ("n2", "n3")] == [1, 0]
    advance()
    assert (world.volume(), world.store.nodes.get("n3")) == (None, None)
    assert "host path /srv/x" in world.node("n1").departure.problem
    world.write(requests.abandon(world.node("n1"), plan(world)))
    advance()
    assert world.volume().operation


def test_nothing_moves_while_a_node_reconnects(world, advance):
    world.place("db", "a", "n1")
    world.set_node("n2", state=NodeState.UNKNOWN)
    leave(world, "n1")
    advance()
    assert (world.volume(), list_steps(world)) == (None, ["transfer node n2 is reconnecting"])


def test_manager_is_drained_demoted_and_removed_in_turn(world, advance):
    promote(world, "n1", "n4")
    task = world.run(world.declare("web"), "n1")
    leave(world, "n1")
    for delay, problem in ((0, ""), (10 * MINUTE - 1, ""), (1, "web.1 still runs on it")):
        world.now += delay
        advance()
        assert (world.node("n1").spec.availability, world.node("n1").departure.problem) == ("drain", problem)
    assert requests.cancel(world.node("n1")).spec.availability == "active"
    world.edit(task, status=replace(task.status, state=TaskState.SHUTDOWN))
    advance()
    assert list_steps(world) == ["demote it is leaving Raft"]
    world.edit(world.node("n1"), role="worker")
    advance()
    assert (list(world.store.cluster.removed_nodes), world.store.cluster.lost_nodes) == (["n1"], ())
    assert world.store.tasks.get(task.id).status.state == TaskState.SHUTDOWN


@pytest.mark.parametrize(
    ("prepare", "waiting"),
    [
        (lambda _: None, ["", "another manager is being demoted"]),
        (lambda world: world.lose("n2"), ["another manager is being demoted", ""]),
        (
            lambda world: world.edit(world.node("n1"), departure=Departure(mode=ABSENT, is_last=True)),
            ["the other nodes leave first", ""],
        ),
        (
            lambda world: world.edit(world.node("n3"), manager_addr=""),
            ["manager n3 has not joined Raft yet"] * 2,
        ),
        (
            lambda world: [world.set_node(one, state=NodeState.UNKNOWN) for one in ("n3", "n4")],
            ["the other managers would have no quorum"] * 2,
        ),
    ],
)
def test_managers_are_demoted_one_at_a_time(world, prepare, waiting):
    promote(world, "n1", "n2", "n3", "n4")
    for name in ("n1", "n2"):
        world.set_node(name, availability="drain")
        leave(world, name)
    prepare(world)
    assert list_steps(world) == [f"demote {text}".strip() for text in waiting]


def test_loss_is_forecast_and_stays_listed_after_the_removal(world, advance):
    world.place("db", "a", "n1", STANDBYS)
    world.now = NOW + MINUTE
    world.lose("n1")
    world.record("a", "n1", {"n2": NOW}, lost_at=world.now)
    leave(world, "n1", mode=LOST)
    world.now += 5 * SECOND
    shown = show(world)
    (loss,) = shown.losses
    assert (loss.done, loss.loss_seconds, shown.transfers[0].loss_seconds, shown.nodes[0].down_seconds) == (
        False,
        72,
        72,
        5,
    )
    assert (loss.saved_at, loss.lost_until) == ("1970-01-12T13:46:40Z", "1970-01-12T13:47:52Z")
    assert loss.text.startswith("a of n1 continues on n2 from the standby's snapshot")
    advance()
    advance()
    assert world.node("n1").departure.is_final
    while operation := world.volume().operation:
        world.write(by_kind.advance(world.store, world.volume(), operation, world.now))
    world.claim(*world.store.services.all(), "a", "n2")
    world.edit(*world.store.tasks.all(), desired_state=TaskState.SHUTDOWN)
    assert [(one.done, one.removed_at) for one in show(world).losses] == [(True, None)]
    advance()
    assert [(one.done, one.loss_seconds, bool(one.removed_at)) for one in show(world).losses] == [
        (True, 72, True)
    ]
    assert [task.status.state for task in world.store.tasks.all()] == [TaskState.ORPHANED]


@pytest.mark.parametrize(
    ("copy", "saved_at"),
    [
        (keep("n2", at=5), 5),
        (keep("n2", at=3), 3),
        (keep("n2", at=6), 0),
        (keep("n2", at=2), 0),
        (keep("n2", reason="diverged", at=5), 0),
        (keep("n2", "", snapshot=2), 2),
    ],
)
def test_age_of_a_kept_copy_is_known_only_from_its_move(world, copy, saved_at):
    volume = world.record("a", "n1", results=result("move", started_at=3, finished_at=5))
    loss = losses.estimate(world.store, world.node("n1"), volume, *operate("restore", "n2", copy=copy))
    assert (loss.saved_at, losses.describe_source(loss) == "a kept copy, whose age is unknown") == (
        saved_at,
        not saved_at,
    )


@pytest.mark.parametrize(
    ("labels", "where", "standbys", "outcome"),
    [
        (STANDBYS, "!=n4", {}, ["standby  due"]),
        (STANDBYS, "", {"n3": 0}, ["standby n3 running"]),
        (STANDBYS, "!=n3 !=n4", {}, ["the standbys of a need 2 suitable nodes with a pool, but 1"]),
        (
            GROUP,
            "!=n3 !=n4",
            {},
            ["the standbys of standby group g need 2 suitable nodes with a pool, but 1"],
        ),
    ],
)
def test_working_standby_leaves_only_after_its_successor(world, labels, where, standbys, outcome):
    world.place("db", "a", "n2", labels, where=where)
    world.record("a", "n2", {"n1": 5} | standbys)
    found = world.plan(ABSENT)
    transfers = [f"{one.method} {one.target} {one.state}" for one in found.transfers]
    assert transfers + [one.text.partition(" would")[0] for one in found.obstacles] == outcome
    world.lose("n1")
    found = world.plan(ABSENT)
    assert (found.transfers, found.obstacles, "to protect it again" in str(found.notes)) == (
        (),
        (),
        labels is GROUP,
    )


def test_request_needs_a_manager_and_room_which_an_expected_host_can_supply(world):
    for name in ("n3", "n4"):
        world.run(world.declare(name, memory=5, where="!=n2"), name)
    world.run(world.declare("agent", mode=GLOBAL, where="==n4"), "n4")
    leave(world, "n3", "n4")
    assert [(one.node, one.code) for one in show(world).obstacles] == [("", "managers"), ("n4", "no-node")]
    assert (
        plan(
            world, *requests.sketch_nodes(world.store, [AssumedNode(hostname="n5", role="manager")])
        ).obstacles
        == []
    )
    promote(world, "n1", "n2")
    world.lose("n2")
    assert plan(world).common[0].text.endswith("no quorum: start or remove n2")


def test_repeated_request_changes_nothing_unless_the_mode_differs_or_the_host_was_back(world):
    node = requests.mark(world.node("n1"), LOST, 1, is_last=True)
    assert requests.mark(node, LOST, 2).departure == Departure(mode=LOST, since=1)
    assert requests.mark(node, ABSENT, 2).departure == Departure(mode=ABSENT, since=2)
    returned = finality.record_return(node)
    assert requests.mark(returned, LOST, 2).departure == Departure(mode=LOST, since=2)


def test_local_backups_of_a_leaving_node_get_a_warning(world):
    for name, node, location in (("a", "n1", "/backups"), ("b", "n1", "s3:r"), ("c", "n2", "/backups")):
        world.record(name, node, repository=repository(location))
    assert world.plan(ABSENT).notes[-1].startswith("the backups of a stay on n1")


@pytest.mark.parametrize(
    ("leaving", "since", "is_warned"),
    [("n1", NOW - 1, True), ("n1", NOW, False), ("n1", NOW + 1, False), ("n3", NOW - 1, False)],
)
def test_lost_node_that_knows_no_staying_manager_gets_a_warning(world, leaving, since, is_warned):
    promote(world, "n1")
    world.edit(world.node("n2"), status=NodeStatus(state=NodeState.DOWN, since=since))
    leave(world, leaving)
    assert (
        show(world).notes
        == ["n2 is down and has the address of no remaining manager, so it will have to join again"]
        * is_warned
    )


def test_lost_node_with_tasks_is_removed_only_once_it_is_fenced(world):
    for slot in (1, 2):
        world.run(world.declare(f"web{slot}"), "n1", slot)
    leave(world, "n1")
    assert list_steps(world) == ["drain web1.1 still runs on it, as do 1 more tasks"]
    world.lose("n1", fenced=False)
    assert list_steps(world) == [
        "drain its tasks may still be running, because its lease has not expired yet"
    ]
    world.lose("n1")
    assert list_steps(world) == ["remove"]


def test_revoked_certificate_is_listed_for_a_week_after_its_end(world):
    week = 7 * 24 * HOUR
    world.edit(world.store.cluster, removed_nodes={"older": 1, "old": NOW - week, "recent": NOW - week + 1})
    assert list(
        removal.list_removal(world.store, world.node("n1"), NOW, CONTROL)[0].record.removed_nodes
    ) == [
        "recent",
        "n1",
    ]


@pytest.mark.parametrize(
    ("restored", "source"),
    [(None, "backup last of"), (VolumeBackup(id="taken", at=SECOND), "backup taken of")],
)
def test_loss_of_a_restore_counts_from_the_backup_that_it_takes(world, restored, source):
    volume = world.record("a", "n1", last_backup=VolumeBackup(id="last", at=2 * SECOND))
    text = losses.describe_source(
        losses.estimate(world.store, world.node("n1"), volume, *operate("restore", "n2", restored=restored))
    )
    assert text.startswith(source)
    assert text.endswith("only cut off")


@pytest.mark.parametrize(
    ("error", "finished_at", "left_at", "count"),
    [("", NOW, NOW, 1), ("full", NOW, NOW, 0), ("", NOW, 1, 0), ("", 1, 1, 0)],
)
def test_only_a_recovery_from_this_outage_counts_as_its_loss(world, error, finished_at, left_at, count):
    world.lose("n1")
    world.record(
        "a", "n2", copies=(keep("n1", at=left_at),), results=result("restore", error, finished_at=finished_at)
    )
    assert len(losses.list_recovered(world.store, world.node("n1"))) == count


@pytest.mark.parametrize(
    ("proxies", "labels", "count"),
    [
        ("n1", {HOSTS_LABEL: "example.com"}, 1),
        ("n1 n2", {HOSTS_LABEL: "example.com"}, 0),
        ("n1", {}, 0),
        ("", {HOSTS_LABEL: "example.com"}, 0),
    ],
)
def test_last_proxy_of_a_route_gets_a_warning(world, proxies, labels, count):
    for name in proxies.split():
        world.edit(world.node(name), spec=NodeSpec(labels={PROXY_LABEL: "true"}))
    world.declare("web", labels=labels and labels | label("http.port=80"))
    assert len(world.plan(ABSENT).notes) == count
    assert bool(swarm_needs.describe_proxy_loss(world.store, [world.node("n1").id])) == bool(count)


@pytest.mark.parametrize(("down", "is_lost"), [("n2", True), ("n1 n2", False)])
def test_proxy_that_is_down_serves_no_route(world, down, is_lost):
    for name in ("n1", "n2"):
        status = NodeStatus(state=NodeState.DOWN if name in down else NodeState.READY)
        world.edit(world.node(name), spec=NodeSpec(labels={PROXY_LABEL: "true"}), status=status)
    world.declare("web", labels={HOSTS_LABEL: "example.com"} | label("http.port=80"))
    loss = swarm_needs.describe_proxy_loss(world.store, [world.node("n1").id])
    assert loss == "without the proxy on n1, no host would serve the routes of web" * is_lost


@pytest.mark.parametrize(("since", "seconds"), [(0, None), (NOW - 2 * SECOND + 1, 1), (NOW + SECOND, 0)])
def test_time_without_a_node_is_never_negative(world, since, seconds):
    """An earlier leader's clock may have been ahead."""
    world.edit(world.node("n1"), status=NodeStatus(state=NodeState.DOWN, since=since))
    leave(world, "n1")
    assert show(world).nodes[0].down_seconds == seconds
