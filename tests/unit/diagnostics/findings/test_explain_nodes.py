"""Which nodes ``swarmctl why`` names for a pending task."""

from msgspec.structs import replace

from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount, Reservations, Resources
from swarm_agent.core.objects.stored.conditions import SHUTTING_DOWN, NodeCondition
from tests.lib.model_cluster import GiB
from tests.lib.specs import a_spec
from tests.lib.update_helpers import explain, make_cluster, set_disk_full


def test_node_that_is_too_small_anyway_is_not_named():
    c = make_cluster()
    set_disk_full(c, "n2")
    web = c.create(a_spec(1, resources=Resources(reservations=Reservations(memory_bytes=9999 * GiB))))
    c.advance(1)
    assert not c.running(web)
    assert "n2" not in explain(c, web)


def test_wait_for_a_rebooting_host_is_named_with_its_end():
    c = make_cluster()
    container = ContainerSpec(image="db", mounts=(Mount(type="volume", source="data", target="/data"),))
    db = c.create(
        replace(a_spec(1, container_spec=container), labels={"swarm-agent.volume-affinity": "prefer"})
    )
    c.advance(30)
    home = c.running(db)[0].node_id
    other = next(name for name in ("n1", "n2") if name != home)
    set_disk_full(c, other)
    node = c.node(home)
    conditions = (NodeCondition(type=SHUTTING_DOWN, message="the host is shutting down", since=c.now),)
    description = replace(node.description, conditions=conditions)
    c.write(
        replace(node, description=description, status=replace(node.status, state=NodeState.DOWN, since=c.now))
    )
    c.advance(60)
    notes = explain(c, db)
    assert f"node {home} may be rebooting: the task waits another 4m for" in notes
    assert other not in notes
    c.advance(239)
    assert "waits another 1s" in explain(c, db)
    c.advance(10)
    assert any(task.node_id not in (home, other) for task in c.running(db))
