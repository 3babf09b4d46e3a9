"""Findings about services, updates and jobs, on the real controllers."""

import pytest
from msgspec.structs import replace

from swarm_agent.core.control.orchestrator.retry import retry_slot
from swarm_agent.core.control.transaction import Transaction
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.causes.redaction import redact
from swarm_agent.core.objects.causes.sentences import PULL_STALLED
from swarm_agent.core.objects.enums import NodeState, TaskState
from swarm_agent.core.objects.samples import NodeSample, UsageSample
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import (
    Placement,
    ReplicatedJob,
    Reservations,
    Resources,
    RestartPolicy,
    ServiceMode,
    UpdateConfig,
)
from swarm_agent.core.objects.stored.conditions import SHUTTING_DOWN, NodeCondition
from swarm_agent.core.objects.stored.records import Reason
from swarm_agent.diagnostics.findings import doctor, ranking
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec

ERROR = "task: non-zero exit (3)"
NOWHERE = Placement(constraints=("node.labels.disk==ssd",))
JOB = ServiceMode(replicated_job=ReplicatedJob())
EVERY_MINUTE = {"swarm-agent.schedule": "* * * * *"}


@pytest.fixture
def c():
    cluster = ModelCluster.of("n1", "n2")
    cluster.settle()
    return cluster


def find(c):
    found = ranking.rank(filter(None, doctor.findings(c.store, c.controllers.usage, None, c.now)))
    return {one.code: one for one in found}


def set_status(c, task, state, **more):
    ended = c.now if state.terminal else 0
    c.write(
        replace(task, status=replace(task.status, state=state, timestamp=c.now, finished_at=ended, **more))
    )
    c.settle()


def crash(c, service_id, err=ERROR):
    set_status(c, c.running(service_id)[0], TaskState.FAILED, err=err)


def test_obstacle_on_the_wanted_node_is_named_first(c):
    c.add_node("n3")
    c.add_node("n4", memory=1)
    drained = c.store.nodes.get("n3")
    c.write(replace(drained, spec=replace(drained.spec, availability="drain")))
    spec = a_spec(placement=Placement(constraints=("node.hostname==n4",)))
    resources = Resources(reservations=Reservations(memory_bytes=2**30))
    c.create(replace(spec, task_template=replace(spec.task_template, resources=resources)))
    c.advance(31)
    what = find(c)["SERVICE_SHORT"].what
    assert what.index("insufficient resources") < what.index("not available") < what.index("constraints")


def test_unchanged_deployment_does_not_hide_a_short_service(c):
    spec = a_spec(placement=NOWHERE)
    service_id = c.create(spec)
    c.advance(29)
    assert find(c) == {}
    assert doctor.depends_on_time(c.store, c.service(service_id))
    c.advance(2)
    c.update(service_id, spec)
    c.settle()
    short = find(c)["SERVICE_SHORT"]
    assert short.what.startswith("service web has 0 of 1 tasks running, because there is no suitable node: ")
    assert "constraints" in short.what
    assert short.severity == "critical"


def test_crash_loop_is_reported_while_its_task_runs(c):
    service_id = c.create(a_spec())
    c.advance(20)
    crash(c, service_id)
    c.advance(25)
    assert find(c) == {}
    crash(c, service_id)
    for _ in range(8):
        c.advance(5)
        if c.running(service_id):
            short = find(c)["SERVICE_SHORT"]
            assert short.what.startswith(
                "service web has 1 of 1 tasks running, 1 of them in a crash loop, because a task failed 2"
            )
            assert short.severity == "critical"
    assert c.running(service_id)
    c.advance(30)
    assert find(c) == {}
    assert not doctor.depends_on_time(c.store, c.service(service_id))


def test_retry_of_a_waiting_task_ends_the_crash_loop(c):
    service_id = c.create(a_spec())
    for _ in range(2):
        c.advance(40)
        crash(c, service_id)
    assert find(c)["SERVICE_SHORT"].what.startswith(
        "service web has 0 of 1 tasks running, because a task failed 2 "
    )
    p = Transaction(c.store, c.controllers.memory, c.now, c.id)
    p.view.group("retry")
    assert retry_slot(p, c.service(service_id), 1)
    c.commit(p.finish())
    c.settle()
    assert c.running(service_id)
    assert find(c) == {}


def test_paused_update_without_a_running_task_claims_none(c):
    service_id = c.create(a_spec())
    c.advance(10)
    c.outcome = lambda _task: TaskState.FAILED
    c.update(service_id, a_spec(image="broken"))
    c.advance(10)
    assert not c.running(service_id)
    assert find(c)["UPDATE_PAUSED"].means.endswith("Old tasks that it has already stopped stay stopped")


def test_down_node_warns_that_a_task_may_wait_for_its_volume(c):
    c.set_node("n1", state=NodeState.DOWN)
    c.settle()
    assert "a task with data there waits for it" in find(c)["NODE_DOWN"].means


@pytest.mark.parametrize(
    ("state", "codes"), [(TaskState.COMPLETE, []), (TaskState.FAILED, ["SERVICE_SHORT"])]
)
def test_restart_delay_is_a_fault_only_after_a_failure(c, state, codes):
    service_id = c.create(a_spec(restart_policy=RestartPolicy(delay=3600 * SECOND)))
    for _ in range(3):
        c.advance(5)
        set_status(c, c.running(service_id)[0], state)
        c.advance(3000)
        assert list(find(c)) == codes
        c.advance(600)


@pytest.mark.parametrize("condition", ["on-failure", "any"])
def test_exhausted_attempts_are_reported(c, condition):
    service_id = c.create(a_spec(restart_policy=RestartPolicy(condition=condition, max_attempts=1)))
    for _ in range(2):
        c.advance(10)
        crash(c, service_id)
    c.advance(60)
    (failed,) = find(c).values()
    assert (failed.code, failed.severity) == ("SERVICE_FAILED", "critical")
    assert failed.what.count(f'with "{ERROR}"') == 1


def test_service_that_has_done_its_work_is_no_finding(c):
    service_id = c.create(a_spec(restart_policy=RestartPolicy(condition="on-failure")))
    c.advance(10)
    set_status(c, c.running(service_id)[0], TaskState.COMPLETE)
    c.advance(600)
    assert find(c) == {}


@pytest.mark.parametrize(
    ("state", "status", "seconds", "cause"),
    [
        (TaskState.PREPARING, {"message": "preparing; pulling web:1"}, 300, "preparing: pulling web:1"),
        (
            TaskState.PREPARING,
            {"message": f"preparing; pulling web:1: {PULL_STALLED}", "message_code": Cause.PULL_STALLED},
            30,
            PULL_STALLED,
        ),
        (
            TaskState.STARTING,
            {"err": "the health check fails: log line", "err_code": Cause.CHECK_FAILED},
            300,
            "the health check fails",
        ),
    ],
)
def test_slow_start_is_given_time(c, state, status, seconds, cause):
    c.frozen |= {"n1", "n2"}
    service_id = c.create(a_spec())
    c.settle()
    set_status(c, c.tasks(service_id)[0], state, **status)
    c.advance(seconds - 1)
    assert find(c) == {}
    c.advance(2)
    assert find(c)["SERVICE_SHORT"].what.endswith(cause)


def test_task_held_by_a_volume_operation_is_no_finding(c):
    service_id = c.create(a_spec(placement=NOWHERE))
    c.advance(3600)
    held = Reason(
        code="volume",
        nodes=1,
        text='volume "data" is held for an operation (backup)',
        cause_code=Cause.VOLUME_HELD,
    )
    c.write(replace(c.tasks(service_id)[0], reasons=(held,)))
    assert find(c) == {}


def test_update_whose_task_does_not_start_is_stuck(c):
    service_id = c.create(a_spec(2))
    c.advance(10)
    c.frozen |= {"n1", "n2"}
    c.update(service_id, a_spec(2, "web:2", update=UpdateConfig(order="start-first", parallelism=1)))
    c.settle()
    (new,) = (task for task in c.tasks(service_id) if c.image_of(task) == "web:2")
    set_status(
        c,
        new,
        TaskState.PREPARING,
        message=f"preparing; pulling web:2: {PULL_STALLED}",
        message_code=Cause.PULL_STALLED,
    )
    c.advance(40)
    (stuck,) = find(c).values()
    assert stuck.code == "UPDATE_STUCK"
    assert stuck.what.endswith(PULL_STALLED)


@pytest.mark.parametrize("automatic", [True, False])
def test_only_an_automatic_rollback_is_reported(c, automatic):
    service_id = c.create(a_spec())
    c.advance(10)
    c.update(service_id, a_spec(1, "web:2", update=UpdateConfig(failure_action="rollback")))
    c.advance(1)
    if automatic:
        crash(c, service_id)
    else:
        c.roll_back(service_id)
    c.advance(60)
    assert [one.what.count(f'with "{ERROR}"') == 1 for one in find(c).values()] == [True] * automatic
    c.advance(3600)
    assert find(c) == {}


def test_failed_job_is_reported_until_a_run_succeeds(c):
    service_id = c.create(
        a_spec(mode=JOB, labels=EVERY_MINUTE, restart_policy=RestartPolicy(condition="none"))
    )
    c.advance(60)
    assert find(c) == {}
    crash(c, service_id)
    assert find(c)["JOB_FAILED"].what.count(f'with "{ERROR}"') == 1
    c.advance(60)
    assert list(find(c)) == ["JOB_FAILED"]
    set_status(c, c.running(service_id)[0], TaskState.COMPLETE)
    assert find(c) == {}


@pytest.mark.parametrize(("condition", "crashes"), [("none", 1), ("on-failure", 3)])
def test_failed_service_that_another_awaits_is_one_failed_job(c, condition, crashes):
    policy = RestartPolicy(condition=condition)
    service_id = c.create(a_spec(name="migrate", restart_policy=policy))
    c.create(a_spec(labels={"swarm-agent.depends-on": "migrate:completed"}))
    c.advance(10)
    set_status(c, c.running(service_id)[0], TaskState.COMPLETE)
    c.advance(10)
    c.update(service_id, a_spec(1, "web:2", name="migrate", restart_policy=policy))
    c.advance(1)
    for _ in range(crashes):
        crash(c, service_id)
        c.advance(25)
    assert c.service(service_id).update_status.state == "paused"
    (failed,) = find(c).values()
    assert (failed.code, failed.severity) == ("JOB_FAILED", "warning")
    assert ERROR in failed.what
    assert failed.do.endswith("swarmctl retry migrate")
    if condition == "on-failure":
        set_status(c, c.running(service_id)[0], TaskState.COMPLETE)
        assert find(c) == {}


def test_job_that_outlasts_its_schedule_is_overdue(c):
    service_id = c.create(a_spec(mode=JOB, labels=EVERY_MINUTE))
    c.advance(160)
    assert "its previous run has not ended" in find(c)["JOB_OVERDUE"].what
    assert "swarm-agent.job.timeout" in find(c)["JOB_OVERDUE"].do
    set_status(c, c.running(service_id)[0], TaskState.COMPLETE)
    assert find(c) == {}


def test_job_that_exceeds_its_time_limit_has_failed():
    c = ModelCluster()
    c.add_node("n1")
    c.create(a_spec(mode=JOB, labels=EVERY_MINUTE | {"swarm-agent.job.timeout": "50s"}))
    c.advance(160)
    (failed,) = find(c).values()
    assert failed.code == "JOB_FAILED"
    assert "the run exceeded its time limit of 50s" in failed.what


def test_job_without_a_node_is_overdue(c):
    c.create(a_spec(mode=JOB, placement=NOWHERE))
    c.advance(40)
    assert "no suitable node" in find(c)["JOB_OVERDUE"].what


def test_clean_shutdown_is_named_and_explains_the_short_service(c):
    c.create(a_spec(2, placement=Placement(max_replicas=1)))
    c.create(a_spec(name="other", placement=NOWHERE))
    c.advance(10)
    node, stopping = c.node("n2"), NodeCondition(type=SHUTTING_DOWN, message="the host shuts down")
    status = replace(
        node.status, state=NodeState.DOWN, message="heartbeat failure", message_code=Cause.HEARTBEAT_FAILURE
    )
    c.write(replace(node, status=status, description=replace(node.description, conditions=(stopping,))))
    c.advance(40)
    down, other, web = ranking.rank(filter(None, doctor.findings(c.store, None, None, c.now)))
    assert down.what == "the node is down: its host was shut down"
    assert (other.service, other.caused_by) == ("other", "")
    assert (web.service, web.caused_by) == ("web", down.key)


@pytest.mark.parametrize(
    ("free", "total", "raised", "expected"),
    [
        (9, 100, (), 1),
        (11, 100, (), 0),
        (11, 100, ("n1",), 1),
        (13, 100, ("n1",), 0),
        (90, 4000, (), 0),
        (0, 0, (), 0),
    ],
)
def test_filling_disk(c, free, total, raised, expected):
    samples = {"n1": NodeSample(UsageSample(), disk_free=free << 30, disk_total=total << 30)}
    assert len(list(doctor.find_filling_disks(c.store, samples, raised))) == expected


@pytest.mark.parametrize(
    "text",
    [
        "dockerexec: unhealthy container: the health check fails (exit code 1): hunter2",
        "task: pre-start step: non-zero exit (2): hunter2 | next line",
        "task: pre-start step: not done within 0.5 s: hunter2",
        "the dump command failed with exit code 1: hunter2",
        "mount //nas/share:/data, data: username=me,password=hunter2,vers=3: permission denied",
        "cannot open repository rest:https://me:hunter2@nas/repository",
        "invalid environment variable: =hunter2",
    ],
)
def test_output_and_credentials_are_removed(text):
    assert "hunter2" not in redact(text)
    assert redact(text)[:25] == text[:25]
