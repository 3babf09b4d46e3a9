"""A job that a module has reported as failed starts no task until the next play, and loses none that runs."""

import math

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import _change, _workloads
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import polling
from ansible_collections.swarm.cluster.plugins.plugin_utils.stepwise import in_steps

from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.data.backups.control import migrations
from swarm_agent.stacks.api import abandon_writes
from tests.ansible import test_outcomes
from tests.lib.fake_engine import Program
from tests.lib.sim_volumes import SimVolumes
from tests.sim.data.backups import test_sim_restore as restores

swarm = test_outcomes.swarm
slow = pytest.mark.slow

WORKS, FAILS = Program(runs_s=1.0), Program(runs_s=1.0, exit_code=3)
# "alone": a stack has only the job. "once": it is no job, but another service waits for it to complete.
WAYS = [
    "service",
    *(pytest.param(w, marks=slow) for w in ("stack", "alone", "job", "global", "lists", "once")),
]
FINAL = "starts no further task until it is run again"


def install(swarm, program, host="m1"):
    engine = swarm.cluster[host].engine
    engine.registry["migrate:1"] = program
    for name in [name for name in engine.images if "migrate" in name]:
        del engine.images[name]


def play(swarm, way, **options):
    if way == "alone":
        return swarm.deploy({"migrate": "migrate:1"}, {"mode": "replicated-job"}, **options)
    if way in ("stack", "once"):
        mode = {"mode": "replicated-job"} if way == "stack" else {"restart_policy": {"condition": "none"}}
        services = {
            "migrate": {"image": "migrate:1", "deploy": mode},
            "web": {
                "image": "web:1",
                "depends_on": {"migrate": {"condition": "service_completed_successfully"}},
            },
        }
        return swarm.deploy({}, compose=[{"services": services}], **options)
    mode = "global-job" if way == "global" else "replicated-job"
    job = {"name": "migrate", "mode": mode}
    if way == "lists":
        entry = {**job, "image": "migrate:1", "resolve_image": "never", **options}
        return swarm.run("swarm_workloads", owner="inventory", services=[entry], step=0)
    if way == "job":
        swarm.declare("migrate:1", labels={"swarm-agent.schedule": "@manual"}, **job)
        return swarm.run("swarm_job", name="migrate", **options)
    return swarm.declare("migrate:1", **job, **options)


def list_started(swarm):
    tasks = (task for task in swarm.cluster.store.tasks.all() if task.service_name.endswith("migrate"))
    return {task.id: task.status.state for task in tasks if task.status.started_at}


def assert_stays_failed(swarm):
    before = list_started(swarm)
    swarm.sleep(45)
    assert list_started(swarm) == before
    index = swarm.cluster.store.index
    swarm.sleep(5)
    assert swarm.cluster.store.index == index


def assert_next_play_completes(swarm, way, **options):
    result = play(swarm, way, **options)
    assert (result.get("failed"), result["changed"]) == (None, True), result
    assert TaskState.COMPLETE in list_started(swarm).values()


def set_availability(swarm, availability):
    result = swarm.run("swarm_node", node="m1", availability=availability, wait=False)
    assert not result.get("failed"), result


@pytest.fixture(autouse=True)
def lists_use_virtual_time(swarm, monkeypatch):
    monkeypatch.setattr(_workloads, "time", polling.time)


@pytest.mark.parametrize("way", WAYS[:-1])
def test_failing_job_is_not_tried_again_until_the_next_play(swarm, way):
    install(swarm, FAILS)
    message = play(swarm, way)["msg"]
    assert ("non-zero exit (3)" in message, FINAL in message) == (True, True), message
    install(swarm, WORKS)
    assert_stays_failed(swarm)
    assert "non-zero exit (3)" in str(swarm.sim.run(restores.list_findings(swarm.cluster, "JOB_FAILED")))
    assert_next_play_completes(swarm, way)


def test_timeout_ends_the_attempts_of_a_stated_policy(swarm):
    install(swarm, FAILS)
    policy = {"restart_config": {"max_attempts": 9, "delay": "20s"}}
    assert FINAL in play(swarm, "service", wait_timeout=10, **policy)["msg"]
    install(swarm, WORKS)
    assert_stays_failed(swarm)
    assert_next_play_completes(swarm, "service", **policy)


@pytest.mark.parametrize("way", [way for way in WAYS if "global" not in str(way)])  # it would have no task
def test_pending_task_does_not_start_later(swarm, way):
    install(swarm, WORKS)
    set_availability(swarm, "pause")
    assert FINAL in play(swarm, way, wait_timeout=5)["msg"]
    set_availability(swarm, "active")
    assert_stays_failed(swarm)
    assert_next_play_completes(swarm, way)


@pytest.mark.parametrize("way", WAYS)
def test_running_task_is_neither_interrupted_nor_called_done(swarm, way):
    install(swarm, FAILS)
    assert play(swarm, way)["failed"]
    install(swarm, Program(runs_s=40.0))
    message = play(swarm, way, wait_timeout=10)["msg"]
    (running,) = (task for task, state in list_started(swarm).items() if state == TaskState.RUNNING)
    assert f"has not ended: task {running} on m1 was not interrupted" in message
    assert play(swarm, way, wait_timeout=10).get("failed")
    swarm.sleep(40)
    assert list_started(swarm)[running] == TaskState.COMPLETE
    if way != "job":
        assert not play(swarm, way).get("failed")
        assert list(list_started(swarm).values()).count(TaskState.COMPLETE) == 1


@pytest.mark.parametrize("way", ["service", pytest.param("stack", marks=slow)])
def test_update_does_not_interrupt_a_task_that_has_outlasted_the_wait(swarm, way):
    def release(image, **options):
        if way == "stack":
            return swarm.deploy({"migrate": image}, {"mode": "replicated-job"}, **options)
        return swarm.declare(image, name="migrate", mode="replicated-job", **options)

    install(swarm, Program(runs_s=600.0))
    assert "has not ended" in release("migrate:1", wait_timeout=5)["msg"]
    assert release("brief:1", wait_timeout=5)["failed"]
    assert list(list_started(swarm).values()) == [TaskState.RUNNING]
    assert not release("brief:1", force=True).get("failed")
    assert TaskState.RUNNING not in list_started(swarm).values()


def test_task_that_fails_after_the_timeout_is_not_restarted(swarm):
    install(swarm, Program(runs_s=10.0, exit_code=3))
    assert "has not ended" in play(swarm, "service", wait_timeout=5)["msg"]
    swarm.sleep(30)
    assert list(list_started(swarm).values()) == [TaskState.FAILED]


def test_task_of_a_lost_node_is_not_replaced(swarm):
    worker = swarm.cluster.add_host("w1")
    swarm.sim.run(swarm.cluster.join(worker, "Worker"))
    install(swarm, WORKS)
    install(swarm, Program(runs_s=600.0), "w1")
    set_availability(swarm, "pause")
    assert "has not ended" in play(swarm, "service", wait_timeout=5)["msg"]
    set_availability(swarm, "active")
    swarm.sim.run(worker.power_cut())
    swarm.sleep(60)
    assert len(list_started(swarm)) == 1
    assert_next_play_completes(swarm, "service")


def test_only_the_last_step_of_a_wait_abandons_the_job(swarm):
    install(swarm, FAILS)

    def run(seconds, before, *, is_last=False):
        resume = before and before["resume"]
        result = play(swarm, "service", wait_timeout=seconds, resume=resume, will_resume=not is_last)
        assert ("Job migrate" in result["msg"]) == is_last
        return result

    result = in_steps(run, 3, str, swarm.sim.loop.time, conclude=lambda last: run(0, last, is_last=True))
    assert (result["changed"], "Job migrate" in result["msg"]) == (True, True)


def test_error_during_the_wait_abandons_the_job(swarm, monkeypatch):
    def fail(*_arguments):
        raise ApiError("the request has failed", 500)

    install(swarm, FAILS)
    monkeypatch.setattr(_change, "wait", fail)
    assert "the request has failed\nJob migrate " in play(swarm, "service")["msg"]
    swarm.sleep(20)
    assert len(list_started(swarm)) <= 1


def test_message_has_the_remedy_if_the_run_cannot_be_abandoned(swarm, monkeypatch):
    def refuse(*_):
        raise FailedPrecondition("planted")

    install(swarm, FAILS)
    monkeypatch.setattr(abandon_writes, "set_result", refuse)
    message = play(swarm, "service", wait_timeout=3)["msg"]
    assert ("keeps trying" in message, message.endswith("swarmctl stop migrate")) == (True, True)


@slow
def test_next_play_repeats_a_job_that_a_restore_has_undone(swarm, monkeypatch):
    cluster, run = swarm.cluster, swarm.sim.run

    async def add_volumes():
        SimVolumes(cluster).max_loss_s = math.inf

    run(add_volumes())
    run(cluster.join(cluster.add_host("w1"), "Worker"))  # only a new host gets these volumes
    install(swarm, WORKS, "w1")
    set_availability(swarm, "pause")
    swarm.run("swarm_secret", name="password", data="x")
    swarm.run("swarm_network", name="back")
    mounts = [{"type": "volume", "source": "data", "target": "/in/data"}]
    swarm.declare("web:1", name="db", networks=["back"], labels=restores.LABELS, mounts=mounts)
    run(restores.operate(cluster, "backup"))
    swarm.declare("migrate:1", name="unrelated", mode="replicated-job")
    assert_next_play_completes(swarm, "service", networks=["back"])
    predicted = swarm.run("swarm_volume_restore", name="data", replace=True, check=True)["warnings"]
    assert [text for text in predicted if "undoes" in text] == ["data: the restore undoes migration migrate"]
    run(restores.operate(cluster, "restore"))
    (finding,) = run(restores.list_findings(cluster, "MIGRATION_UNDONE"))
    assert "migration migrate completed" in str(finding)
    with monkeypatch.context() as patch:  # as for a deployer of the job, which sees no other volume
        patch.setattr(migrations, "list_undone", lambda *_arguments: [])
        result = play(swarm, "service", networks=["back"], check=True)
        assert result["warnings"] == ["a restore has undone migration migrate, so this task repeats it"]
    for check in (True, False):
        result = play(swarm, "service", networks=["back"], check=check)
        assert (result["changed"], "so this task repeats it" in result["warnings"][0]) == (True, True)
    assert not play(swarm, "service", networks=["back"])["changed"]
    assert not run(restores.list_findings(cluster, "MIGRATION_UNDONE"))
