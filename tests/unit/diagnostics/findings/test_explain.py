"""What ``swarmctl why`` says of tasks that fail: how often, when, where, and in whose words."""

from __future__ import annotations

import msgspec
import pytest

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.objects.spec.specs import (
    Healthcheck,
    ReplicatedJob,
    RestartPolicy,
    ServiceMode,
    UpdateConfig,
)
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.diagnostics.findings.explain import ServiceReport, standing
from tests.lib.model_cluster import ModelCluster
from tests.lib.specs import a_spec

WORDS = "task: non-zero exit (3)"


@pytest.fixture
def cluster() -> ModelCluster:
    c = ModelCluster.of("n1")
    c.settle()
    return c


def fail(c: ModelCluster, task: Task, err: str = WORDS) -> None:
    status = msgspec.structs.replace(
        task.status, state=TaskState.FAILED, err=err, timestamp=c.now, finished_at=c.now
    )
    c.write(msgspec.structs.replace(task, status=status))
    c.settle()


def why(c: ModelCluster, sid: str) -> ServiceReport:
    return standing(c.store, c.controllers.usage, c.service(sid), c.now)


def test_a_task_that_runs_between_two_failures(cluster: ModelCluster) -> None:
    sid = cluster.create(a_spec())
    cluster.advance(5)
    for _ in range(3):
        fail(cluster, cluster.running(sid)[0])
        assert why(cluster, sid).tasks[0].notes[0].startswith("restart back-off: ")
        cluster.advance(40)
    (told,) = why(cluster, sid).tasks
    assert told.task.status.state == TaskState.RUNNING
    assert told.notes == (f'has failed 3 times in a row, last 40s ago on n1, with "{WORDS}"',)
    cluster.advance(60)
    assert why(cluster, sid) == ((), (), "running", None), "it has come to rest"


def test_repeated_exits_with_zero_suggest_no_restart(cluster):
    sid = cluster.create(a_spec())
    for expected in (False, True):
        cluster.advance(20)
        task = cluster.running(sid)[0]
        status = msgspec.structs.replace(task.status, state=TaskState.COMPLETE, finished_at=cluster.now)
        cluster.write(msgspec.structs.replace(task, status=status))
        cluster.settle()
        assert any('restart: "no"' in note for note in why(cluster, sid).tasks[0].notes) == expected


def test_slots_that_are_given_up_have_last_words(cluster: ModelCluster) -> None:
    sid = cluster.create(a_spec(restart_policy=RestartPolicy(condition="none")))
    cluster.advance(5)
    fail(cluster, cluster.running(sid)[0])
    cluster.advance(7)
    given_up, failure, retry = why(cluster, sid).notes
    assert retry.endswith("swarmctl retry web")
    assert given_up.startswith("1 of 1 slots will not be restarted")
    assert failure == f'the last failure was 7s ago on n1, with "{WORDS}"'


@pytest.mark.parametrize(
    ("schedule", "told"),
    [
        ("@manual", "the job runs only on request. To start it, run swarmctl run web"),
        ("0 3 * * *", "next run in "),
    ],
)
def test_when_a_job_runs_next(cluster: ModelCluster, schedule: str, told: str) -> None:
    mode = ServiceMode(replicated_job=ReplicatedJob(total_completions=1))
    spec = msgspec.structs.replace(a_spec(name="web"), mode=mode, labels={f"{PREFIX}schedule": schedule})
    sid = cluster.create(spec)
    cluster.advance(5)
    assert why(cluster, sid).notes[0].startswith(told)


def test_failed_job_names_the_command_that_runs_it_again(cluster: ModelCluster) -> None:
    cluster.outcome = lambda task: TaskState.FAILED
    mode = ServiceMode(replicated_job=ReplicatedJob(total_completions=1))
    spec = a_spec(name="migrate", restart_policy=RestartPolicy(condition="none"))
    sid = cluster.create(msgspec.structs.replace(spec, mode=mode))
    cluster.advance(30)
    notes = why(cluster, sid).notes
    assert any(note.startswith("1 task will not be restarted: it failed") for note in notes)
    assert [note.partition(", run ")[2] for note in notes if "swarmctl" in note] == ["swarmctl run migrate"]


@pytest.mark.parametrize("action", ["pause", "rollback"])
def test_why_an_update_did_not_succeed(cluster: ModelCluster, action: str) -> None:
    cluster.outcome = lambda task: TaskState.FAILED if cluster.image_of(task) == "bad" else TaskState.RUNNING
    update = UpdateConfig(failure_action=action, order="start-first")
    sid = cluster.create(a_spec(update=update))
    cluster.advance(5)
    cluster.update(sid, a_spec(image="bad", update=update))
    cluster.advance(100)
    notes = why(cluster, sid).notes
    assert notes[0].startswith({"pause": "paused: ", "rollback": "the last update was rolled back"}[action])
    assert notes[1].startswith("the last failure was ")


@pytest.mark.parametrize(
    ("check", "ending"), [(None, "check, if its image has one"), (Healthcheck(test=("CMD", "true")), "check")]
)
def test_starting_task_awaits_its_health_check(cluster, check, ending):
    cluster.outcome = lambda task: TaskState.STARTING if task.status.state < TaskState.STARTING else None
    spec = a_spec()
    container = msgspec.structs.replace(spec.task_template.container_spec, healthcheck=check)
    template = msgspec.structs.replace(spec.task_template, container_spec=container)
    sid = cluster.create(msgspec.structs.replace(spec, task_template=template))
    cluster.advance(5)
    (told,) = why(cluster, sid).tasks
    assert told.notes == (f"waiting for the container to start and to pass its first health {ending}",)
