"""A client waits for a lost host only if the swarm will end that wait."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.stored.conditions import SHUTTING_DOWN
from swarm_agent.core.objects.volumes import MAINTENANCE_LABEL
from swarm_agent.stacks.deployments import outcome
from tests.lib.specs import a_spec
from tests.unit.data.test_failover import AUTOMATIC, Group
from tests.unit.data.test_managed_volumes import label

MANUAL = label("standbys=1 failover=manual")


@pytest.mark.parametrize(
    ("labels", "sign", "state"),
    [
        (AUTOMATIC, "", "pending"),
        (AUTOMATIC, "no snapshot", "failed"),
        (MANUAL, "", "failed"),
        (MANUAL, "maintenance", "pending"),
        (MANUAL, "shutdown", "pending"),
    ],
)
def test_unchanged_service_whose_owner_is_down(labels, sign, state):
    group = Group(labels)
    if sign == "no snapshot":
        group.edit(standbys=())
    elif sign == "maintenance":
        node = group.node("n1")
        group.write(replace(node, spec=replace(node.spec, labels={MAINTENANCE_LABEL: "true"})))
    elif sign == "shutdown":
        group.impair(SHUTTING_DOWN)
    node = group.node("n1")
    group.write(replace(node, status=replace(node.status, state=NodeState.DOWN)))
    group.settle()
    number = outcome.get_revision_number(group.store, group.find())
    found = outcome.judge_revision(group.store, group.find(), number, group.now)
    assert (found.state, found.reason, found.is_blocked) == (state, "no_node", state == "failed")


@pytest.mark.parametrize(("labels", "state"), [(AUTOMATIC, "pending"), (MANUAL, "failed")])
def test_service_that_waits_for_one_whose_owner_is_down(labels, state):
    group = Group(labels)
    node = group.node("n1")
    group.write(replace(node, status=replace(node.status, state=NodeState.DOWN)))
    group.settle()
    awaited = group.find().spec.name
    for name in ("api", "front"):
        needs = {"swarm-agent.depends-on": f"{awaited}:healthy"}
        service_id, awaited = group.create(replace(a_spec(), name=name, labels=needs)), name
    group.settle()
    found = outcome.judge_change(group.store, group.service(service_id), 1, group.now)
    assert (found.state, found.reason, found.is_blocked) == (state, "dependency", state == "failed")
