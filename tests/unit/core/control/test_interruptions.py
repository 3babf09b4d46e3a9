"""Impaired nodes, stopped services, updates that are retried or fail their requests, and waiting tasks."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import stopping
from swarm_agent.core.control.orchestrator.rebalance import RebalancePolicyController
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import (
    ContainerSpec,
    Empty,
    Mount,
    ReplicatedJob,
    ServiceMode,
    UpdateConfig,
)
from swarm_agent.core.objects.stored.conditions import ENGINE_UNAVAILABLE, SHUTTING_DOWN, NodeCondition
from swarm_agent.core.objects.stored.deployment_records import RouteErrors
from swarm_agent.core.store import Change
from tests.lib.specs import a_spec
from tests.lib.update_helpers import count_images, get_status, make_cluster


@pytest.fixture
def cluster():
    return make_cluster(nodes=1)


def deploy(cluster, spec):
    service_id = cluster.create(spec)
    cluster.advance(1)
    return service_id


def change(cluster, service_id, **fields):
    cluster.write(replace(cluster.service(service_id), **fields))
    cluster.settle()


def set_condition(cluster, type_):
    node = cluster.node("n1")
    conditions = (NodeCondition(type=type_, message="why", since=cluster.now),) if type_ else ()
    cluster.write(replace(node, description=replace(node.description, conditions=conditions)))
    cluster.settle()


def list_nodes(cluster, service_id):
    return sorted(task.node_id for task in cluster.tasks(service_id))


# -- impaired nodes ----------------------------------------------------------------------------------------


def test_tasks_move_after_35_s_without_an_engine_four_at_a_time(cluster):
    web = deploy(cluster, a_spec(6))
    staying = deploy(cluster, a_spec(name="job", mode=ServiceMode(replicated_job=ReplicatedJob())))
    cluster.add_node("n2")
    cluster.frozen.add("n2")
    set_condition(cluster, ENGINE_UNAVAILABLE)
    cluster.advance(34)
    assert list_nodes(cluster, web) == ["n1"] * 6
    cluster.advance(1)
    assert list_nodes(cluster, web) == ["n1"] * 6 + ["n2"] * 4
    set_condition(cluster, "")
    assert list_nodes(cluster, web) == ["n1"] * 6
    cluster.frozen.clear()
    set_condition(cluster, ENGINE_UNAVAILABLE)
    cluster.advance(35)
    assert (list_nodes(cluster, web), list_nodes(cluster, staying)) == (["n2"] * 6, ["n1"])


def test_shutdown_keeps_only_a_services_last_backends_until_their_replacements_run(cluster):
    alone = deploy(cluster, a_spec(5, name="alone"))
    cluster.add_node("n2")
    spread = deploy(cluster, a_spec(2, name="spread"))
    everywhere = deploy(cluster, a_spec(name="everywhere", mode=ServiceMode(global_=Empty())))
    cluster.frozen.add("n2")
    set_condition(cluster, SHUTTING_DOWN)
    assert list_nodes(cluster, alone) == ["n1"] * 5 + ["n2"] * 5
    assert (list_nodes(cluster, spread), list_nodes(cluster, everywhere)) == (["n2", "n2"], ["n2"])
    assert {task.attempt for task in cluster.tasks(spread)} == {0}


def test_host_that_has_shut_down_is_expected_back_for_five_minutes(cluster):
    set_condition(cluster, SHUTTING_DOWN)
    cluster.set_node("n1", state=NodeState.DOWN)
    cluster.advance(299)
    assert cluster.node("n1").conditions
    cluster.advance(1)
    assert not cluster.node("n1").conditions


# -- stopped services --------------------------------------------------------------------------------------


def test_stopped_service_keeps_its_slots_and_fills_them_again(cluster):
    web = deploy(cluster, a_spec(2))
    assert not stopping.has_stopped(cluster.store, web)
    change(cluster, web, stopped_at=cluster.now)
    cluster.advance(60)
    assert [task.status.state for task in cluster.tasks(web, live=False)] == [TaskState.SHUTDOWN] * 2
    cluster.write(stopping.resume(cluster.service(web), cluster.now))
    cluster.settle()
    assert [task.slot for task in cluster.running(web)] == [1, 2]


@pytest.mark.parametrize(
    ("stop_s", "is_stopped", "waits_s"), [(10, True, 10), (999, True, 120), (10, False, 0)]
)
def test_service_stops_after_its_stopped_dependents(cluster, stop_s, is_stopped, waits_s):
    database, web = deploy(cluster, a_spec(name="database")), deploy(cluster, a_spec())
    cluster.stop_s, began = stop_s, cluster.now
    change(cluster, web, stopped_at=began if is_stopped else 0)
    change(cluster, database, stopped_at=began, stops_after=(web, "removed"))
    while cluster.tasks(database) and cluster.now < began + 200 * SECOND:
        cluster.advance(1)
    assert 0 <= (cluster.now - began) / SECOND - waits_s <= (waits_s == 10)


def test_stop_ends_an_update_and_the_start_uses_its_revision(cluster):
    web = deploy(cluster, a_spec(2))
    cluster.update(web, a_spec(2, "web:2", update=UpdateConfig(parallelism=1, delay=99 * SECOND)))
    cluster.advance(1)
    change(cluster, web, stopped_at=cluster.now)
    assert cluster.service(web).update_status is None
    cluster.advance(1)
    cluster.write(stopping.resume(cluster.service(web), cluster.now))
    cluster.advance(1)
    assert count_images(cluster, web) == {"web:2": 2}


# -- retried updates ---------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("outcome", "monitor_s", "decided_s", "images"),
    [
        (TaskState.RUNNING, 1, 14, {"bad": 2}),  # the rest of the restart delay, and 10 s
        (TaskState.RUNNING, 30, 34, {"bad": 2}),
        (TaskState.FAILED, 1, 4, {"web:1": 1}),
        (None, 1, 64, {"web:1": 1}),  # its node does not report
    ],
)
def test_retried_update_resumes_only_once_its_failed_slot_works(
    cluster, outcome, monitor_s, decided_s, images
):
    web = deploy(cluster, a_spec(2))
    update = UpdateConfig(parallelism=1, monitor=monitor_s * SECOND)
    cluster.update(
        web, a_spec(2, "bad", update=update, labels={"swarm-agent.update.progress-deadline": "60s"})
    )
    cluster.advance(1)
    assert get_status(cluster, web).state == "paused"
    cluster.outcome, cluster.frozen = lambda _: outcome, set() if outcome else {"n1"}
    change(
        cluster, web, retried_at=cluster.now, update_status=replace(get_status(cluster, web), is_retried=True)
    )
    cluster.advance(decided_s - 0.5)
    assert get_status(cluster, web).is_retried
    cluster.advance(1.5)
    assert not get_status(cluster, web).is_retried
    cluster.advance(1)
    assert count_images(cluster, web) == images


# -- updates whose requests fail ---------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("action", "fields", "after_20_s", "at_last"),
    [
        ("pause", {"errors": 9}, "paused", "paused"),
        ("rollback", {"errors": 9}, "rollback_completed", "rollback_completed"),
        ("continue", {"errors": 9}, "completed", "completed"),
        ("pause", {"errors": 9, "broken_by": "release"}, "completed", "completed"),
        ("pause", {"errors": 9, "routed_service": "proxy"}, "completed", "completed"),
        ("rollback", {"errors": 9, "routed_service": "proxy"}, "rollback_completed", "rollback_completed"),
        ("pause", {}, "updating", "completed"),  # a suspicion holds it for three minutes
        (
            "rollback",
            {"errors": 9, "routed_service": "proxy", "routed_label": "warn"},
            "completed",
            "completed",
        ),
    ],
)
def test_failing_requests_stop_an_update(cluster, action, fields, after_20_s, at_last):
    web = deploy(cluster, a_spec(2))
    cluster.update(web, a_spec(2, "web:2", update=UpdateConfig(delay=5 * SECOND, failure_action=action)))
    cluster.advance(1)
    errors = RouteErrors(revision_id=cluster.service(web).revision_id, since=cluster.now)
    change(cluster, web, route_errors=replace(errors, **fields))
    cluster.advance(20)
    assert get_status(cluster, web).state == after_20_s
    cluster.advance(170)
    assert get_status(cluster, web).state == at_last


# -- what tasks wait for -----------------------------------------------------------------------------------


def list_reasons(cluster, service_id):
    return [reason.text for task in cluster.tasks(service_id) for reason in task.reasons]


@pytest.mark.parametrize(("first", "second"), [("alpha", "zeta"), ("zeta", "alpha")])
def test_waiting_task_shows_the_dependency_that_is_unmet_now(cluster, first, second):
    services = [deploy(cluster, a_spec(1, "missing", name=name)) for name in (first, second)]
    web = deploy(cluster, a_spec(labels={"swarm-agent.depends-on": f"{first}:healthy,{second}:healthy"}))
    for name, service_id in zip((first, second), services, strict=True):
        assert list_reasons(cluster, web) == [f"waits for service {name} to be healthy"]
        cluster.update(service_id, a_spec(1, name=name))
        cluster.advance(1)
    assert cluster.running(web)


@pytest.mark.parametrize(
    ("condition", "more"), [("started", {}), ("healthy", {"swarm-agent.pre-start": "migrate"})]
)
def test_failed_task_is_replaced_while_the_update_of_its_dependency_waits(cluster, condition, more):
    needs = {"swarm-agent.depends-on": f"db:{condition}"}
    db = deploy(cluster, a_spec(name="db"))
    web = deploy(cluster, a_spec(labels=needs | more))
    deploy(cluster, a_spec(name="job", labels=needs, mode=ServiceMode(replicated_job=ReplicatedJob())))
    cluster.update(db, a_spec(1, "db:2", name="db"))
    cluster.advance(1)
    cluster.fail(*cluster.running(web))
    cluster.advance(60)
    assert "db:2" not in count_images(cluster, db)
    assert cluster.running(web), list_reasons(cluster, web)


@pytest.mark.parametrize("is_complete", [True, False])
@pytest.mark.parametrize("condition", ["completed", "started", "healthy"])
def test_stopped_dependency_counts_only_if_its_completion_is_awaited_and_done(
    cluster, condition, is_complete
):
    job = deploy(cluster, a_spec(name="job", mode=ServiceMode(replicated_job=ReplicatedJob())))
    if is_complete:
        cluster.fail(*cluster.running(job), TaskState.COMPLETE)
    change(cluster, job, stopped_at=cluster.now)
    web = deploy(cluster, a_spec(labels={"swarm-agent.depends-on": f"job:{condition}"}))
    is_met = is_complete and condition == "completed"
    assert list_reasons(cluster, web) == ([] if is_met else ["waits for service job, which is stopped"])


def test_task_that_its_volume_binds_to_a_node_starts_once_its_affinity_is_met(cluster):
    cluster.keeps_volumes = True
    container = ContainerSpec(image="web:1", mounts=(Mount(type="volume", source="data", target="/data"),))
    labels = {"swarm-agent.volume-affinity": "require"}
    web = deploy(cluster, a_spec(1, container_spec=container, labels=labels))
    cluster.update(web, a_spec(0, container_spec=container, labels=labels))
    database = deploy(cluster, a_spec(0, name="database"))
    labels["swarm-agent.placement.affinity"] = "service==database"
    cluster.update(web, a_spec(1, container_spec=container, labels=labels))
    cluster.advance(60)
    assert list_nodes(cluster, web) == [""]
    cluster.update(database, a_spec(1, name="database"))
    cluster.settle()
    assert list_nodes(cluster, web) == ["n1"]


def test_change_of_a_service_starts_a_rebalance_only_with_a_new_policy(cluster):
    web = deploy(cluster, a_spec(1, labels={"swarm-agent.rebalance": "on-join"}))
    controller = RebalancePolicyController(cluster.store, cluster.controllers.memory)

    def is_queued_by(policy, delay):
        old, policy = cluster.service(web), policy.encode().decode()  # a new object, as from a request
        cluster.update(
            web, a_spec(1, labels={"swarm-agent.rebalance": policy, "swarm-agent.restart.max-delay": delay})
        )
        return bool(controller.interests(Change(old, cluster.service(web))))

    assert not is_queued_by("on-join", "1s")
    assert is_queued_by("continuous", "2s")
    assert not is_queued_by("continuous", "3s")
