"""swarm_stack, swarm_service and swarm_job report the outcome of their own change in a simulated swarm."""

import asyncio
import functools
import json
from types import SimpleNamespace

import pytest
from ansible_collections.swarm.cluster.plugins.module_utils import (
    _change,
)
from ansible_collections.swarm.cluster.plugins.module_utils._client import Client
from ansible_collections.swarm.cluster.plugins.module_utils._shared.client import changes, polling

from swarm_agent.core.objects.features import is_upgraded
from tests.lib.ansible_modules import run_module
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import simulation
from tests.lib.sim_host import ApiError
from tests.sim.stacks.test_sim_outcomes import RELEASES, ROUTE

pytestmark = pytest.mark.slow

JOB = {"name": "job", "mode": "replicated-job", "restart_config": {"condition": "none"}}
LOG = {"TaskID": "t1", "Slot": 1, "Node": "one", "Lines": ["no such table"], "Error": ""}


class Swarm:
    """Runs modules in virtual time. ``meanwhile``: another client's request, during a module's next pause."""

    def __init__(self, sim, run):
        self.sim, self.cluster, self.run = sim, sim.cluster, run
        self.meanwhile = None

    def exchange(self, method, url, data, headers):
        path, _, query = url.partition("?")
        syntax = (headers or {}).get("Swarm-Client", "")
        try:
            status, body = 200, self.sim.run(self.cluster.api(method, path, data, query, syntax))
        except ApiError as error:
            status, body = error.status, error.body
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        return SimpleNamespace(status=status, getheader=lambda _name: None), data

    def sleep(self, seconds):
        action, self.meanwhile = self.meanwhile, None
        if action:
            self.sim.run(action())
        self.sim.run(asyncio.sleep(seconds))

    def deploy(self, images, deploy=None, **options):
        services = {name: {"image": image, "deploy": deploy or {}} for name, image in images.items()}
        options = {"compose": [{"services": services}], "resolve_image": "never", **options}
        return self.run("swarm_stack", name="shop", **options)

    def declare(self, image, **options):
        return self.run(
            "swarm_service", **{"name": "web", "image": image, "resolve_image": "never", **options}
        )


async def call_without_thread(function, *arguments):
    return function(*arguments)


@pytest.fixture
def swarm(monkeypatch, capsys, tmp_path):
    monkeypatch.setattr(asyncio, "to_thread", call_without_thread)  # virtual time has no threads
    with simulation(1) as sim:
        found = Swarm(sim, functools.partial(run_module, capsys, str(tmp_path / "unused")))
        sim.run(sim.cluster.start(1, 0))
        engine = sim.cluster["m1"].engine
        engine.registry = {**engine.registry, **RELEASES, "fails:1": Program(runs_s=1.0, exit_code=3)}
        sim.run(
            sim.cluster.until(
                "level", lambda: "" if is_upgraded(sim.cluster.store.feature_level) else "lower"
            )
        )
        clock = SimpleNamespace(monotonic=sim.loop.time, sleep=found.sleep)
        monkeypatch.setattr(Client, "exchange", lambda _client, *request: found.exchange(*request))
        monkeypatch.setattr(polling, "time", clock)
        yield found


@pytest.mark.parametrize("module", ["stack", "service"])
@pytest.mark.parametrize(
    ("image", "cause"), [("crashes:1", "non-zero exit (3)"), ("silent:1", "waiting for port 8000")]
)
def test_dead_release_fails_with_its_cause_also_at_the_second_try(swarm, module, image, cause):
    def release(image):
        settings = {"labels": ROUTE, "update_config": {"order": "start-first"}}
        return (
            swarm.deploy({"web": image}, settings) if module == "stack" else swarm.declare(image, **settings)
        )

    assert not release("late:1").get("failed")
    for changed in (True, image == "crashes:1"):  # only a task that has ended is retried
        result = release(image)
        assert (result["failed"], result["changed"], "awaited" in result) == (True, changed, False), result
        assert cause in result["msg"]
        assert "\nLast log lines of task " in result["msg"]
    assert not release("web:1").get("failed")


@pytest.mark.parametrize(
    ("replicas", "order", "count"),
    [
        (2, "start-first", "0 of 2 new tasks run, 2 old tasks still run"),
        (1, "start-first", "0 of 1 new tasks run, 1 old task still runs"),
        (1, "stop-first", "0 of 1 tasks run"),
    ],
)
def test_failed_release_counts_the_old_tasks(swarm, replicas, order, count):
    settings = {"replicas": replicas, "labels": ROUTE, "update_config": {"order": order}}
    swarm.declare("late:1", **settings)
    result = swarm.declare("crashes:1", **settings)
    assert f"cannot converge: {count}; " in result["msg"]


def test_timeout_of_a_stack_counts_the_old_tasks(swarm):
    settings = {"labels": ROUTE, "update_config": {"order": "start-first"}}
    swarm.deploy({"web": "late:1"}, settings)
    result = swarm.deploy({"web": "silent:1"}, settings, wait_timeout=5)
    assert "shop_web is updating, 0 of 1 new tasks run, 1 old task still runs" in result["msg"]


def test_superseded_deployment_names_its_successor_after_a_resume(swarm):
    options = {"secret_variables": {"TAG": "1"}}  # Ansible masks this text in the result
    resume = swarm.deploy({"web": "large:1"}, wait_timeout=0, **options)["resume"]
    assert not swarm.deploy({"web": "web:2"}).get("failed")
    result = swarm.deploy({"web": "large:1"}, resume=resume, **options)
    assert (result["reason"], "was superseded by deployment 2" in result["msg"]) == ("superseded", True)


@pytest.mark.parametrize("saved", ["shop_********", "shop_postgres"], ids=["ansible-2.21", "ansible-2.22"])
def test_resume_keeps_a_service_whose_name_contains_a_secret(swarm, saved):
    options = {"secret_variables": {"PASSWORD": "postgres"}, "wait_timeout": 0}
    resume = swarm.deploy({"postgres": "large:1"}, **options)["resume"]
    result = swarm.deploy({"postgres": "large:1"}, resume={**resume, "changed": [saved]}, **options)
    assert len(result["resume"]["changed"]) == 1


@pytest.mark.parametrize("module", ["stack", "service"])
def test_run_that_does_not_wait_returns_what_a_later_run_waits_for(swarm, module):
    def release(image, **options):
        if module == "stack":
            return swarm.deploy({"web": image}, detach="resume" not in options, **options)
        return swarm.declare(image, wait="resume" in options, **options)

    for image, changed in (("web:1", True), ("web:1", False), ("crashes:1", True), ("crashes:1", False)):
        started = release(image)
        assert (started.get("failed"), started["changed"]) == (None, changed or image == "crashes:1")
        result = release(image, resume=started["resume"])
        assert ("non-zero exit (3)" in result.get("msg", "")) == (image == "crashes:1"), result
        assert result.get("failed", False) == (image == "crashes:1")


def test_removal_supersedes_a_deployment(swarm):
    swarm.meanwhile = lambda: swarm.cluster.api("DELETE", "/swarm-agent/stacks/shop")
    assert "superseded by the removal of the stack" in swarm.deploy({"web": "web:1"})["msg"]


def test_broken_service_that_the_deployment_did_not_change_is_a_warning(swarm):
    swarm.deploy({"web": "web:1", "api": "web:1"})
    assert swarm.deploy({"web": "web:1", "api": "fails:1"})["failed"]
    result = swarm.deploy({"web": "web:2", "api": "fails:1"})
    assert (result.get("failed"), "not part of this change: shop_api" in result["warnings"][-1]) == (
        None,
        True,
    )


def test_stack_returns_the_files_that_it_read(swarm, tmp_path):
    (tmp_path / "compose.yaml").write_text("services: {web: {image: 'web:1', env_file: web.env}}")
    (tmp_path / "web.env").write_text("A=1")
    files = swarm.deploy({}, compose=[str(tmp_path / "compose.yaml"), {"services": {}}])["files"]
    assert files == [str(tmp_path / "compose.yaml"), str(tmp_path / "web.env")]


def test_strict_refuses_a_network_change_that_would_not_be_applied(swarm):
    project = {"services": {"web": {"image": "web:1"}}}
    swarm.deploy({}, compose=[project], strict=True)
    result = swarm.deploy({}, compose=[{**project, "networks": {"default": {"internal": True}}}], strict=True)
    assert (result.get("failed"), "network shop_default" in result["msg"]) == (True, True)


@pytest.mark.parametrize(
    ("other", "cause"),
    [
        (lambda c: c.set_image("web", "web:1"), "superseded by another update of service web"),
        (lambda c: c.scale("web", 1), "superseded by another update of service web"),
        (lambda c: c.remove("web"), "superseded by the removal of the service"),
    ],
)
def test_superseded_update_of_a_service_fails(swarm, other, cause):
    assert swarm.declare("web:1")["state_text"] == "1 of 1 tasks run"
    swarm.meanwhile = lambda: other(swarm.cluster)
    result = swarm.declare("web:2", replicas=2)
    assert (result["failed"], result["changed"], cause in result["msg"]) == (True, True, True), result


@pytest.mark.parametrize("delay_s", [0, 60])
def test_rollback_fails_only_the_run_that_caused_it(swarm, monkeypatch, delay_s):
    """``delay_s``: between the update and the module's next request."""
    options = {"update_config": {"failure_action": "rollback"}}
    swarm.declare("web:1", **options)
    fetch = changes.fetch_progress

    def fetch_late(*given, **query):
        swarm.sleep(0 if query else delay_s)
        return fetch(*given, **query)

    monkeypatch.setattr(changes, "fetch_progress", fetch_late)
    assert "rolled back" in swarm.declare("crashes:1", **options)["msg"]
    assert swarm.declare("web:1", **options)["state_text"] == "1 of 1 tasks run"
    assert swarm.declare("web:1", replicas=2, **options)["state_text"] == "2 of 2 tasks run"


def test_count_names_completed_tasks_and_no_surplus(swarm):
    once = swarm.declare("brief:1", name="once", restart_config={"condition": "none"})
    assert once["state_text"] == "0 of 1 tasks run, 1 are complete"
    swarm.declare("web:1", replicas=2)
    assert swarm.declare("web:1", replicas=1)["state_text"] == "1 of 1 tasks run"


@pytest.mark.parametrize("labels", [{}, {"swarm-agent.schedule": "0 0 1 1 *"}])
def test_job_reports_on_its_own_run(swarm, labels):
    assert not swarm.declare("brief:1", labels=labels, **JOB).get("failed")
    assert swarm.run("swarm_job", name="job")["state_text"] == "1 of 1 tasks are complete"
    swarm.meanwhile = lambda: swarm.cluster.api("POST", "/swarm-agent/services/job/run", query="force=1")
    assert "was superseded by run" in swarm.run("swarm_job", name="job")["msg"]
    swarm.declare("fails:1", labels=labels, **JOB)
    result = swarm.run("swarm_job", name="job", force=True)
    assert (result["changed"], "non-zero exit (3)" in result["msg"]) == (True, True), result


def test_failed_run_of_a_scheduled_job_has_the_managers_cause_and_a_log(swarm):
    swarm.declare("fails:1", labels={"swarm-agent.schedule": "@manual"}, **JOB)
    message = swarm.run("swarm_job", name="job")["msg"]
    assert "of job job failed: job job: a task failed" in message
    swarm.run("swarm_job", name="job", wait=False)
    swarm.sleep(5)
    run = swarm.sim.run(swarm.cluster.api("GET", "/services/job"))["JobStatus"]["JobIteration"]["Index"]

    def read(query):
        found = swarm.sim.run(
            swarm.cluster.api("GET", "/swarm-agent/progress", query=f"services=job&{query}")
        )
        return found[0]["Outcome"]

    assert read(f"run={run}")["Log"]["TaskID"]
    assert [read(f"run={run + step}")["State"] for step in (-1, 0, 1)] == ["superseded", "failed", "pending"]
    for query in ("run=x", "run=1&revision=1"):
        with pytest.raises(ApiError, match="run must be a run number"):
            read(query)


def test_check_mode_predicts_the_refusal_of_an_overlap(swarm):
    swarm.declare("web:1", labels={"swarm-agent.schedule": "@manual"}, **JOB)
    assert swarm.run("swarm_job", name="job", check=True) == {"changed": True, "warnings": []}
    swarm.run("swarm_job", name="job", wait=False)
    swarm.sleep(3)
    (before,) = swarm.cluster.store.services.all()
    assert "overlap is forbid" in swarm.run("swarm_job", name="job", check=True)["msg"]
    assert "stops the active run" in swarm.run("swarm_job", name="job", check=True, force=True)["warnings"][0]
    assert list(swarm.cluster.store.services.all()) == [before]


def test_run_that_has_completed_before_the_next_one_succeeds(swarm):
    async def run_again():
        await asyncio.sleep(20)
        await swarm.cluster.api("POST", "/swarm-agent/services/job/run")

    swarm.declare("brief:1", **JOB)
    swarm.meanwhile = run_again
    assert swarm.run("swarm_job", name="job")["state_text"] == "1 of 1 tasks are complete"


def test_info_leaves_out_a_service_that_is_removed_meanwhile(swarm, monkeypatch):
    for name in ("db", "web"):
        swarm.declare("web:1", name=name, wait=False)
    exchange = swarm.exchange

    def remove_first(method, url, *rest):
        if "/progress" in url and "%2C" in url:
            swarm.sim.run(swarm.cluster.remove("db"))
        return exchange(method, url, *rest)

    monkeypatch.setattr(swarm, "exchange", remove_first)
    assert [one["service"]["Spec"]["Name"] for one in swarm.run("swarm_service_info")["services"]] == ["web"]


def inspect(swarm):
    return swarm.run("swarm_service_info", name="web")["services"][0]


def test_crash_loop_is_never_reported_as_serving(swarm):
    swarm.cluster["m1"].engine.registry["flaps:1"] = Program(runs_s=6.0, exit_code=3)
    swarm.declare("flaps:1", wait=False)
    samples = []
    for _ in range(60):
        swarm.sleep(1)
        samples.append(inspect(swarm))
    assert not any(one["serving"] for one in samples)
    assert not any(one["converged"] for one in samples[40:])
    assert "crash loop" in samples[-1]["state_text"]


def test_service_with_a_paused_update_is_serving(swarm):
    settings = {"labels": ROUTE, "update_config": {"order": "start-first"}}
    swarm.declare("web:1", **settings)
    swarm.sleep(10)
    assert [inspect(swarm)[key] for key in ("converged", "serving", "state_text")] == [
        True,
        True,
        "1 of 1 tasks run",
    ]
    assert swarm.declare("crashes:1", **settings)["failed"]
    swarm.sleep(10)
    assert [inspect(swarm)[key] for key in ("converged", "serving")] == [False, True]


@pytest.mark.parametrize(("state", "is_shown"), [("rolled back", True), ("superseded", False)])
def test_log_outlives_the_task_that_a_rollback_removes(monkeypatch, state, is_shown):
    monkeypatch.setattr(polling.time, "sleep", lambda _seconds: None)
    pending = {"State": "pending", "Reason": "crash_loop", "Service": "web", "TaskID": "t1", "Log": LOG}
    rolling = {**pending, "Reason": "rolling_back", "TaskID": "", "Log": None}
    outcomes = [pending, rolling, {**rolling, "State": state}]
    log = _change.wait(lambda _query: {"Outcome": outcomes.pop(0)}, 60)[1]
    assert log == ("\nLast log lines of task t1 of web on one:\n  no such table" if is_shown else "")
