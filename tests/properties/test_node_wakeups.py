"""A node's change wakes every pending task that it affects, and no others."""

import random

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.budget import STEP_COST
from swarm_agent.core.control.scheduler.rejections import explain
from swarm_agent.core.control.tasks import live
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec import specs
from swarm_agent.core.objects.stored.records import EnginePlugin, Generic, HeldPort
from tests.lib.model_cluster import GiB, ModelCluster

CONSTRAINTS = ("node.labels.zone==a", "node.labels.zone!=a", "engine.labels.disk==ssd", "node.hostname==x")
CHANGES = (
    ("spec", "labels", ({}, {"zone": "a"}, {"zone": "a", "other": "1"}, {"zone": "b"})),
    ("spec", "availability", ("active", "active", "pause")),
    ("status", "state", (NodeState.READY, NodeState.READY, NodeState.UNKNOWN, NodeState.DOWN)),
    ("description", "engine_labels", ({}, {"disk": "ssd"})),
    ("description", "hostname", ("x", "y")),
    ("description", "nano_cpus", (10**9, 8 * 10**9)),
    ("description", "memory_bytes", (GiB, 8 * GiB)),
    ("description", "generic", ((), (Generic(kind="gpu", count=4),))),
    ("description", "plugins", ((), (EnginePlugin(type="Log", name="other"),))),
    ("description", "held_ports", ((), (HeldPort(protocol="tcp", number=80),))),
    ("description", "volumes", ((), ("data",))),
    ("description", "trouble", ("", "", "disk full")),
)


def build_spec(number, rng, constraints):
    """Mostly one requirement for each service, because a second would hide a missed wake-up."""
    kinds = iter(range(6))

    def maybe(value):
        return value if next(kinds) == number % 6 or rng.random() < 0.1 else None

    gpu = specs.GenericResource(discrete_resource_spec=specs.GenericDiscrete(kind="gpu", value=1))
    reserved = specs.Reservations(
        nano_cpus=maybe(2 * 10**9), memory_bytes=maybe(2 * GiB), generic_resources=maybe((gpu,))
    )
    port = specs.PortConfig(target_port=80, published_port=80, publish_mode="host")
    mount = specs.Mount(type="volume", source="data", target="/data")
    return specs.ServiceSpec(
        name=f"s{number}",
        labels={"swarm-agent.volume-affinity": "require"},
        mode=specs.ServiceMode(replicated=specs.Replicated(replicas=4)),
        endpoint_spec=maybe(specs.EndpointSpec(ports=(port,))),
        task_template=specs.TaskTemplate(
            container_spec=specs.ContainerSpec(image="app:1", mounts=maybe((mount,))),
            placement=specs.Placement(constraints=constraints, max_replicas=1),
            resources=specs.Resources(reservations=reserved),
            log_driver=maybe(specs.DriverSpec(name="syslog")),
        ),
    )


def change_node(cluster, name, section, field, value):
    node = cluster.node(name)
    cluster.write(replace(node, **{section: replace(getattr(node, section), **{field: value})}))


def list_placed(cluster):
    return {task.id for task in cluster.store.tasks.all() if task.node_id and live(task)}


def check_pending(cluster):
    """Asserts that no pending task fits, and returns whether each one's reasons are current."""
    store, current = cluster.store, {}
    for task in filter(live, store.tasks.by("node", "")):
        revision, service = store.revisions.get(task.revision_id), cluster.service(task.service_id)
        found = explain(store, cluster.controllers.usage, revision, service)
        assert not found.fits, task
        current[task.id] = [r.text for r in found.reasons] == [r.text for r in task.reasons]
    return current


@pytest.mark.parametrize("seed", range(5))
def test_no_placeable_task_waits_and_reasons_stay_current(seed):
    rng, cluster, compared = random.Random(seed), ModelCluster.of("n0", "n1", "n2"), 0
    for number in range(6):
        cluster.create(build_spec(number, rng, tuple(rng.sample(CONSTRAINTS, rng.randrange(2)))))
    cluster.settle()
    before = check_pending(cluster)
    for _ in range(60):
        placed = list_placed(cluster)
        section, field, values = rng.choice(CHANGES)
        change_node(cluster, f"n{rng.randrange(3)}", section, field, rng.choice(values))
        cluster.advance(30)
        after = check_pending(cluster)
        # Placing another task may change which filter rejects a node first; that causes no write.
        if placed == list_placed(cluster):
            assert all(after[id_] for id_ in after if before.get(id_)), field
            compared += sum(before.values())
        before = after
    assert compared > 100


def test_unrelated_label_wakes_no_task():
    rng, cluster = random.Random(0), ModelCluster.of("n0")
    for number in range(20):
        cluster.create(build_spec(number, rng, CONSTRAINTS[:1]))
    cluster.settle()
    change_node(cluster, "n0", "spec", "labels", {"zone": "b"})
    assert cluster.controllers.run(cluster.now) == ()
    assert cluster.controllers.cost < STEP_COST + 4, "only the node's own key"
