"""The label ``swarm-agent.job.timeout``, on the real controllers."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import dependencies, jobs
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.spec import validate
from swarm_agent.core.objects.spec.specs import (
    Empty,
    OrchestrationConfig,
    Placement,
    ReplicatedJob,
    ServiceMode,
)
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec
from tests.lib.update_helpers import explain

LIMIT = {"swarm-agent.job.timeout": "90s"}
EVERY_MINUTE = {"swarm-agent.schedule": "* * * * *"}
ERROR = "the run exceeded its time limit of 1m30s"
JOB = ServiceMode(replicated_job=ReplicatedJob())
GLOBAL_JOB = ServiceMode(global_job=Empty())


@pytest.fixture
def cluster():
    cluster = ModelCluster()
    cluster.add_node("n1")
    cluster.outcome = lambda task: TaskState.RUNNING  # every task hangs
    cluster.settle()
    return cluster


def list_ends(cluster, service_id):
    return [(task.status.state, task.status.err) for task in cluster.tasks(service_id, live=False)]


def is_finished(cluster, service_id):
    return jobs.finished(cluster.service(service_id), cluster.tasks(service_id, live=False))


@pytest.mark.parametrize("mode", [JOB, GLOBAL_JOB])
@pytest.mark.parametrize("changes_leader", [False, True])
def test_hung_run_fails_at_its_deadline_and_is_not_restarted(cluster, mode, changes_leader):
    job = cluster.create(a_spec(mode=mode, labels=LIMIT))
    cluster.advance(89)
    if changes_leader:
        cluster.new_leader()
    assert len(cluster.running(job)) == 1
    cluster.advance(2)
    assert list_ends(cluster, job) == [(TaskState.FAILED, ERROR)]
    cluster.new_leader()
    cluster.advance(600)
    assert list_ends(cluster, job) == [(TaskState.FAILED, ERROR)]
    assert is_finished(cluster, job)
    assert "will not be restarted: the run has exceeded its time limit" in explain(cluster, job)
    assert dependencies.has_failed_for_good(cluster.store, cluster.service(job))


def test_run_that_completes_in_time_is_left_alone(cluster):
    job = cluster.create(a_spec(mode=JOB, labels=LIMIT))
    cluster.advance(60)
    cluster.fail(cluster.running(job)[0], TaskState.COMPLETE)
    before = cluster.tasks(job, live=False)
    cluster.advance(600)
    assert cluster.tasks(job, live=False) == before


def test_restarts_and_earlier_completions_count_towards_the_limit(cluster):
    mode = ServiceMode(replicated_job=ReplicatedJob(max_concurrent=1, total_completions=5))
    job = cluster.create(a_spec(mode=mode, labels=LIMIT))
    for state in (TaskState.COMPLETE, TaskState.FAILED):
        cluster.advance(30)
        cluster.fail(cluster.running(job)[0], state)
    cluster.advance(31)
    assert {task.slot for task in cluster.tasks(job, live=False) if task.status.err == ERROR} == {1}
    assert {task.slot for task in cluster.tasks(job, live=False)} == {0, 1}
    assert is_finished(cluster, job)


def test_task_without_a_node_fails_with_both_causes(cluster):
    nowhere = Placement(constraints=("node.id==n9",))
    job = cluster.create(a_spec(mode=JOB, labels=LIMIT, placement=nowhere))
    cluster.advance(91)
    cause = "no suitable node (scheduling constraints not satisfied on 1 node)"
    assert list_ends(cluster, job) == [(TaskState.FAILED, f"{ERROR}: {cause}")]


def test_next_scheduled_run_starts_only_after_the_hung_one_has_stopped(cluster):
    job = cluster.create(a_spec(mode=JOB, labels=LIMIT | EVERY_MINUTE))
    cluster.advance(61)
    cluster.frozen.add("n1")
    cluster.advance(300)
    (hung,) = cluster.tasks(job, live=False)
    assert (hung.status.state, hung.desired_state) == (TaskState.RUNNING, TaskState.SHUTDOWN)
    cluster.frozen.clear()
    cluster.advance(60)
    assert (TaskState.FAILED, ERROR) in list_ends(cluster, job)
    assert [task.iteration for task in cluster.running(job)] == [hung.iteration + 1]


def test_run_ends_if_the_node_is_lost_while_it_stops(cluster):
    job = cluster.create(a_spec(mode=JOB, labels=LIMIT))
    cluster.advance(60)
    cluster.frozen.add("n1")
    cluster.advance(60)
    assert not is_finished(cluster, job)
    cluster.set_node("n1", state=NodeState.DOWN)
    cluster.advance(1)
    assert list_ends(cluster, job) == [(TaskState.FAILED, ERROR)]


def test_node_that_joins_later_gets_the_whole_time(cluster):
    job = cluster.create(a_spec(mode=GLOBAL_JOB, labels=LIMIT))
    cluster.advance(600)
    cluster.add_node("n2")
    cluster.advance(89)
    assert [task.node_id for task in cluster.running(job)] == ["n2"]
    cluster.advance(2)
    assert list_ends(cluster, job) == [(TaskState.FAILED, ERROR)] * 2


def test_only_a_job_can_have_a_time_limit():
    validate.asked(a_spec(mode=JOB, labels=LIMIT))
    with pytest.raises(InvalidSpec, match="only jobs can have a time limit"):
        validate.asked(a_spec(labels=LIMIT))


@pytest.mark.parametrize("history", [0, 1, 2])
def test_limit_of_a_global_job_outlasts_its_history(cluster, history):
    stored = cluster.store.cluster
    cluster.write(
        replace(
            stored,
            spec=replace(
                stored.spec, orchestration=OrchestrationConfig(task_history_retention_limit=history)
            ),
        )
    )
    job = cluster.create(a_spec(mode=GLOBAL_JOB, labels=LIMIT))
    for _ in range(3):
        cluster.advance(20)
        cluster.fail(cluster.running(job)[0])
    cluster.new_leader()
    cluster.advance(29)
    assert len(cluster.running(job)) == 1
    cluster.advance(2)
    assert is_finished(cluster, job)
    assert len(cluster.tasks(job, live=False)) == 2
