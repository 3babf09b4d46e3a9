from swarm_agent.core.objects.spec.specs import NodeSpec
from swarm_agent.core.objects.stored.conditions import NodeCondition
from swarm_agent.core.objects.stored.records import Node, NodeDescription


def build_node(**about):
    return Node(id="n", spec=NodeSpec(), role="manager", description=NodeDescription(**about))


def test_unknown_condition_blocks_tasks():
    assert build_node(conditions=(NodeCondition(type="Newer", message="x"),)).blocking_condition
