"""What is predicted for a volume with automatic failover, and what is advised while its node is down."""

from datetime import UTC, datetime

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.departure_records import LOST, Departure
from swarm_agent.core.objects.stored.volume_records import KeptCopy
from swarm_agent.data.departures.plan import plan_departures
from swarm_agent.data.findings import failovers, managed_volumes
from swarm_agent.data.operations import stack_data
from swarm_agent.diagnostics.findings import doctor
from swarm_agent.stacks.planning import standbys
from tests.unit.data.test_managed_volumes import REPLICATED, ManagedSwarm


@pytest.fixture
def swarm():
    swarm = ManagedSwarm()
    swarm.start({GROUP_LABEL: "site"})
    return swarm


def test_what_if_tolerates_the_loss_of_a_writer_that_is_starting(swarm):
    (task,) = swarm.running(swarm.find().id)
    status = replace(task.status, state=TaskState.STARTING, lease=task.lease)
    swarm.write(replace(task, status=status))
    swarm.settle()
    outcome = swarm.suppose(lose=("n1",))
    assert (outcome.harm, outcome.stranded, outcome.interrupted[0].seconds > 120) == (False, (), True)


def lose_owner(swarm, name="n1"):
    swarm.set_node(name, state=NodeState.DOWN)
    node = swarm.node(name)
    swarm.write(replace(node, status=replace(node.status, fenced=True)))
    swarm.settle()


def read_advice(swarm):
    """Return the findings about the node and about the volume."""
    store, now = swarm.store, swarm.now
    found = (
        *doctor.find_in_nodes(store, {}, set(), now),
        *managed_volumes.find_problems(store, swarm.find(), now),
    )
    by_code = {one.code: one for one in found if one}
    return by_code["NODE_DOWN"], by_code["VOLUME_UNAVAILABLE"]


def read_state(swarm):
    return standbys.build_report(swarm.store, [swarm.find()], swarm.now).groups[0].text


def test_advice_is_to_wait_until_the_failover_begins(swarm):
    lose_owner(swarm)
    time = datetime.fromtimestamp(swarm.now // SECOND + 120, UTC).strftime("%FT%TZ")
    swarm.advance(119)
    node, volume = read_advice(swarm)
    assert node.do.startswith(f"wait: for data, the automatic failover begins at {time}; ")
    assert volume.do == f"wait: the automatic failover begins at {time}"
    assert f"it fails over automatically at {time}" in volume.what
    assert "it fails over to n2 in 1s, and loses up to " in read_state(swarm)
    swarm.advance(1)
    assert read_advice(swarm)[1].do == "wait: the automatic failover is in progress"
    assert "it fails over to n2 now, " in read_state(swarm)


@pytest.mark.parametrize("cause", ["max-loss", "refused: node n2 has no btrfs pool"])
def test_failover_that_will_not_happen_is_not_awaited(swarm, cause):
    swarm.advance(200 if cause == "max-loss" else 0)
    lose_owner(swarm)
    swarm.report("n2", volume_tools=())
    swarm.advance(61)
    node, volume = read_advice(swarm)
    assert cause in volume.what
    assert "wait" not in f"{node.do} {volume.do} {volume.what} {read_state(swarm)}".lower()
    assert "swarmctl why" not in volume.do


def test_advice_for_a_lost_host_is_to_start_it():
    swarm = ManagedSwarm()
    swarm.start(REPLICATED)
    lose_owner(swarm)
    advice = read_advice(swarm)[0].do
    assert (advice.startswith("start n1"), advice.endswith("swarmctl help NODE_DOWN")) == (True, True)


def test_advice_for_a_diverged_copy_names_it_and_its_node(swarm):
    lose_owner(swarm)
    swarm.advance(120)
    swarm.complete()
    swarm.change("n1", state=NodeState.READY)
    found = {one.code: one for one in managed_volumes.find_problems(swarm.store, swarm.find(), swarm.now)}
    advice = found["VOLUME_COPY_DIVERGED"].do
    assert advice.startswith("to recover the writes, see swarmctl help VOLUME_COPY_DIVERGED")
    assert advice.endswith("swarmctl volume prune data --node n1 --force")


def test_advice_names_an_older_copy_that_its_command_deletes_too(swarm):
    older = KeptCopy(node_id=swarm.volume.owner, name="data.kept-1", reason="diverged", at=1)
    swarm.write(replace(swarm.volume, copies=(older,)))
    lose_owner(swarm)
    swarm.advance(120)
    swarm.complete()
    swarm.change("n1", state=NodeState.READY)
    found = {one.code: one for one in managed_volumes.find_problems(swarm.store, swarm.find(), swarm.now)}
    assert "data.kept-1" in found["VOLUME_COPY_DIVERGED"].do


def test_advice_for_a_copy_on_a_dead_node_names_the_new_owner(swarm):
    lose_owner(swarm)
    swarm.advance(120)
    swarm.complete()
    found = {one.code: one for one in managed_volumes.find_problems(swarm.store, swarm.find(), swarm.now)}
    assert "failed over from n1 to n2 at " in found["VOLUME_COPY_DIVERGED"].what
    assert found["VOLUME_COPY_DIVERGED"].do == "nothing until n1 returns with the copy"


def test_failover_without_a_former_owner_names_both_nodes(swarm):
    lose_owner(swarm)
    swarm.advance(120)
    swarm.complete()
    volume = replace(
        swarm.volume, results={"failover": replace(swarm.volume.results["failover"], former_owner="")}
    )
    assert failovers.find_past(swarm.store, volume).describe().startswith("failed over from n1 to n2")


def promote(swarm, *names):
    for node in map(swarm.node, names):
        swarm.write(replace(node, role="manager", spec=replace(node.spec, role="manager")))
    swarm.settle()


def test_stack_needs_its_node_until_there_are_three_managers(swarm):
    promote(swarm, "n1", "n2")
    (found,) = managed_volumes.find_problems(swarm.store, swarm.find(), swarm.now)
    assert found.do == "add hosts to the inventory's group managers, and run the playbook swarm.cluster.site"
    assert stack_data.describe_needs(swarm.store, "site", [swarm.find()]).nodes == ["n1"]
    promote(swarm, "n3")
    assert stack_data.describe_needs(swarm.store, "site", [swarm.find()]).nodes == []


def test_removal_of_a_lost_manager_warns_that_the_failover_ends(swarm):
    promote(swarm, "n1", "n2", "n3")
    lose_owner(swarm)
    lost = replace(swarm.node("n1"), departure=Departure(mode=LOST))
    plan = plan_departures(swarm.store, swarm.controllers.usage, swarm.now, swarm.id, [lost])
    assert plan.obstacles == []
    assert "need 3 managers, but 2 would remain: add hosts to protect it again" in plan.plans["n1"].notes[-1]


def test_diverged_copy_stays_reported_through_the_next_failover():
    def find_diverged():
        found = managed_volumes.find_problems(swarm.store, swarm.find(), swarm.now)
        return next(one for one in found if one.code == "VOLUME_COPY_DIVERGED")

    swarm = ManagedSwarm()
    swarm.start({GROUP_LABEL: "site", "swarm-agent.volume.standbys": "2"})
    lose_owner(swarm)
    for seconds in (120, 30, 30):
        swarm.advance(seconds)
        swarm.complete()
    second = swarm.volume.owner
    lose_owner(swarm, second)
    assert "prune" not in find_diverged().do
    swarm.advance(120)
    swarm.complete()
    assert find_diverged().what.endswith(f"also from before it: data on n1, data on {second}")
