"""What waiting commands and our views show of jobs, dependencies and global services."""

import asyncio

import pytest

from swarm_agent import cli
from swarm_agent.cli.progress import describe_delay, step_of
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import PREFIX
from swarm_agent.core.store import StoreEntry, encode_entry
from tests.unit.core.api.backend_double import play, replace
from tests.unit.core.api.test_swarmctl_calls import SPEC, create, swarmctl, with_nodes

ERROR = "task: non-zero exit (3)"
NO_RESTART = {**SPEC["TaskTemplate"], "RestartPolicy": {"Condition": "none"}}
JOB = {**SPEC, "Name": "migrate", "Mode": {"ReplicatedJob": {}}, "TaskTemplate": NO_RESTART}


def keep_jobs_running(home):
    """The backend's nodes otherwise complete a job's task at once."""
    backend = home.backend

    def settle():
        while True:
            while groups := backend.controllers.run(backend.now()):
                backend.store.apply(
                    backend.store.index + 1, 1, encode_entry(StoreEntry(backend.now(), groups))
                )
            tasks = backend.store.tasks.all()
            due = [t for t in tasks if t.node_id and t.status.state < TaskState.RUNNING <= t.desired_state]
            if not due:
                return
            backend.put(*(replace(t, status=replace(t.status, state=TaskState.RUNNING)) for t in due))

    backend.settle = settle


def end_task(home, service, state=TaskState.FAILED):
    backend = home.backend
    task = next(
        t for t in backend.store.tasks.all() if t.service_name == service and not t.status.state.terminal
    )
    error, now = ERROR if state == TaskState.FAILED else "", backend.now()
    status = replace(task.status, state=state, err=error, started_at=now, finished_at=now)
    backend.put(replace(task, status=status))
    backend.settle()
    return task


async def fetch_progress(home, names):
    return await home.get(f"/swarm-agent/progress?services={names}")


@pytest.mark.parametrize("mode", ["ReplicatedJob", "GlobalJob"])
def test_failed_job_fails_and_its_next_run_has_no_old_error(tmp_path, capsys, mode):
    async def scenario(home):
        keep_jobs_running(home)
        await create(home, {**JOB, "Mode": {mode: {}}})
        end_task(home, "migrate")
        (job,) = await fetch_progress(home, "migrate")
        assert step_of(job) == f"migrate  failed  0/1: {ERROR}"
        (fact,) = (await home.get("/swarm-agent/overview"))["Services"]
        assert (fact["Word"], fact["Cause"]) == ("failed", f"{ERROR} (on host1)")
        assert (await swarmctl(home, capsys, "retry", "migrate")).endswith("swarmctl run migrate\n")

        await swarmctl(home, capsys, "run", "migrate")
        home.backend.settle()
        (job,) = await fetch_progress(home, "migrate")
        assert (job["State"], job["Message"], job["Tasks"]) == ("starting", "", [])
        end_task(home, "migrate", TaskState.COMPLETE)
        (job,) = await fetch_progress(home, "migrate")
        assert (job["State"], step_of(job)) == ("converged", "migrate  completed  1/1")

    play(tmp_path, scenario)


def test_service_that_has_run_once_is_shown_as_completed(tmp_path):
    async def scenario(home):
        await create(home, {**JOB, "Mode": {"Replicated": {"Replicas": 1}}})
        assert step_of((await fetch_progress(home, "migrate"))[0]) == "migrate  converged  1/1"
        end_task(home, "migrate", TaskState.COMPLETE)
        (service,) = await fetch_progress(home, "migrate")
        assert (service["State"], service["Running"], service["Job"]) == ("converged", 0, None)
        assert step_of(service) == "migrate  completed  1/1"

    play(tmp_path, scenario)


def test_failed_run_of_a_scheduled_job_does_not_fail_a_deployment(tmp_path, capsys):
    async def scenario(home):
        keep_jobs_running(home)
        await create(home, {**JOB, "Labels": {f"{PREFIX}schedule": "0 3 * * *"}})
        await swarmctl(home, capsys, "run", "migrate")
        home.backend.settle()
        end_task(home, "migrate")
        (job,) = await fetch_progress(home, "migrate")
        assert job["State"] == "converged"
        assert step_of(job) == f"migrate  scheduled  0/1: the last run failed: {ERROR}"

    play(tmp_path, scenario)


def test_dependency_is_named_instead_of_the_service_that_waits_for_it(tmp_path):
    async def scenario(home):
        keep_jobs_running(home)
        await create(home, JOB)
        await create(home, {**SPEC, "Name": "app", "Labels": {f"{PREFIX}depends-on": "migrate:completed"}})
        services = await fetch_progress(home, "app,migrate")
        assert describe_delay(services) == "see swarmctl why migrate (also waiting for app)"

    play(tmp_path, scenario)


def test_service_with_an_error_is_named_before_a_slow_one():
    slow = {"Name": "a", "State": "starting", "WaitsFor": "", "Tasks": [{"Why": ""}]}
    broken = {"Name": "b", "State": "starting", "WaitsFor": "", "Tasks": [{"Why": "No such image"}]}
    assert describe_delay([slow, broken]).startswith("see swarmctl why b ")


@pytest.mark.parametrize("policy", [{"Delay": 3600 * 10**9}, {"Condition": "none"}])
def test_global_service_counts_the_node_where_it_fails(tmp_path, policy):
    async def scenario(home):
        with_nodes(home, "host2", "host3")
        template = {**SPEC["TaskTemplate"], "RestartPolicy": policy}
        await create(home, {**SPEC, "Mode": {"Global": {}}, "TaskTemplate": template})
        end_task(home, "web")
        (service,) = await fetch_progress(home, "web")
        assert step_of(service) == f"web  starting  2/3: {ERROR}"
        (fact,) = (await home.get("/swarm-agent/overview"))["Services"]
        assert (fact["Word"], fact["Running"], fact["Wanted"]) == ("degraded", 2, 3)
        (docker,) = await home.get("/services?status=1")
        assert docker["ServiceStatus"] == {"RunningTasks": 2, "DesiredTasks": 2, "CompletedTasks": 0}

    play(tmp_path, scenario)


@pytest.mark.parametrize("words", [("run", "web"), ("rollback", "web", "--to", "9"), ("logs", "none")])
def test_errors_have_no_rpc_prefix(tmp_path, capsys, words):
    async def scenario(home):
        await create(home)
        with pytest.raises(SystemExit):
            await asyncio.to_thread(cli.main, ["--socket", home.path, *words])
        error = capsys.readouterr().err
        assert words[1] in error
        assert "rpc error" not in error

    play(tmp_path, scenario)


@pytest.mark.parametrize(
    ("policy", "state", "summary", "status"),
    [
        ({"Delay": 3600 * 10**9}, TaskState.COMPLETE, "idle", "idle 0/1"),
        ({"Condition": "none"}, TaskState.COMPLETE, "idle", "completed 1/1"),
        ({"Condition": "none"}, TaskState.FAILED, "down", "down 0/1"),
        ({"Delay": 3600 * 10**9}, TaskState.FAILED, "crash loop", "crash loop 0/1"),
        ({"Delay": 10**9}, TaskState.COMPLETE, "crash loop", "crash loop 0/1"),
    ],
)
def test_all_views_agree_on_a_service_that_exits(tmp_path, policy, state, summary, status):
    async def scenario(home):
        template = {**SPEC["TaskTemplate"], "RestartPolicy": policy}
        own = {"Mode": {"Replicated": {"Replicas": 1}}, "Labels": {"com.docker.stack.namespace": "shop"}}
        await create(home, {**SPEC, **own, "TaskTemplate": template})
        (task,) = home.backend.store.tasks.all()
        home.backend.put(replace(task, failures=5))
        end_task(home, "web", state)
        (fact,) = (await home.get("/swarm-agent/overview"))["Services"]
        assert (fact["Summary"], bool(fact["Cause"])) == (summary, summary != "idle")
        assert "{State} {Done}/{Total}".format(**fact["Status"]) == status
        assert (fact["Wanted"] - fact["Resting"] == fact["Running"]) == (summary == "idle")
        assert (await home.get("/swarm-agent/stacks/shop"))["Services"][0]["Status"] == fact["Status"]

    play(tmp_path, scenario)
