"""The dependency ``completed`` holds back new revisions, and never one that has run."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.dependencies import cycle
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.specs import (
    STACK_LABEL,
    Empty,
    OrchestrationConfig,
    Placement,
    ReplicatedJob,
    RestartPolicy,
    ServiceMode,
    ServiceSpec,
    StackSpec,
    UpdateConfig,
)
from swarm_agent.core.objects.stored.records import Service, Stack
from swarm_agent.stacks.deployments.outcome import follow
from tests.lib.optional import unwrap
from tests.lib.specs import a_spec
from tests.lib.update_helpers import count_images, explain, get_status, make_cluster

JOB = ServiceMode(replicated_job=ReplicatedJob())


class Shop:
    """``web`` runs version 1, after ``migrate`` has completed."""

    def __init__(self, mode: ServiceMode | None = JOB, **web: Any) -> None:
        self.c = make_cluster()
        self._mode = mode
        self._web = {"replicas": 2, **web}
        self._labels = {"swarm-agent.depends-on": "migrate:completed", **self._web.pop("labels", {})}
        self.job = self.c.create(self.job_spec("migrate:1"))
        self.web = self.c.create(self.web_spec("web:1"))
        self.c.advance(1)
        assert not self.images
        self.end_job(TaskState.COMPLETE)
        self.c.advance(100)

    def job_spec(self, image: str, **more: Any) -> ServiceSpec:
        policy = RestartPolicy(condition="none")
        return a_spec(1, image, name="migrate", mode=self._mode, restart_policy=policy, **more)

    def web_spec(self, image: str, **more: Any) -> ServiceSpec:
        return a_spec(**{"image": image, "labels": self._labels, **self._web, **more})

    def deploy(self, version: int = 2) -> None:
        self.c.update(self.web, self.web_spec(f"web:{version}"))
        self.c.update(self.job, self.job_spec(f"migrate:{version}"))
        self.c.advance(1)

    def end_job(self, state: TaskState) -> None:
        for task in self.c.running(self.job):
            self.c.fail(task, state)
        self.c.settle()

    def scale(self, replicas: int) -> None:
        service = self.c.service(self.web)
        self.c.write(replace(service, spec=replace(service.spec, mode=a_spec(replicas).mode)))
        self.c.advance(10)

    @property
    def images(self) -> dict[str, int]:
        return count_images(self.c, self.web)

    @property
    def state(self) -> str:
        return get_status(self.c, self.web).state


@pytest.mark.parametrize("mode", [JOB, ServiceMode(global_job=Empty()), None])
def test_update_waits_for_new_run(mode: ServiceMode | None) -> None:
    shop = Shop(mode)
    shop.deploy()
    shop.c.advance(60)
    assert (shop.state, shop.images) == ("updating", {"web:1": 2})
    shop.end_job(TaskState.COMPLETE)
    shop.c.advance(20)
    assert (shop.state, shop.images) == ("completed", {"web:2": 2})


@pytest.mark.parametrize("mode", [JOB, ServiceMode(global_job=Empty()), None])
@pytest.mark.parametrize(("action", "state"), [("pause", "paused"), ("rollback", "rollback_completed")])
def test_failed_job_fails_update_at_once(mode: ServiceMode | None, action: str, state: str) -> None:
    shop = Shop(mode, update=UpdateConfig(failure_action=action))
    before = shop.c.running(shop.web)
    shop.deploy()
    shop.end_job(TaskState.FAILED)
    assert shop.state == state
    assert "service migrate, which has to complete first, failed" in get_status(shop.c, shop.web).message
    assert "service migrate, which has to complete first, failed" in explain(shop.c, shop.web)
    assert shop.c.running(shop.web) == before


def test_action_continue_waits_for_repaired_job() -> None:
    shop = Shop(update=UpdateConfig(parallelism=1, failure_action="continue"))
    shop.deploy()
    shop.end_job(TaskState.FAILED)
    shop.c.advance(1000)
    assert (shop.state, shop.images) == ("updating", {"web:1": 2})
    assert "service migrate, which has to complete first, failed" in explain(shop.c, shop.web)
    web = shop.c.service(shop.web)
    outcome = follow(shop.c.store, web, unwrap(web.change).number, shop.c.now)
    assert (outcome.state, outcome.cause, outcome.is_blocked) == ("failed", "dependency", True)
    shop.c.update(shop.job, shop.job_spec("migrate:3"))
    shop.c.advance(1)
    shop.end_job(TaskState.COMPLETE)
    shop.c.advance(20)
    assert (shop.state, shop.images) == ("completed", {"web:2": 2})


def test_endless_job_fails_update_at_deadline() -> None:
    shop = Shop()
    shop.deploy()
    shop.c.advance(600)
    assert shop.state == "paused"
    assert "still waits for service migrate to complete after 10m" in get_status(shop.c, shop.web).message


def test_rolled_back_migration_does_not_release_update() -> None:
    shop = Shop(None)
    shop.c.update(shop.web, shop.web_spec("web:2"))
    shop.c.update(shop.job, shop.job_spec("missing", update=UpdateConfig(failure_action="rollback")))
    shop.c.advance(30)
    shop.end_job(TaskState.COMPLETE)
    shop.c.advance(30)
    assert (shop.state, shop.images) == ("paused", {"web:1": 2})


def crash(shop: Shop) -> None:
    for task in shop.c.running(shop.web):
        shop.c.fail(task)


def lose_node(shop: Shop) -> None:
    shop.c.set_node(shop.c.running(shop.web)[0].node_id, state=NodeState.DOWN)


def drain_node(shop: Shop) -> None:
    shop.c.set_node(shop.c.running(shop.web)[0].node_id, availability="drain")


def scale_from_zero(shop: Shop) -> None:
    shop.scale(0)
    assert not shop.c.tasks(shop.web, live=False)
    shop.c.new_leader()
    shop.scale(2)


def crash_without_history(shop: Shop) -> None:
    cluster = unwrap(shop.c.store.cluster)
    orchestration = OrchestrationConfig(task_history_retention_limit=0)
    shop.c.write(replace(cluster, spec=replace(cluster.spec, orchestration=orchestration)))
    crash(shop)
    shop.c.settle()
    assert not any(task.status.started_at for task in shop.c.tasks(shop.web, live=False))
    shop.c.new_leader()


@pytest.mark.parametrize("fault", [crash, lose_node, drain_node, scale_from_zero, crash_without_history])
@pytest.mark.parametrize("phase", ["running", "pause", "rollback", "continue", "superseded"])
def test_old_revision_heals(phase: str, fault: Callable[[Shop], None]) -> None:
    action = phase if phase in ("rollback", "continue") else "pause"
    shop = Shop(update=UpdateConfig(failure_action=action))
    shop.deploy()
    if phase != "running":
        shop.end_job(TaskState.FAILED)
    if phase == "superseded":
        shop.deploy(3)
    fault(shop)
    shop.c.advance(10)
    assert shop.images == {"web:1": 2}


def test_old_revision_keeps_its_back_off() -> None:
    shop = Shop()
    shop.deploy()
    shop.end_job(TaskState.FAILED)
    shop.c.outcome = lambda _: TaskState.FAILED
    crash(shop)
    shop.c.advance(100)
    assert [task.failures for task in shop.c.tasks(shop.web)] == [5, 5]


def test_new_node_gets_old_revision_of_global_service() -> None:
    shop = Shop()
    spec = shop.web_spec("web:1", name="agent", mode=ServiceMode(global_=Empty()))
    agent = shop.c.create(spec)
    shop.c.advance(1)
    shop.c.update(agent, replace(spec, task_template=a_spec(image="web:2").task_template))
    shop.deploy()
    shop.end_job(TaskState.FAILED)
    shop.c.add_node("n4")
    shop.c.advance(1)
    assert count_images(shop.c, agent) == {"web:1": 4}


def test_placement_change_is_not_held_back() -> None:
    shop = Shop()
    shop.c.update(shop.job, shop.job_spec("bad"))
    shop.c.update(shop.web, shop.web_spec("web:1", placement=Placement(constraints=("node.id == n3",))))
    shop.c.advance(30)
    assert [task.node_id for task in shop.c.running(shop.web)] == ["n3", "n3"]


def test_prepared_task_is_withdrawn_when_job_runs_again() -> None:
    shop = Shop(replicas=1)
    shop.c.update(shop.web, shop.web_spec("web:2"))
    shop.c.frozen |= {"n1", "n2", "n3"}
    shop.c.settle()
    crash(shop)
    shop.c.update(shop.job, shop.job_spec("bad"))
    shop.c.frozen.clear()
    shop.c.advance(10)
    assert (shop.state, shop.images) == ("paused", {"web:1": 1})


@pytest.mark.parametrize("job_follows", [True, False])
def test_stack_service_updated_before_its_job_waits(job_follows: bool) -> None:
    shop = Shop(labels={STACK_LABEL: "shop"})
    shop.c.update(shop.web, shop.web_spec("web:2"))
    shop.c.advance(3)
    if job_follows:
        shop.c.update(shop.job, shop.job_spec("migrate:2"))
    shop.c.advance(30)
    assert shop.images == {"web:1" if job_follows else "web:2": 2}


def test_atomic_deployment_without_job_change_starts_at_once() -> None:
    shop = Shop(labels={STACK_LABEL: "shop"})
    shop.c.update(shop.web, shop.web_spec("web:2"))
    shop.c.write(Stack(id="shop", spec=StackSpec()))
    shop.c.advance(1)
    assert shop.images == {"web:2": 2}


def test_every_run_of_a_dependent_job_waits() -> None:
    shop = Shop()
    report = shop.c.create(shop.web_spec("report:1", name="report", mode=JOB))
    shop.c.advance(1)
    shop.c.fail(shop.c.running(report)[0], TaskState.COMPLETE)
    shop.deploy()
    shop.c.update(report, shop.c.service(report).spec)
    shop.c.advance(10)
    assert not shop.c.running(report)


def test_cycle_is_found_at_the_end_of_a_chain_longer_than_the_stack() -> None:
    def build_step(number: int, after: int) -> Service:
        spec = a_spec(name=f"s{number}", labels={"swarm-agent.depends-on": f"missing,s{after}:completed"})
        return Service(id=f"s{number}", spec=spec)

    c, last = make_cluster(), 1200
    c.write(*(build_step(number, number - 1) for number in range(1, last + 1)))
    assert cycle(c.store, build_step(last + 1, last)) == []
    assert cycle(c.store, build_step(0, last)) == ["s0", *(f"s{number}" for number in range(last, -1, -1))]
