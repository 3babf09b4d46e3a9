"""A routed service without data starts its new task first, although its spec states no order."""

import json

import pytest

from swarm_agent.core.api.views import service_spec
from swarm_agent.core.control.scheduler.start_order import choose_order, moves_start_first
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Service
from tests.lib.update_helpers import count_images, make_cluster

START, STOP = "start-first", "stop-first"
ROUTE = {"swarm-agent.http.hosts": "shop.example.com", "swarm-agent.http.port": "80"}
DATA = {"Type": "volume", "Source": "data", "Target": "/data"}


def build(labels=ROUTE, mounts=(), template=(), image="a", **fields):
    template = {"ContainerSpec": {"Image": image, "Mounts": list(mounts)}, **dict(template)}
    return normalise({"Name": "a", "Labels": labels, "TaskTemplate": template, **fields}, ServiceSpec)


def list_orders(spec, kept_paths=()):
    service = Service(id="a", spec=spec, kept_paths=kept_paths)
    return [choose_order(service), choose_order(service, back=True)]


@pytest.mark.parametrize(
    ("fields", "orders"),
    [
        ({}, [START, START]),
        ({"mounts": [{**DATA, "ReadOnly": True}]}, [START, START]),
        ({"EndpointSpec": {"Ports": [{"TargetPort": 80}]}}, [START, START]),
        ({"UpdateConfig": {"Parallelism": 2}, "RollbackConfig": {"Parallelism": 2}}, [START, START]),
        ({"RollbackConfig": {"Order": STOP}}, [START, STOP]),
        ({"UpdateConfig": {"Order": STOP}}, [STOP, STOP]),
        ({"UpdateConfig": {"Order": STOP}, "RollbackConfig": {"Delay": 1}}, [STOP, STOP]),
        ({"UpdateConfig": {"Order": START}, "mounts": [DATA]}, [START, START]),
        ({"UpdateConfig": {"Order": START}, "labels": {}}, [START, STOP]),
    ],
)
def test_routed_service_starts_first_unless_it_states_an_order(fields, orders):
    assert list_orders(build(**fields)) == orders


@pytest.mark.parametrize(
    "spec",
    [
        build({}),
        build(mounts=[DATA]),
        build(mounts=[{"Type": "bind", "Source": "/srv", "Target": "/srv"}]),
        build(mounts=[{"Type": "volume", "Target": "/data"}]),
        build(EndpointSpec={"Ports": [{"TargetPort": 80, "PublishMode": "host"}]}),
        build(template={"Networks": [{"Target": "host"}]}),
        build(template={"Placement": {"MaxReplicas": 1}}),
        build({**ROUTE, "swarm-agent.singleton": "strict"}),
        build({**ROUTE, "swarm-agent.devices": "/dev/dri"}),
        build({**ROUTE, "swarm-agent.placement.affinity": "service!=a"}),
    ],
)
def test_service_that_cannot_run_twice_stops_first(spec):
    assert list_orders(spec) == [STOP, STOP]
    assert not moves_start_first(Service(id="a", spec=spec))


@pytest.mark.parametrize("labels", [ROUTE, {}])
def test_kept_volumes_make_updates_and_moves_stop_first(labels):
    spec = build(labels, Mode={"Replicated": {"Replicas": 2}})
    assert moves_start_first(Service(id="a", spec=spec))
    assert list_orders(spec, ("/data",)) == [STOP, STOP]
    assert not moves_start_first(Service(id="a", spec=spec, kept_paths=("/data",)))


@pytest.mark.parametrize("insert_defaults", [False, True])
@pytest.mark.parametrize(("labels", "order"), [(ROUTE, START), ({}, STOP)])
def test_spec_that_a_client_reads_and_sends_back_keeps_its_order(labels, order, insert_defaults):
    shown = service_spec(build(labels, UpdateConfig={"Parallelism": 2}), insert_defaults=insert_defaults)
    assert shown["UpdateConfig"].get("Order") == (None if labels else STOP)
    assert list_orders(normalise(json.loads(json.dumps(shown)), ServiceSpec)) == [order, order]


@pytest.mark.parametrize(("labels", "running"), [(ROUTE, {"a": 1}), ({}, {})])
def test_old_task_of_a_routed_service_outlives_a_release_that_cannot_start(labels, running):
    c = make_cluster()
    service_id = c.create(build(labels))
    c.settle()
    c.update(service_id, build(labels, image="bad"))
    c.advance(30)
    assert count_images(c, service_id) == running
