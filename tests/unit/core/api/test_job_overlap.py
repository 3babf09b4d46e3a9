"""A run on request, while another run of the job is active."""

import asyncio

import pytest

from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import PREFIX
from tests.ansible.in_process import Modules
from tests.unit.cli.test_job_progress import JOB, end_task, keep_jobs_running
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import create, swarmctl
from tests.unit.diagnostics.dashboard.test_dashboard_actions import DO, PAGES, planned, send

RUN = "/swarm-agent/services/migrate/run"
MANUAL = {f"{PREFIX}schedule": "@manual"}
FORBID = {f"{PREFIX}schedule": "0 3 * * *", f"{PREFIX}schedule.overlap": "forbid"}


async def start_job(home, labels, **more):
    keep_jobs_running(home)
    await create(home, {**JOB, "Labels": labels, **more})
    if f"{PREFIX}schedule" in labels:
        assert await home.ask("POST", RUN) == (200, {"Iteration": 1, "Warnings": []})
        home.backend.settle()
    return get_running(home)


def get_running(home):
    home.backend.settle()
    (task,) = (t for t in home.backend.store.tasks.all() if at_work(t))
    return task.id


@pytest.mark.parametrize("mode", ["ReplicatedJob", "GlobalJob"])
@pytest.mark.parametrize("labels", [MANUAL, FORBID])
def test_active_run_is_replaced_only_by_force(tmp_path, capsys, labels, mode):
    async def scenario(home):
        first = await start_job(home, labels, Mode={mode: {}})
        with pytest.raises(SystemExit, match="2"):
            await swarmctl(home, capsys, "run", "migrate")
        assert f"task {first[:12]} is running on host1) is still active" in capsys.readouterr().err
        assert get_running(home) == first
        assert await swarmctl(home, capsys, "run", "--force", "migrate") == "migrate runs again\n"
        assert get_running(home) != first

    play(tmp_path, scenario)


@pytest.mark.parametrize("state", [TaskState.COMPLETE, TaskState.FAILED])
def test_run_that_has_ended_is_no_obstacle(tmp_path, state):
    async def scenario(home):
        await start_job(home, FORBID)
        end_task(home, "migrate", state)
        assert await home.ask("POST", RUN) == (200, {"Iteration": 2, "Warnings": []})
        assert (await home.refusal("POST", RUN))[0] == 400, "even before the new run has a task"

    play(tmp_path, scenario)


@pytest.mark.parametrize(
    "labels", [{f"{PREFIX}interruptible": "true"}, {**FORBID, f"{PREFIX}schedule.overlap": "replace"}]
)
def test_replaced_run_is_named_in_a_warning(tmp_path, labels):
    async def scenario(home):
        first = await start_job(home, labels)
        _, started = await home.ask("POST", RUN)
        (warning,) = started["Warnings"]
        assert warning.startswith("this stops the active run of job migrate (started at ")
        assert first[:12] in warning
        home.backend.settle()
        assert first not in (task.id for task in home.backend.store.tasks.all() if at_work(task))

    play(tmp_path, scenario)


def test_dashboard_does_not_restart_an_active_run(tmp_path):
    async def scenario(home):
        first = await start_job(home, FORBID)
        (service,) = home.backend.store.services.all()
        form = {"do": "restart", "service": service.id, "version": str(service.version)}
        for request in (("GET", f"{PAGES}/plan?do=restart&service=migrate"), ("POST", DO)):
            status, text, _ = await asyncio.to_thread(send, home, *request, **form)
            assert (status, "swarmctl run --force migrate" in text) == (400, True)
        assert get_running(home) == first
        end_task(home, "migrate", TaskState.COMPLETE)
        assert (await planned(home, do="restart", service="migrate"))[0].startswith("Restart migrate")

    play(tmp_path, scenario)


def test_module_replaces_an_active_run_only_by_force(tmp_path, capsys):
    async def scenario(home):
        modules, first = Modules(home, capsys), await start_job(home, FORBID)
        refused = await modules.run("swarm_job", name="migrate", wait=False)
        assert (refused.get("failed"), "is still active" in refused["msg"]) == (True, True)
        assert get_running(home) == first
        assert (await modules.run("swarm_job", name="migrate", wait=False, force=True))["changed"]
        assert get_running(home) != first

    play(tmp_path, scenario)
