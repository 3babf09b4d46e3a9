"""What the dispatcher writes into a node's row, at each feature level."""

from __future__ import annotations

import pytest

from swarm_agent.core.dispatcher import node_status
from swarm_agent.core.dispatcher.session_timing import compute_timing
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.conditions import DUPLICATE_IDENTITY, NodeCondition
from swarm_agent.core.objects.stored.records import NodeDescription, NodeStatus
from tests.lib.direct_log import DirectLog, make_node


@pytest.mark.parametrize(
    ("state", "since", "pause"), [(NodeState.DOWN, 5, 0), (NodeState.UNKNOWN, 0, 7), (NodeState.READY, 0, 7)]
)
def test_only_a_node_that_is_down_has_a_date_and_no_pause(state, since, pause):
    status = node_status.with_state(make_node(status=NodeStatus(since=5, pause=7)), state, "why").status
    assert status == NodeStatus(state=state, message="why", since=since, pause=pause)


def test_leaving_cancels_a_promotion():
    node = node_status.mark_left(make_node(spec=NodeSpec(role="manager")))
    assert (node.spec.role, node.status.state) == ("worker", NodeState.DOWN)


def test_node_neither_sets_nor_clears_a_condition_of_the_leader():
    store = DirectLog().store
    marked = NodeDescription(conditions=(NodeCondition(type=DUPLICATE_IDENTITY, message="m", since=5),))
    node = make_node(description=marked)
    assert node_status.with_description(store, marked, make_node()).conditions == ()
    assert node_status.with_description(store, NodeDescription(), node) == node
    (changed,) = node_status.with_condition(DUPLICATE_IDENTITY, "new", node).conditions
    assert (changed.message, changed.since) == ("new", 5)


@pytest.mark.parametrize(
    ("count", "timing"), [(100, (5, 0)), (101, (10, 8)), (400, (10, 8)), (401, (20, 25))]
)
def test_timing_changes_above_a_number_of_nodes(count, timing):
    found = compute_timing(DirectLog(*(make_node(str(number)) for number in range(count))).store)
    assert (found, found.reconnect_grace_s) == (timing, 2 * timing[1])
