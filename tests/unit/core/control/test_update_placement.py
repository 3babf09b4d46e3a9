"""Updates whose new tasks find no node: they finish, wait, or fail early with the old tasks serving."""

from __future__ import annotations

from typing import Any
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import update_placement
from swarm_agent.core.control.plan import forecast
from swarm_agent.core.control.scheduler.capacity import CapacityForecast
from swarm_agent.core.objects.enums import NodeState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.normalise import normalise
from swarm_agent.core.objects.spec.specs import (
    ContainerSpec,
    Empty,
    IPAMConfig,
    Placement,
    PortConfig,
    ServiceMode,
    ServiceSpec,
    TaskTemplate,
    UpdateConfig,
)
from swarm_agent.stacks.planning.update_forecast import list_update_warnings
from tests.lib.model_cluster import GiB, ModelCluster
from tests.lib.optional import unwrap
from tests.lib.specs import a_spec
from tests.lib.update_helpers import count_images, explain, get_status, make_cluster, set_disk_full

Spec = dict[str, Any]


def memory(gib: int) -> Spec:
    template = normalise({"Resources": {"Reservations": {"MemoryBytes": gib * GiB}}}, TaskTemplate)
    return {"resources": template.resources}


def host_port(number: int) -> Spec:
    return {"ports": (PortConfig(target_port=80, published_port=number, publish_mode="host"),)}


def place(**placement: Any) -> Spec:
    return {"placement": normalise(placement, Placement)}


def affinity(text: str) -> Spec:
    return {"labels": {"swarm-agent.placement.affinity": text}}


def policy(order: str = "stop-first", action: str = "pause", parallelism: int = 1) -> UpdateConfig:
    return UpdateConfig(parallelism=parallelism, order=order, failure_action=action)


def list_warnings(c: ModelCluster, service_id: str) -> list[str]:
    service = c.service(service_id)
    revision = unwrap(c.store.revisions.get(service.revision_id))
    return list_update_warnings(c.store, c.controllers.usage, service, revision)


GLOBAL = {"mode": ServiceMode(global_=Empty())}
ONE_PER_NODE = {
    "max replicas per node": place(MaxReplicas=1),
    "host-mode port": host_port(80),
    "insufficient resources": memory(5),
    "affinity not satisfied": affinity("service!=web"),
}
NO_NODE = [
    ("insufficient resources", memory(5), memory(9)),
    ("insufficient resources", memory(5) | GLOBAL, memory(9) | GLOBAL),
    ("scheduling constraints", memory(5), memory(5) | place(Constraints=["node.labels.disk == ssd"])),
    ("unsupported platform", memory(5), memory(5) | place(Platforms=[{"Architecture": "arm64"}])),
    ("host-mode port", host_port(80), host_port(81)),
    ("affinity not satisfied", host_port(80), host_port(80) | affinity("service!=other")),
    ("affinity not satisfied", {}, affinity("service==nobody")),
]


@pytest.mark.parametrize(("action", "state"), [("pause", "paused"), ("rollback", "rollback_completed")])
@pytest.mark.parametrize(
    ("order", "reason", "old", "new"),
    [
        *((order, *case) for order in ("stop-first", "start-first") for case in NO_NODE),
        *(("start-first", reason, limit, limit) for reason, limit in ONE_PER_NODE.items()),
    ],
)
def test_impossible_update_is_reported_and_fails_early(
    order: str, reason: str, old: Spec, new: Spec, action: str, state: str
) -> None:
    c = make_cluster()
    c.create(a_spec(name="other", **GLOBAL, **host_port(81)))
    web = c.create(a_spec(3, **old))
    c.advance(10)
    before = c.running(web)
    c.update(web, a_spec(3, "web:2", update=policy(order, action), **new))
    (warning,) = list_warnings(c, web)
    assert reason in warning
    service = c.service(web)
    rows = [(service, unwrap(c.store.revisions.get(service.revision_id)))]
    assert {step.action for step in forecast(c.store, c.controllers.memory, c.now, c.id, rows)[web]} == {
        "wait"
    }
    c.advance(1)
    assert warning in explain(c, web)
    c.new_leader()
    c.advance(10)
    assert get_status(c, web).state == state
    assert reason in get_status(c, web).message
    assert reason in explain(c, web)
    assert c.running(web) == before
    if state == "paused" and new.get("labels") != old.get("labels"):
        return  # labels apply to every revision
    for task in before:
        c.fail(task)
    c.advance(10)
    assert [task.revision_id for task in c.running(web)] == [task.revision_id for task in before]


@pytest.mark.parametrize("limit", ONE_PER_NODE)
@pytest.mark.parametrize("parallelism", [0, 1, 2])
@pytest.mark.parametrize(("order", "replicas"), [("stop-first", 3), ("start-first", 2)])
def test_tight_update_succeeds(limit: str, parallelism: int, order: str, replicas: int) -> None:
    c = make_cluster()
    web = c.create(a_spec(replicas, **ONE_PER_NODE[limit]))
    c.advance(10)
    c.update(
        web, a_spec(replicas, "web:2", update=policy(order, "pause", parallelism), **ONE_PER_NODE[limit])
    )
    assert list_warnings(c, web) == []
    for _ in range(30):  # slow nodes
        c.frozen |= {"n1", "n2", "n3"}
        c.advance(20)
        c.frozen.clear()
        c.step()
    assert (get_status(c, web).state, count_images(c, web)) == ("completed", {"web:2": replicas})


@pytest.mark.parametrize("limit", ONE_PER_NODE)
@pytest.mark.parametrize("lost", ["n1", "n4"])
@pytest.mark.parametrize("when", ["before", "during"])
def test_replica_without_node_does_not_hold_up_update(limit: str, lost: str, when: str) -> None:
    c = make_cluster(4)
    web = c.create(a_spec(4, **ONE_PER_NODE[limit]))
    c.advance(10)
    update = replace(policy(action="rollback"), delay=10 * SECOND)
    if when == "before":
        c.set_node(lost, state=NodeState.DOWN)
        c.advance(10)
    c.update(web, a_spec(4, "web:2", update=update, **ONE_PER_NODE[limit]))
    assert list_warnings(c, web) == []
    c.advance(1)
    c.set_node(lost, state=NodeState.DOWN)
    c.advance(60)
    assert (get_status(c, web).state, count_images(c, web)) == ("completed", {"web:2": 3})
    c.add_node("n5")
    c.advance(10)
    assert count_images(c, web) == {"web:2": 4}


def test_update_that_places_no_task_fails() -> None:
    c = make_cluster()
    web = c.create(a_spec(2, **memory(9)))
    c.advance(10)
    c.update(web, a_spec(2, "web:2", **memory(10)))
    assert list_warnings(c, web)
    c.advance(15)
    assert get_status(c, web).state == "paused"


def test_parallel_slots_do_not_count_on_the_same_free_memory() -> None:
    c = make_cluster(1)
    web = c.create(a_spec(2, **memory(3)))
    c.advance(10)
    c.update(web, a_spec(2, "web:2", update=policy(parallelism=2), **memory(5)))
    assert "1 of 2" in list_warnings(c, web)[0]
    c.advance(30)
    assert (get_status(c, web).state, count_images(c, web)) == ("paused", {"web:1": 1, "web:2": 1})


def test_pending_task_of_other_service_does_not_take_freed_port() -> None:
    c = make_cluster(1)
    web = c.create(a_spec(**host_port(80)))
    c.advance(1)
    c.create(a_spec(name="other", **host_port(80)))
    c.advance(1)
    c.update(web, a_spec(1, "web:2", **host_port(80)))
    c.advance(30)
    assert count_images(c, web) == {"web:2": 1}


@pytest.mark.parametrize(
    ("order", "attached", "image"),
    [("stop-first", True, "web:2"), ("start-first", True, "web:1"), ("stop-first", False, "web:1")],
)
@pytest.mark.parametrize("stop_s", [0, 10])
def test_full_network(order: str, attached: bool, image: str, stop_s: int) -> None:
    c = make_cluster()
    c.stop_s = stop_s
    networks = (c.add_network("small", IPAMConfig(subnet="10.9.0.0/29")).id,)
    web = c.create(a_spec(2), networks if attached else ())
    c.advance(1)
    c.create(a_spec(5, name="other"), networks)
    c.advance(10)
    c.update(web, a_spec(2, "web:2", update=policy(order)), networks)
    assert ["no free address" in text for text in list_warnings(c, web)] == [True] * (image == "web:1")
    c.advance(15 + 2 * stop_s)
    assert get_status(c, web).state == ("completed" if image == "web:2" else "paused")
    assert count_images(c, web) == {image: 2}


def test_update_does_not_wait_for_a_network_without_a_subnet():
    c = make_cluster()
    c.write(replace(c.store.cluster, default_addr_pool=("10.0.0.0/24",)))
    c.add_network("first")
    network = c.add_network("second")
    web = c.create(a_spec())
    c.advance(10)
    c.update(web, a_spec(1, "web:2"), (network.id,))
    c.advance(1)
    assert [reason.code for task in c.tasks(web) for reason in task.reasons] == ["allocation"]
    c.advance(10)
    assert (get_status(c, web).state, count_images(c, web)) == ("paused", {"web:1": 1})
    assert "network second has no subnet" in get_status(c, web).message


def set_available(c: ModelCluster, name: str, how: str, available: bool) -> None:
    if how == "condition":
        set_disk_full(c, name, full=not available)
    elif how == "pause":
        c.set_node(name, availability="active" if available else "pause")
    else:
        node, state = c.node(name), NodeState.READY if available else NodeState[how]
        c.write(replace(node, status=replace(node.status, state=state, since=0 if available else c.now)))


@pytest.mark.parametrize("how", ["DOWN", "UNKNOWN", "condition", "pause"])
def test_brief_outage_does_not_fail_update(how: str) -> None:
    c = make_cluster()
    web = c.create(a_spec())
    c.advance(10)
    set_available(c, "n3", how, False)
    c.update(web, a_spec(1, "web:2", **place(Constraints=["node.id == n3"])))
    c.advance(90)
    set_available(c, "n3", how, True)
    c.advance(10)
    assert (get_status(c, web).state, count_images(c, web)) == ("completed", {"web:2": 1})


@pytest.mark.parametrize(("outage_s", "target"), [(3600, "n3"), (1, "nowhere")])
def test_long_or_irrelevant_outage_does_not_delay_failure(outage_s: int, target: str) -> None:
    c = make_cluster()
    web = c.create(a_spec())
    set_available(c, "n3", "DOWN", False)
    c.advance(outage_s)
    c.update(web, a_spec(1, "web:2", **place(Constraints=[f"node.id == {target}"])))
    c.advance(10)
    assert get_status(c, web).state == "paused"


def test_update_waits_for_memory_that_another_update_frees() -> None:
    c = make_cluster(1)
    web, other = c.create(a_spec(**memory(2))), c.create(a_spec(2, name="other", **memory(3)))
    c.advance(10)
    c.update(web, a_spec(1, "web:2", **memory(6)))
    c.update(other, a_spec(2, name="other", update=replace(policy(), delay=60 * SECOND), **memory(1)))
    assert list_warnings(c, web) == []
    c.advance(90)
    assert (get_status(c, web).state, count_images(c, web)) == ("completed", {"web:2": 1})


def test_resumed_update_fails_again_or_finishes() -> None:
    c = make_cluster(1)
    web, other = c.create(a_spec(**memory(2))), c.create(a_spec(name="other", **memory(5)))
    c.advance(10)
    for _ in range(2):
        c.update(web, a_spec(1, "web:2", **memory(7)))
        c.advance(10)
        assert get_status(c, web).state == "paused"
    c.remove(other)
    c.advance(10)
    c.update(web, c.service(web).spec)
    c.advance(20)
    assert count_images(c, web) == {"web:2": 1}
    assert get_status(c, web).state == "completed"


def test_skipped_slots_take_turns_when_a_node_appears() -> None:
    c = make_cluster()
    web = c.create(a_spec(3))
    c.advance(10)
    c.update(
        web, a_spec(3, "web:2", update=policy(action="continue"), **place(Constraints=["node.id == n4"]))
    )
    c.advance(30)
    assert "cannot replace 3 of 3 tasks" in explain(c, web)
    running: list[int] = []
    c.store.watch(lambda index, changes: running.append(len(c.running(web))))
    c.add_node("n4")
    c.advance(30)
    assert (count_images(c, web), min(running)) == ({"web:2": 3}, 2)


def test_why_names_conditions_of_relevant_nodes() -> None:
    c = make_cluster()
    web = c.create(a_spec(1, **place(Constraints=["node.id == n1"])))
    c.advance(10)
    for name in ("n1", "n2"):
        set_disk_full(c, name)
    waiting = c.create(a_spec(1, name="waiting", **place(Constraints=["node.id == n1"])))
    c.advance(1)
    for service_id in (web, waiting):
        assert "node n1 has the condition EngineDiskPressure: disk is full" in explain(c, service_id)
        assert "n2" not in explain(c, service_id)


@pytest.mark.parametrize("more", [{}, host_port(80)])
def test_stop_grace_period_does_not_count_against_deadline(more: Spec) -> None:
    def spec(image: str) -> ServiceSpec:
        container = ContainerSpec(image=image, stop_grace_period=100 * SECOND)
        labels = {"swarm-agent.update.progress-deadline": "20s"}
        return a_spec(container_spec=container, labels=labels, **more)

    c = make_cluster(1)
    web = c.create(spec("web:1"))
    c.advance(10)
    (old,) = c.running(web)
    c.update(web, spec("web:2"))
    while old in c.running(web):
        c.frozen = set() if len(c.tasks(web)) < 2 and not more else {"n1"}
        c.step()
    c.advance(50)
    assert (get_status(c, web).state, count_images(c, web)) == ("updating", {})
    c.frozen.clear()
    c.advance(10)
    assert (get_status(c, web).state, count_images(c, web)) == ("completed", {"web:2": 1})


def test_slots_on_one_node_share_their_forecast(monkeypatch: pytest.MonkeyPatch) -> None:
    c = make_cluster()
    web = c.create(a_spec(90))
    c.advance(10)
    c.update(web, a_spec(90, "web:2", update=policy(parallelism=0), **memory(9)))
    c.advance(4)
    counted = Mock(wraps=CapacityForecast)
    monkeypatch.setattr(update_placement, "CapacityForecast", counted)
    c.advance(2)
    assert get_status(c, web).state == "paused"
    assert 0 < counted.call_count < 15
