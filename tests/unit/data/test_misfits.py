"""What a missing image or host path means for moves, failovers and standbys."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.spec.defaults import HOUR, SECOND
from swarm_agent.core.objects.stored.departure_records import ABSENT, Departure
from swarm_agent.core.objects.stored.path_records import HostPath, PathState
from swarm_agent.data.departures.bookings import PlannedUsage
from swarm_agent.data.engine.planning import OperationPlanner
from swarm_agent.data.failover import readiness, standby_ranking, switchover
from swarm_agent.data.kinds.failover import plan_failover
from swarm_agent.data.kinds.move import plan_evacuation, plan_move
from swarm_agent.data.map import data_map
from swarm_agent.data.placement.fit import MisfitKind
from swarm_agent.data.policy.standbys import ReplicationPass
from tests.lib.data_world import GROUP, NOW, label, refused

REQUIRED = label("host-paths.require=/srv")


def find(world, node):
    misfit = standby_ranking.find_group_misfit(world.store, world.usage, "a", world.node(node))
    return misfit and misfit.kind


def build(world, age_s=5, labels=GROUP, mounts="a"):
    """n2 has the newest snapshot, but not the image."""
    world.place("db", mounts, "n1", labels)
    world.record("a", "n1", {"n2": NOW, "n3": NOW - age_s * SECOND})
    world.describe("n2", standby_needs={"db": False})
    world.describe("n3", standby_needs={"db": True})


def fail_over(world, max_loss=HOUR, node=""):
    world.lose("n1")
    volume = world.edit(world.volume(), lost_at=NOW)
    return plan_failover(world.planner, volume, node, max_loss, force=True)[0].operation.target


def plan_automatically(world, max_loss=HOUR):
    world.lose("n1")
    volume = world.edit(world.volume(), lost_at=NOW)
    planner = OperationPlanner(world.store, world.usage, world.now, "op", automatic=True)
    return plan_failover(planner, volume, "", max_loss, force=True)[0].operation


def test_automatic_failover_takes_any_standby_within_the_loss_that_can_run_the_tasks(world):
    build(world, age_s=600)
    assert not readiness.describe_wait(world.store, world.volume())
    assert readiness.rank_for_policy(world.store, world.volume())[0].node_id == "n3"
    operation = plan_automatically(world)
    assert (operation.target, operation.steps, operation.holds) == ("n3", ("image", "stop", "activate"), True)
    with refused("image db cannot be pulled"):
        plan_automatically(world, 60 * SECOND)


@pytest.mark.parametrize(
    ("needs", "is_reported", "refusal"),
    [
        ({"db": False, "/srv": True}, True, "image db cannot be pulled"),
        ({"db": True, "/srv": False}, True, "host path /srv is missing"),
        ({"db": True}, False, "not confirmed host path /srv"),
        ({"/srv": True}, False, ""),
    ],
)
def test_automatic_failover_needs_paths_confirmed_and_no_image_missing(world, needs, is_reported, refusal):
    build(world, mounts="a /srv:ro")
    for node in ("n2", "n3"):
        world.describe(node, standby_needs=needs)
    assert bool(readiness.describe_wait(world.store, world.volume())) is is_reported
    with refused(refusal):
        assert plan_automatically(world).steps[0] == "image"


@pytest.mark.parametrize(
    ("mounts", "labels", "waits"),
    [("a /srv", {}, True), ("a /srv:ro", {}, False), ("a /srv", label("no-standby=/srv"), False)],
)
def test_only_an_automatic_failover_waits_for_a_host_directory(world, mounts, labels, waits):
    build(world, labels=GROUP | labels, mounts=mounts)
    world.describe("n3", standby_needs={"db": True, "/srv": True})
    assert ("host path /srv of n1" in readiness.describe_wait(world.store, world.volume())) is waits
    with refused("host path /srv" if waits else ""):
        plan_automatically(world)
    assert fail_over(world) == "n3"


def test_manual_policy_has_no_wait(world):
    build(world, labels=GROUP | label("volume.failover=manual"), mounts="a /srv")
    assert not readiness.describe_wait(world.store, world.volume())


def test_only_a_standby_has_to_confirm_its_images(world):
    build(world)
    assert [find(world, node) for node in ("n2", "n3", "n4")] == [MisfitKind.IMAGE, None, None]
    world.describe("n3", standby_needs={"earlier": True})
    assert find(world, "n3") is MisfitKind.UNPULLED


def test_reader_needs_its_image_too_unless_it_has_no_replicas(world):
    build(world)
    world.describe("n3", standby_needs={"db": True, "idle": False, "reader": False})
    world.declare("idle", "a:ro", replicas=0)
    assert find(world, "n3") is None
    world.declare("reader", "a:ro")
    assert find(world, "n3") is MisfitKind.IMAGE


@pytest.mark.parametrize(
    ("age_s", "max_loss_s", "target"), [(5, 3600, "n3"), (5, 12, "n2"), (75, 3600, "n3"), (76, 3600, "n2")]
)
def test_missing_image_lowers_the_rank_only_for_few_writes(world, age_s, max_loss_s, target):
    build(world, age_s)
    assert fail_over(world, max_loss_s * SECOND) == target


def test_missing_image_neither_refuses_a_manual_failover_nor_replaces_a_standby(world):
    build(world)
    world.edit(world.volume(), standbys=world.volume().standbys[:1])
    policy = data_map.find_policy(world.store, "a")
    world.transact(lambda tx: ReplicationPass(tx, "a", policy, world.planner, lambda _: False).run())
    assert [one.node_id for one in world.volume().standbys] == ["n2"]
    assert fail_over(world) == "n2"


def test_moves_and_switchovers_prefer_the_standby_with_the_image(world):
    build(world)
    policy = data_map.find_policy(world.store, "a")
    assert switchover.choose(world.store, world.volume(), policy, NOW).node_id == "n3"
    assert plan_evacuation(world.planner, world.volume())[0].operation.target == "n3"
    assert plan_move(world.planner, world.volume(), world.node("n2"))


def test_path_on_another_node_refuses_a_move_but_no_failover(world):
    build(world, labels=GROUP | REQUIRED, mounts="a /srv:ro")
    absent = dict.fromkeys(("n2", "n3"), PathState(missing=1))
    record = HostPath(id="/srv", present=("n1", "n4"), absent=absent, seen={"n1": "n1", "n4": "n4"})
    world.write(record)
    assert find(world, "n3") is MisfitKind.PATH_ELSEWHERE
    with pytest.raises(FailedPrecondition, match="host path /srv is only on n1, n4"):
        plan_move(world.planner, world.volume(), world.node("n3"))
    world.edit(record, present=(), absent=absent | {"n4": PathState(missing=1)})
    assert fail_over(world, node="n3") == "n3"
    assert find(world, "n3") is MisfitKind.PATH


def test_findings_name_what_would_refuse_a_failover(world):
    build(world, labels=GROUP | label("placement.affinity=service!=other"))
    volume = world.volume()
    assert not readiness.describe_lack(world.store, volume, volume.standbys[1])
    world.run(world.declare("other"), "n3")
    refusal = standby_ranking.find_group_misfit(world.store, world.usage, "a", world.node("n3"))
    assert readiness.describe_lack(world.store, volume, volume.standbys[1]) == refusal.text


@pytest.mark.parametrize(("partner", "fits"), [("n1", True), ("n2", True), ("n3", False)])
def test_departure_keeps_a_task_beside_a_service_that_stays(world, partner, fits):
    world.run(world.declare("other"), partner)
    service = world.declare("web", labels=label("placement.affinity=service==other"))
    world.edit(world.node("n1"), departure=Departure(mode=ABSENT))
    assert (not PlannedUsage(world.store, world.usage).place([(service, 1)], world.node("n2"))) == fits


def test_constraint_refuses_a_failover(world):
    world.place("db", "a", "n1", GROUP, where="!=n2")
    world.record("a", "n1", {"n2": NOW})
    world.write(replace(world.volume(), lost_at=NOW))
    with pytest.raises(FailedPrecondition, match=r"db\.1 cannot run on n2"):
        fail_over(world)
