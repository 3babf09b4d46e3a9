"""What a deployment and ``why`` report about tasks that never become healthy."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import verdict
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.spec.specs import NetworkAttachmentConfig, NetworkCreate
from swarm_agent.core.objects.stored.records import Network, TaskStatus
from swarm_agent.diagnostics.findings import explain
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec

ERROR = "task: non-zero exit (1): dockerexec: unhealthy container: the health check fails (exit code 1): no"


@pytest.fixture
def c():
    cluster = ModelCluster.of("n1")
    cluster.write(Network(id="net", spec=NetworkCreate(name="net", driver="overlay")))
    cluster.settle()
    return cluster


def create_unhealthy(c, name, labels=None, code="unhealthy", started_at=0):
    spec = a_spec()
    template = replace(spec.task_template, networks=(NetworkAttachmentConfig(target="net"),))
    service_id = c.create(replace(spec, name=name, labels=labels or {}, task_template=template))
    c.settle()
    (task,) = c.store.tasks.by("service", service_id)
    status = TaskStatus(state=TaskState.FAILED, err=ERROR, err_code=code, started_at=started_at)
    c.write(replace(task, status=replace(status, timestamp=c.now, finished_at=c.now)))
    c.settle()
    return service_id


def explain_service(c, service_id):
    return "\n".join(explain.standing(c.store, c.controllers.usage, c.service(service_id), c.now).notes)


def test_why_suggests_start_period_and_names_the_peers(c):
    first = create_unhealthy(c, "etcd1")
    assert "start_period" in explain_service(c, first)
    assert "deadlock" not in explain_service(c, first)
    create_unhealthy(c, "etcd2")
    assert "possible deadlock with etcd2: " in explain_service(c, first)
    assert "deadlock" not in explain_service(
        c, create_unhealthy(c, "etcd3", {"swarm-agent.names": "compose"})
    )


def test_task_that_was_healthy_gets_no_advice_about_its_start(c):
    assert "slow start" not in explain_service(c, create_unhealthy(c, "web", started_at=c.now))


@pytest.mark.parametrize("code", ["", Cause.START_TIMEOUT])
def test_one_start_timeout_fails_a_deployment(c, code):
    service = c.service(create_unhealthy(c, "web", code=code))
    failure = verdict.judge(c.store, service, get_change(service), c.now).message
    assert ("longer swarm-agent.health.start-timeout" in failure) if code else not failure
