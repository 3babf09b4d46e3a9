"""A pinned volume's record alone decides where its tasks run, whatever the claims on it have."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.dispatcher.assignments import assignment
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.errors import UserError
from swarm_agent.data import migrations
from swarm_agent.data.engine import operations
from swarm_agent.data.kinds.prune import plan_prune
from swarm_agent.data.map import claims
from swarm_agent.data.operations import selection
from swarm_agent.wiring.dispatcher import DISPATCHER
from tests.unit.data.test_managed_volumes import MOVES, REPLICATED, ManagedSwarm
from tests.unit.data.test_volume_claims import PREFER, mount


@pytest.fixture
def swarm():
    return ManagedSwarm()


def list_claimed(swarm):
    return [claim.current.node_id for claim in swarm.store.volume_claims.by("volume", "data")]


def list_kept(swarm):
    return {copy.node_id: copy.reason for copy in swarm.volume.copies if copy.name == "data"}


def point_claim_at(swarm, node, **fields):
    """Store what an earlier release may have left, and let a new leader convert it."""
    (claim,) = swarm.store.volume_claims.by("volume", "data")
    swarm.write(replace(claim, current=claims.make_copy(swarm.store, node), used_at=swarm.now, **fields))
    for volume in list(swarm.store.volumes.all()):
        swarm.write(migrations.convert_choice(swarm.store, volume, swarm.now))
        assert migrations.convert_choice(swarm.store, swarm.volume, swarm.now) == swarm.volume
    swarm.new_leader()
    swarm.advance(60)


@pytest.mark.parametrize("labels", [None, MOVES, REPLICATED])
def test_use_changes_the_record_and_the_claims_in_one_write(swarm, labels):
    swarm.start(labels)
    swarm.move("n3")
    selected = selection.select_claims(swarm.store, "data")
    swarm.write(*selection.use_copy(swarm.store, swarm.controllers.usage, selected, swarm.node("n1")))
    assert list_claimed(swarm) == [swarm.volume.owner] == ["n1"]
    assert (list_kept(swarm), swarm.volume.operations) == ({"n3": "diverged"}, ())
    swarm.advance(60)
    swarm.complete()
    assert (swarm.hosts(), swarm.warnings()) == (["n1"], "")


def test_readers_follow_the_chosen_copy(swarm):
    swarm.start(MOVES)
    swarm.deploy("reader", mounts=[mount(ReadOnly=True)])
    swarm.move("n2")
    swarm.use("n1")
    assert swarm.hosts() == swarm.hosts("reader") == ["n1"]


def test_use_switches_every_record_of_the_task_or_none(swarm):
    swarm.start(MOVES, mounts=[mount(), mount("wal")])
    swarm.move("n2")
    swarm.report("n1", volumes=("data",))
    with pytest.raises(UserError, match="n1 has no copy of volume wal"):
        swarm.use("n1")
    swarm.use("n1", allow_empty=True)
    assert {volume.owner for volume in swarm.store.volumes.all()} == set(swarm.hosts()) == {"n1"}


def test_use_needs_no_earlier_task(swarm):
    swarm.report("n1", volumes=("data",))
    swarm.move("n2")
    swarm.remove_node("n2")
    swarm.deploy(labels=MOVES)
    assert swarm.hosts() == []
    swarm.use("n1")
    assert swarm.hosts() == [swarm.volume.owner] == ["n1"]


def test_use_applies_to_a_service_that_is_deployed_again(swarm):
    swarm.start()
    swarm.move("n2")
    swarm.undeploy()
    swarm.deploy("renamed")
    swarm.use("n1")
    swarm.undeploy("renamed")
    swarm.deploy()
    assert swarm.hosts() == [swarm.volume.owner] == ["n1"]


def test_choice_for_one_of_several_replicas_leaves_the_owner(swarm):
    swarm.start()
    swarm.move("n2")
    swarm.deploy(replicas=2)
    swarm.use("n3", slot=2, allow_empty=True)
    assert (swarm.hosts(), swarm.volume.owner) == (["n2", "n3"], "n2")


def test_node_accepts_the_empty_volume_despite_the_claim_of_a_former_replica(swarm):
    swarm.deploy(replicas=2)
    swarm.deploy()
    swarm.deploy(labels=MOVES)
    swarm.frozen.add("n3")
    swarm.use("n3", allow_empty=True)
    (task,) = swarm.store.tasks.by("node", "n3")
    assert assignment(swarm.store, task, DISPATCHER.assignment_additions).volumes == ()


@pytest.mark.parametrize("labels", [None, MOVES])
@pytest.mark.parametrize("deployed", [False, True])
def test_record_follows_a_rejoined_host(swarm, labels, deployed):
    swarm.start(labels)
    swarm.move("n2")
    if not deployed:
        swarm.undeploy()
    epoch = swarm.volume.epoch
    swarm.change("n1", availability="pause")
    swarm.change("n3", availability="pause")
    swarm.remove_node("n2")
    swarm.add_node("again")
    node = swarm.node("again")
    swarm.write(replace(node, description=replace(node.description, hostname="n2", volumes=("data",))))
    swarm.advance(60)
    assert (swarm.volume.owner, swarm.volume.epoch) == ("again", epoch + 1)
    swarm.deploy(labels=labels)
    assert swarm.hosts() == list_claimed(swarm) == ["again"]


@pytest.mark.parametrize("labels", [None, MOVES, REPLICATED])
def test_choice_that_an_earlier_release_has_not_applied_is_completed(swarm, labels):
    swarm.start(labels)
    swarm.move("n3")
    point_claim_at(swarm, "n1", pending=True)
    swarm.complete()
    assert swarm.hosts() == list_claimed(swarm) == [swarm.volume.owner] == ["n1"]
    assert list_kept(swarm)["n3"] == "diverged"


def test_unapplied_choice_ends_a_running_operation(swarm):
    swarm.start(MOVES)
    swarm.move("n3")
    swarm.write(*plan_prune(swarm.planner, swarm.volume, "", force=False))
    point_claim_at(swarm, "n2", pending=True, confirmed=False)
    assert swarm.volume.results["prune"].error == "an operator has chosen another copy"
    swarm.advance(60)
    assert swarm.hosts() == [swarm.volume.owner] == ["n2"]


def test_step_of_an_earlier_release_gets_a_deadline(swarm):
    swarm.start(MOVES)
    swarm.move("n3")
    swarm.write(*plan_prune(swarm.planner, swarm.volume, "", force=False))
    begun = swarm.volume.operation
    old = operations.update(swarm.volume, replace(begun, deadline=0))
    converted = migrations.convert_deadlines(swarm.store, old, begun.started_at + 7)
    assert converted.operation == replace(begun, deadline=begun.deadline + 7)
    assert migrations.convert_deadlines(swarm.store, converted, 0) == converted


def test_pinned_record_overrules_a_stale_claim(swarm):
    swarm.start(MOVES)
    swarm.move("n2")
    swarm.deploy(labels=MOVES, replicas=0)
    point_claim_at(swarm, "n1")
    swarm.deploy(labels=MOVES)
    assert swarm.hosts() == [swarm.volume.owner] == ["n2"]
    assert "earlier data was left on n1" in swarm.warnings()
    assert list_kept(swarm) == {"n1": "diverged"}


def test_record_follows_a_writer_that_is_running_on_another_copy(swarm):
    """Otherwise backups would store the owner's stale copy, and the next task would start on it."""
    swarm.start(PREFER)
    swarm.move("n2")
    stale = swarm.volume
    swarm.change("n2", state=NodeState.DOWN)
    swarm.change("n2", state=NodeState.READY)
    swarm.deploy(labels=MOVES)
    (task,) = (task.id for task in swarm.tasks(swarm.find().id) if task.ready)
    swarm.write(replace(stale, version=swarm.volume.version))
    swarm.new_leader()
    swarm.advance(60)
    assert swarm.hosts() == [swarm.volume.owner] == ["n1"]
    assert swarm.store.tasks.get(task).ready
    assert list_kept(swarm) == {"n2": "diverged"}


def test_second_writer_with_an_earlier_choice_waits_for_the_owner(swarm):
    swarm.deploy("other")
    swarm.undeploy("other")
    swarm.start(REPLICATED)
    swarm.deploy()
    swarm.deploy(replicas=0)
    swarm.deploy("other", replicas=0)
    (claim,) = swarm.store.volume_claims.by("service", "other")
    swarm.write(replace(claim, current=claims.make_copy(swarm.store, "n3"), pending=True, confirmed=False))
    swarm.deploy("other")
    assert swarm.hosts("other") == [swarm.volume.owner] == ["n1"]
