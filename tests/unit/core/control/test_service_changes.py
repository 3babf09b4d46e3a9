"""The record of a service's change: who opens it, and that it is decided once."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator import jobs
from swarm_agent.core.control.service_changes import get_change
from swarm_agent.core.objects import features
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import Placement, ReplicatedJob, ServiceMode, UpdateConfig
from tests.lib.specs import a_spec
from tests.lib.update_helpers import count_images, get_status, make_cluster

ROLLS_BACK = UpdateConfig(parallelism=1, failure_action="rollback")
START_FIRST = UpdateConfig(parallelism=1, order="start-first")


@pytest.fixture(params=[features.PREVIOUS, features.CURRENT])
def cluster(request):
    return make_cluster(nodes=1, level=request.param)


def deploy(cluster, spec):
    service_id = cluster.create(spec)
    cluster.advance(10)
    return service_id


def summarize(change):
    return change.number, change.kind, change.state, change.cause or change.evidence


def read(cluster, service_id):
    return summarize(cluster.service(service_id).change)


def drop_record(cluster, service_id):
    """Write the service as the previous release does, and elect a leader of this one."""
    cluster.write(replace(cluster.service(service_id), change=None))
    cluster.new_leader()


def test_each_change_has_a_record_that_is_decided_once(cluster):
    web = cluster.create(a_spec())
    cluster.advance(4.9)
    assert read(cluster, web) == (1, "create", "pending", "")
    cluster.advance(0.2)
    decided = cluster.service(web).change
    assert summarize(decided) == (1, "create", "succeeded", "steady")
    cluster.outcome = lambda _: TaskState.FAILED
    cluster.fail(cluster.running(web)[0])
    cluster.advance(60)
    assert cluster.service(web).change == decided


def test_scaling_continues_an_update_and_another_revision_supersedes_it(cluster):
    web = deploy(cluster, a_spec())
    seen = []
    for spec in (a_spec(1, "web:2"), a_spec(2, "web:2"), a_spec(2, "web:3")):
        cluster.update(web, spec)
        cluster.advance(1)
        change = cluster.service(web).change
        seen.append((change.number, change.kind, change.first))
    assert seen == [(2, "update", 2), (3, "adjust", 2), (4, "update", 4)]


def test_rollback_follows_the_failed_record(cluster):
    web = deploy(cluster, a_spec())
    cluster.update(web, a_spec(1, "bad", update=ROLLS_BACK))
    cluster.advance(20)
    undo = cluster.service(web).change
    assert summarize(undo.previous) == (2, "update", "failed", "task_ended")
    assert summarize(undo) == (3, "undo", "succeeded", "steady")
    assert cluster.image_of(cluster.store.tasks.get(undo.previous.task_id)) == "bad"


def test_update_whose_tasks_keep_exiting_with_0_has_its_failure_action(cluster):
    web = deploy(cluster, a_spec())
    cluster.outcome = lambda task: (
        TaskState.COMPLETE if cluster.image_of(task) == "quits" else TaskState.RUNNING
    )
    cluster.update(web, a_spec(1, "quits", update=ROLLS_BACK))
    cluster.advance(60)
    assert (get_status(cluster, web).state, count_images(cluster, web)) == (
        "rollback_completed",
        {"web:1": 1},
    )


def test_update_ends_only_when_a_slot_has_recovered_from_its_crash(cluster):
    web = deploy(cluster, a_spec(2))
    cluster.update(web, a_spec(2, "web:2", update=replace(ROLLS_BACK, delay=6 * SECOND)))
    for seconds in (7, 12):  # each after the monitor period; the second once the other slot's is over, too
        cluster.advance(seconds)
        assert get_status(cluster, web).state == "updating"
        cluster.fail(cluster.running(web)[0])
    cluster.advance(30)
    assert count_images(cluster, web) == {"web:1": 2}


def test_run_succeeds_when_it_has_completed(cluster):
    job = deploy(cluster, a_spec(mode=ServiceMode(replicated_job=ReplicatedJob())))
    cluster.fail(cluster.running(job)[0], TaskState.COMPLETE)
    cluster.write(jobs.again(cluster.service(job), cluster.now))
    assert summarize(get_change(cluster.service(job))) == (2, "run", "pending", "")
    cluster.advance(60)
    assert read(cluster, job) == (2, "run", "pending", "")
    cluster.fail(cluster.running(job)[0], TaskState.COMPLETE)
    cluster.settle()
    assert read(cluster, job) == (2, "run", "succeeded", "completed")


def test_stop_during_a_retry_is_decided(cluster):
    web = deploy(cluster, a_spec())
    cluster.update(web, a_spec(1, "bad"))
    cluster.advance(1)
    status = replace(get_status(cluster, web), is_retried=True)
    cluster.write(replace(cluster.service(web), update_status=status, stopped_at=cluster.now))
    cluster.advance(2)
    assert read(cluster, web) == (3, "stop", "succeeded", "")


def test_deadline_begins_at_the_change(cluster):
    nowhere = Placement(constraints=("node.labels.disk == ssd",))
    web = deploy(cluster, a_spec(placement=nowhere))
    cluster.advance(700)
    assert read(cluster, web) == (1, "create", "failed", "no_node")
    cluster.update(web, a_spec(placement=nowhere, labels={"a": "b"}))
    cluster.advance(599)
    assert read(cluster, web) == (2, "adjust", "pending", "")
    cluster.advance(2)
    assert read(cluster, web) == (2, "adjust", "failed", "no_node")


@pytest.mark.parametrize("is_broken", [False, True])
def test_service_without_a_record_is_judged_and_left_alone(cluster, is_broken):
    web = deploy(cluster, a_spec())
    cluster.update(web, a_spec(1, "web:2", update=ROLLS_BACK))
    cluster.advance(10)
    if is_broken:
        cluster.set_node("n1", state=NodeState.DOWN)
    cluster.advance(1)
    before, tasks = cluster.service(web), {task.id for task in cluster.tasks(web)}
    drop_record(cluster, web)
    cluster.advance(700)
    after = cluster.service(web)
    assert (after.change.kind, after.change.has_failed) == ("found", is_broken)
    assert after.change.number > before.change.number
    assert (after.spec, after.update_status) == (before.spec, before.update_status)
    assert {task.id for task in cluster.tasks(web)} == tasks


def test_update_without_a_record_keeps_its_failure_action(cluster):
    web = deploy(cluster, a_spec())
    cluster.update(web, a_spec(1, "web:2", update=ROLLS_BACK))
    cluster.advance(1)
    drop_record(cluster, web)
    cluster.fail(cluster.running(web)[0])
    cluster.advance(20)
    assert count_images(cluster, web) == {"web:1": 1}


@pytest.mark.parametrize(("replicas", "parallelism"), [(1, 1), (3, 1), (3, 0)])
def test_start_first_keeps_the_last_old_task_through_a_crash_loop(cluster, replicas, parallelism):
    web = deploy(cluster, a_spec(replicas))
    cluster.update(web, a_spec(replicas, "web:2", update=replace(START_FIRST, parallelism=parallelism)))
    for _ in range(20):
        cluster.advance(1)
        for task in cluster.running(web):
            if cluster.image_of(task) == "web:2":
                cluster.fail(task)
        assert count_images(cluster, web) == {"web:1": 1}
    assert get_status(cluster, web).state == "paused"


@pytest.mark.parametrize("second_at_s", [1, 6, 9, 12])
@pytest.mark.parametrize("parallelism", [1, 0])
def test_second_broken_release_keeps_the_last_working_task(cluster, parallelism, second_at_s):
    web, order = deploy(cluster, a_spec(2)), replace(START_FIRST, parallelism=parallelism)
    cluster.update(web, a_spec(2, "web:2", update=START_FIRST))
    for second in range(25):
        if second == second_at_s:
            cluster.update(web, a_spec(2, "web:3", update=order))
        cluster.advance(1)
        for task in cluster.running(web):
            if cluster.image_of(task) != "web:1" and cluster.now - task.status.started_at >= 3 * SECOND:
                cluster.fail(task)
        assert count_images(cluster, web).get("web:1") == 1


def test_slot_that_waits_for_its_turn_keeps_its_working_task(cluster):
    web = deploy(cluster, a_spec(2))
    cluster.update(web, a_spec(2, "web:2", update=START_FIRST))
    cluster.advance(1)
    cluster.update(web, a_spec(2, "web:3", update=replace(START_FIRST, delay=60 * SECOND)))
    cluster.advance(1)
    assert count_images(cluster, web) == {"web:1": 1, "web:3": 1}


def test_start_first_delays_no_other_slot(cluster):
    web = deploy(cluster, a_spec(10))
    cluster.update(web, a_spec(10, "web:2", update=START_FIRST))
    cluster.settle()
    assert count_images(cluster, web) == {"web:1": 1, "web:2": 10}
    cluster.advance(5)
    assert (get_status(cluster, web).state, count_images(cluster, web)) == ("completed", {"web:2": 10})
