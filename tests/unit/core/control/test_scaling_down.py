"""Which slots a service with spread preferences loses."""

from collections import Counter

import pytest
from msgspec.structs import replace

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount, Placement, Preference, SpreadOver
from tests.lib.levels import NEWEST
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec


def build_cluster(*places, level=NEWEST):
    """Each place is a node's zone and, optionally, its rack."""
    cluster = ModelCluster(level=level)
    for number, place in enumerate(places):
        cluster.add_node(f"n{number}", labels={"zone": place[0], "rack": place[1:]})
    return cluster


def spread(replicas, labels=("zone",), max_replicas=None, **template):
    wanted = tuple(Preference(spread=SpreadOver(spread_descriptor=f"node.labels.{key}")) for key in labels)
    return a_spec(replicas, placement=Placement(preferences=wanted, max_replicas=max_replicas), **template)


def pack(replicas):
    return replace(spread(replicas, max_replicas=2), labels={"swarm-agent.placement.strategy": "binpack"})


def scale(cluster, before, after):
    service_id = cluster.create(before)
    cluster.settle()
    cluster.update(service_id, after)
    cluster.settle()
    return cluster.running(service_id)


def count(cluster, tasks, label):
    return Counter(cluster.node(task.node_id).spec.labels[label] for task in tasks)


@pytest.mark.parametrize("max_writes", [1, 200])
def test_zones_stay_even(max_writes):
    cluster = build_cluster("a", "a", "b")
    cluster.controllers.most = max_writes
    tasks = scale(cluster, spread(12), spread(6))
    assert count(cluster, tasks, "zone") == {"a": 3, "b": 3}
    assert sorted(Counter(task.node_id for task in tasks).values()) == [1, 2, 3]


@pytest.mark.parametrize("replicas", range(1, 16))
def test_every_level_stays_even(replicas):
    cluster = build_cluster("a1", "a1", "a1", "a2", "b3")
    tasks = scale(cluster, spread(16, ("zone", "rack")), spread(replicas, ("zone", "rack")))
    zones, racks = count(cluster, tasks, "zone"), count(cluster, tasks, "rack")
    assert len(tasks) == replicas
    assert abs(zones["a"] - zones["b"]) <= 1
    assert abs(racks["1"] - racks["2"]) <= 1


def test_without_preferences_only_nodes_count():
    cluster = build_cluster("a", "a", "b")
    assert count(cluster, scale(cluster, a_spec(12), a_spec(6)), "zone") == {"a": 4, "b": 2}


def test_slots_without_a_node_go_first():
    cluster = build_cluster("a", "a", "b")
    assert len(scale(cluster, spread(5, max_replicas=1), spread(3, max_replicas=1))) == 3


@pytest.mark.parametrize("build", [spread, pack])
@pytest.mark.parametrize("down", [0, 1])
def test_among_equal_zones_a_slot_that_does_not_run_goes(down, build):
    cluster = build_cluster("a", "b")
    service_id = cluster.create(build(2))
    cluster.settle()
    tasks = cluster.running(service_id)
    cluster.fail(tasks.pop(down), TaskState.FAILED)
    cluster.step()
    cluster.update(service_id, build(1))
    cluster.settle()
    assert cluster.running(service_id) == tasks


def test_slots_with_kept_volumes_go_from_the_top_whatever_the_zones():
    source = kept_volumes.build_name("web", "/data", is_global=False)
    container = ContainerSpec(image="web:1", mounts=(Mount(type="volume", source=source, target="/data"),))
    cluster = build_cluster("a")
    service_id = cluster.create(spread(2, container_spec=container))
    cluster.settle()
    cluster.add_node("late", labels={"zone": "b"})
    for replicas in (4, 2):
        cluster.update(service_id, spread(replicas, container_spec=container))
        cluster.settle()
    assert sorted((task.slot, task.node_id) for task in cluster.running(service_id)) == [(1, "n0"), (2, "n0")]


@pytest.mark.parametrize("max_writes", [1, 200])
def test_slots_return_to_their_data_however_many_passes_that_takes(max_writes):
    mount = Mount(type="volume", source="data-{{.Task.Slot}}", target="/data")
    container = ContainerSpec(image="web:1", mounts=(mount,))

    def declare(replicas):
        return replace(
            a_spec(replicas, container_spec=container), labels={"swarm-agent.volume-affinity": "prefer"}
        )

    cluster = build_cluster("a")
    cluster.keeps_volumes, cluster.controllers.most = True, max_writes
    service_id = cluster.create(declare(4))
    cluster.settle()
    cluster.add_node("late")

    def scale_to(replicas):
        cluster.update(service_id, declare(replicas))
        cluster.settle()
        return sorted(task.slot for task in cluster.running(service_id))

    scale_to(8)
    assert scale_to(4) == [1, 2, 5, 6]
    scale_to(0)
    assert scale_to(4) == [1, 2, 5, 6]


@pytest.mark.parametrize("max_writes", [1, 200])
@pytest.mark.parametrize("fuller", ["n0", "n1"])
def test_binpack_leaves_the_emptier_node_of_a_zone(fuller, max_writes):
    cluster = build_cluster("a", "a", "b", "b")
    cluster.controllers.most = max_writes
    service_id = cluster.create(pack(8))
    cluster.settle()
    cluster.create(a_spec(3, name="other", placement=Placement(constraints=(f"node.id=={fuller}",))))
    cluster.settle()
    cluster.update(service_id, pack(4))
    cluster.settle()
    tasks = cluster.running(service_id)
    nodes = Counter(task.node_id for task in tasks)
    assert (count(cluster, tasks, "zone"), nodes[fuller], len(nodes)) == ({"a": 2, "b": 2}, 2, 2)
