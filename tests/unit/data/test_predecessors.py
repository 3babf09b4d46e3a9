"""A service waits for the removed services whose data it takes over."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.data.placement.predecessors import describe_running, record_predecessors


@pytest.mark.parametrize(
    ("old", "new", "is_taken"),
    [
        ("a", "a", True),
        ("a", "b", False),
        ("a:ro", "a", False),
        ("/srv", "/srv/x", True),
        ("/srv/x", "/srv", True),
    ],
)
def test_writer_of_the_same_data_is_a_predecessor(world, old, new, is_taken):
    removed = world.declare("old", old)
    service = record_predecessors(world.store, world.declare("new", new), [removed])
    assert service.predecessors == (removed.id,) * is_taken


def test_running_service_is_not_interrupted_for_data_that_it_already_shares(world):
    service = world.place("new", "a", "n1")
    assert record_predecessors(world.store, service, [world.declare("old", "a")]) == service


@pytest.mark.parametrize(
    ("node", "state", "waits"),
    [
        ("n1", TaskState.RUNNING, True),
        ("n1", TaskState.SHUTDOWN, False),
        ("n2", TaskState.RUNNING, False),
        ("", TaskState.PENDING, False),
    ],
)
def test_wait_lasts_while_a_task_runs_on_a_live_node_and_is_inherited(world, node, state, waits):
    first = world.declare("first", "a")
    world.run(first, node, state=state)
    world.lose("n2")
    second = replace(world.declare("second", "a"), predecessors=(first.id,))
    assert bool(describe_running(world.store, second)) is waits
    third = record_predecessors(world.store, world.declare("third", "a"), [second])
    assert third.predecessors == (first.id,) * waits + (second.id,)
