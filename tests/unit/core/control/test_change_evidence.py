"""A missing report is no evidence, neither of a success nor that a new image has left the data alone."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.upgrades import describe_rollback_risk
from swarm_agent.core.objects import features
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import ContainerSpec, Mount, RestartPolicy, ServiceSpec, UpdateConfig
from tests.lib.specs import a_spec
from tests.lib.update_helpers import count_images, get_status, make_cluster


def with_data(image: str) -> ServiceSpec:
    mounts = (Mount(type="volume", source="data", target="/data"),)
    return a_spec(container_spec=ContainerSpec(image=image, mounts=mounts))


@pytest.mark.parametrize("is_released", [True, False])
def test_node_that_is_cut_off_may_have_started_a_released_task(is_released: bool) -> None:
    c = make_cluster(1)
    web = c.create(with_data("web:1"))
    c.advance(10)
    c.update(web, with_data("web:2"))
    if is_released:
        c.outcome = lambda _: None  # the node's last report is that the task is prepared
        c.settle()
        c.set_node("n1", state=NodeState.DOWN)
    else:
        c.frozen = {"n1"}
    c.settle()
    assert bool(describe_rollback_risk(c.store, c.service(web), with_data("web:1"))) == is_released


def test_only_images_that_ran_after_the_restored_one_are_a_risk() -> None:
    c = make_cluster(1)
    web = c.create(with_data("web:1"))
    c.advance(10)
    c.update(web, with_data("web:2"))
    c.advance(10)
    c.frozen = {"n1"}
    c.update(web, with_data("web:3"))
    c.settle()
    risks = [describe_rollback_risk(c.store, c.service(web), with_data(one)) for one in ("web:1", "web:2")]
    assert list(map(bool, risks)) == [True, False]


ORDERS = pytest.mark.parametrize("order", ["", "stop-first", "start-first"], ids=["create", "stop", "start"])


def begin_change(order: str, level: int = features.CURRENT):
    """Return a cluster and a service whose new task has run for three of its five seconds."""
    c = make_cluster(1, level)
    settings = UpdateConfig(parallelism=1, order=order or None)
    web = c.create(a_spec(update=settings))
    if order:
        c.advance(10)
        c.update(web, a_spec(1, "web:2", update=settings))
    c.advance(3)
    return c, web


@ORDERS
def test_silence_of_a_connected_node_ends_no_monitor_period(order: str) -> None:
    c, web = begin_change(order)
    running = count_images(c, web)
    c.frozen = {"n1"}
    c.advance(60)
    assert (c.service(web).change.state, count_images(c, web)) == ("pending", running)
    assert get_status(c, web).state == ("updating" if order else "")
    c.new_leader()
    c.frozen = set()
    c.advance(0.5)
    assert c.service(web).change.state == "succeeded"


@pytest.mark.parametrize("order", ["", "stop-first"])
def test_change_fails_if_no_confirmation_comes_by_the_deadline(order: str) -> None:
    c, web = begin_change(order)
    c.frozen = {"n1"}
    c.advance(590)
    assert c.service(web).change.state == "pending"
    c.advance(20)
    assert (c.service(web).change.state, c.service(web).change.cause) == ("failed", Cause.NO_PROGRESS)


@ORDERS
def test_previous_level_stores_no_request_and_awaits_the_node(order: str) -> None:
    c, web = begin_change(order, features.PREVIOUS)
    running = count_images(c, web)
    c.set_node("n1", state=NodeState.UNKNOWN)
    c.new_leader()
    c.advance(6)
    assert (c.service(web).change.state, count_images(c, web)) == ("pending", running)
    c.set_node("n1", state=NodeState.READY)
    c.advance(2)
    assert c.service(web).change.state == "succeeded"
    assert not any(task.monitor for task in c.store.tasks.all())


def test_task_that_ran_long_before_the_change_needs_no_confirmation() -> None:
    c = make_cluster(1)
    web = c.create(a_spec(2))
    c.advance(10)
    for task in c.running(web):
        c.fail(task)
    c.advance(60)
    c.frozen = {"n1"}
    c.update(web, replace(a_spec(2), labels={"tier": "front"}))
    c.advance(0.5)
    assert c.service(web).change.state == "succeeded"


def test_crash_loop_fails_although_a_window_keeps_its_policy_from_giving_up() -> None:
    c = make_cluster(1)
    web = c.create(a_spec(1, "bad", restart_policy=RestartPolicy(max_attempts=3, window=10 * SECOND)))
    c.advance(120)
    assert (c.service(web).change.state, c.service(web).change.cause) == ("failed", "task_ended")


def test_update_fails_if_its_task_completes_while_the_old_one_still_runs() -> None:
    c = make_cluster(1)
    more = {
        "update": UpdateConfig(order="start-first"),
        "restart_policy": RestartPolicy(condition="on-failure"),
    }
    web = c.create(a_spec(**more))
    c.advance(10)
    c.update(web, a_spec(1, "web:2", **more))
    c.advance(1)
    c.fail(c.running(web)[-1], TaskState.COMPLETE)
    c.advance(20)
    assert (c.service(web).change.state, get_status(c, web).state) == ("failed", "paused")
    assert count_images(c, web) == {"web:1": 1}
