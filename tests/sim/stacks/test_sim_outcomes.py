"""The outcome of one change, which waiting commands and modules read."""

import asyncio

import pytest

from swarm_agent.cli.progress import rows_of
from swarm_agent.diagnostics.leader.doctor import Doctor
from tests.lib.fake_engine import Program
from tests.lib.sim_checks import ClusterChecks
from tests.lib.sim_cluster import service_spec, simulation

SECOND = 10**9
STACK = "/swarm-agent/stacks/shop"
ROUTE = {"swarm-agent.http.hosts": "shop.internal", "swarm-agent.http.port": "8000"}
NO_RESTART = {"RestartPolicy": {"Condition": "none"}}
NOWHERE = {"Placement": {"Constraints": ["node.hostname == none"]}}
DEADLINE = {"swarm-agent.update.progress-deadline": "20s"}
RELEASES = {
    "crashes:1": Program(listens_after_s=1e9, runs_s=0.5, exit_code=3),
    "silent:1": Program(listens_after_s=1e9),
    "late:1": Program(listens_after_s=20),
    "brief:1": Program(runs_s=1.0),
    "large:1": Program(pull_s=60),
}


def play(story):
    async def run(c):
        await c.start(1, 0)
        c["m1"].engine.registry = {**c["m1"].engine.registry, **RELEASES}
        await story(c)

    with simulation(1) as sim:
        sim.loop.after_step = ClusterChecks(sim.cluster)
        sim.run(run(sim.cluster))


def service(name, image, labels=None, replicas=1, **more):
    labels = {"com.docker.stack.namespace": "shop", **(labels or {})}
    return service_spec(f"shop_{name}", replicas, image, Labels=labels, **more)


def routed(image, action="pause"):
    return service("web", image, ROUTE, UpdateConfig={"Order": "start-first", "FailureAction": action})


async def deploy(c, *services, guarded=False):
    body = {"Spec": {"Services": services}, "RollbackOnFailure": guarded}
    return (await c.api("POST", f"{STACK}/deploy", body))["Change"]


async def read(c, change):
    return (await c.api("GET", STACK, query=f"change={change}"))["Outcome"]


async def wait(c, change, seconds=200):
    for _ in range(seconds * 4):
        if (outcome := await read(c, change))["State"] != "pending":
            return outcome
        await asyncio.sleep(0.25)
    raise AssertionError(outcome)


async def release(c, *services, guarded=False):
    return await wait(c, await deploy(c, *services, guarded=guarded))


@pytest.mark.slow
@pytest.mark.parametrize("guarded", [False, True])
@pytest.mark.parametrize("action", ["first", "pause", "rollback", "continue"])
@pytest.mark.parametrize(
    ("image", "reasons", "cause"),
    [
        ("crashes:1", ("task_failed", "crash_loop"), "non-zero exit (3)"),
        ("silent:1", ("not_listening",), "waiting for port 8000"),
    ],
)
def test_dead_release_fails_with_its_cause_and_log(image, reasons, cause, action, guarded):
    async def story(c):
        if action != "first":
            assert (await release(c, routed("web:1", action)))["State"] == "succeeded"
        outcome = await release(c, routed(image, action.replace("first", "pause")), guarded=guarded)
        undone = action == "rollback" or (guarded and action != "first")
        assert outcome["State"] == ("rolled back" if undone else "failed"), outcome
        assert (outcome["Reason"] in reasons, cause in outcome["Message"]) == (True, True), outcome
        task = c.store.tasks.get(outcome["Log"]["TaskID"])
        assert c.store.revisions.get(task.revision_id).template.container_spec.image == image
        assert (outcome["Service"], outcome["Log"]["Error"]) == ("shop_web", "")

    play(story)


@pytest.mark.slow
def test_slow_release_succeeds_while_the_old_task_is_shown():
    async def story(c):
        assert (await release(c, routed("late:1")))["State"] == "succeeded"
        await release(c, routed("web:1"))
        change = await deploy(c, routed("late:1"))
        await asyncio.sleep(10)
        (web,) = (await c.api("GET", STACK))["Services"]
        assert (web["Reason"], web["Running"], web["Outdated"]) == ("updating", 0, 1)
        assert web["Message"].startswith("waiting for port 8000")
        assert any("starting  waiting for port 8000" in row.text for row in rows_of([web], 0))
        assert (await wait(c, change))["Message"] == "deployment 3 of stack shop has succeeded"

    play(story)


@pytest.mark.slow
def test_new_service_that_exits_after_a_second_fails():
    async def story(c):
        outcome = await release(c, service("web", "brief:1"))
        assert (outcome["State"], outcome["Reason"]) == ("failed", "crash_loop")

    play(story)


@pytest.mark.slow
def test_exits_of_a_new_service_count_once_the_others_have_started():
    async def story(c):
        outcome = await release(c, service("web", "crash:1"), service("db", "large:1"))
        assert (outcome["State"], len(c.running("shop_db"))) == ("failed", 1)

    play(story)


@pytest.mark.slow
def test_only_a_change_of_the_same_service_supersedes():
    async def story(c):
        await release(c, service("web", "web:1"), service("api", "web:1"))
        change = await deploy(c, service("web", "large:1"), service("api", "web:1"))
        other = await deploy(c, service("web", "large:1"), service("api", "web:2"))
        assert (await wait(c, other))["Services"] == ["shop_api"]
        assert (await read(c, change))["State"] == "pending"
        await deploy(c, service("web", "web:2"), service("api", "web:2"))
        message = "deployment 2 of stack shop was superseded by deployment 4, which changed shop_web"
        assert (await read(c, change))["Message"] == message

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("guarded", [False, True])
def test_update_by_hand_supersedes(guarded):
    async def story(c):
        await release(c, service("web", "web:1"))
        change = await deploy(c, service("web", "large:1"), guarded=guarded)
        await c.set_image("shop_web", "web:2")
        outcome = await wait(c, change)
        assert (outcome["State"], "which is at revision 3" in outcome["Message"]) == ("superseded", True)
        assert (await release(c, service("web", "web:2")))["State"] == "succeeded"

    play(story)


@pytest.mark.slow
def test_new_stack_of_the_same_name_supersedes():
    async def story(c):
        change = await deploy(c, service("web", "web:1"))
        await c.api("DELETE", STACK)
        await asyncio.sleep(1)
        await deploy(c, service("web", "web:2"))
        assert (await read(c, change))["State"] == "superseded"

    play(story)


@pytest.mark.slow
def test_second_try_fails_too_but_another_service_does_not():
    async def story(c):
        await release(c, routed("web:1"), service("api", "web:1"))
        for _ in range(2):
            assert (await release(c, routed("crashes:1"), service("api", "web:1")))["State"] == "failed"
        assert (await release(c, routed("crashes:1"), service("api", "web:2")))["State"] == "succeeded"

    play(story)


@pytest.mark.slow
def test_earlier_files_succeed_after_a_service_rolled_itself_back():
    async def story(c):
        await release(c, routed("web:1", "rollback"))
        assert (await release(c, routed("crashes:1", "rollback")))["State"] == "rolled back"
        assert (await release(c, routed("web:1", "rollback")))["State"] == "succeeded"

    play(story)


@pytest.mark.slow
def test_tolerated_failures_are_no_success_if_nothing_new_serves():
    async def story(c):
        config = {"Order": "start-first", "FailureAction": "continue", "MaxFailureRatio": 1}
        await release(c, service("web", "web:1", ROUTE, UpdateConfig=config, TaskTemplate=NO_RESTART))
        bad = service("web", "crashes:1", ROUTE, UpdateConfig=config, TaskTemplate=NO_RESTART)
        assert (await release(c, bad))["Reason"] == "given_up"

    play(story)


@pytest.mark.slow
def test_service_without_any_node_is_no_success():
    async def story(c):
        for image in ("web:1", "web:2"):
            outcome = await release(c, service("web", image, DEADLINE, TaskTemplate=NOWHERE))
            assert (outcome["State"], outcome["Reason"]) == ("failed", "no_node")

    play(story)


def test_later_run_of_a_job_is_not_awaited():
    async def story(c):
        job = service("job", "batch:1", Mode={"ReplicatedJob": {}})
        assert (await release(c, job))["State"] == "succeeded"
        await asyncio.sleep(10)
        await c.api("POST", "/swarm-agent/services/shop_job/run")
        assert (await read(c, await deploy(c, job)))["State"] == "succeeded"

    play(story)


@pytest.mark.slow
def test_revision_is_followed_until_it_is_replaced():
    async def story(c):
        async def read_revision(number):
            query = f"services=shop_web&revision={number}"
            return (await c.api("GET", "/swarm-agent/progress", query=query))[0]["Outcome"]

        await release(c, routed("web:1", "rollback"))
        await release(c, routed("web:2", "rollback"))
        await c.api("POST", "/swarm-agent/services/shop_web/rollback", query="to=1")
        assert (await read_revision(1))["State"] == "pending"
        await asyncio.sleep(20)
        assert (await read_revision(1))["State"] == "succeeded"
        assert (await read_revision(2))["Message"].endswith("was superseded by revision 1")
        await release(c, routed("crashes:1", "rollback"))
        assert [(await read_revision(n))["State"] for n in (1, 3)] == ["succeeded", "rolled back"]
        with pytest.raises(Exception, match="revision must be a revision number"):
            await read_revision("x")
        with pytest.raises(Exception, match="change must be the field Change"):
            await read(c, "1")

    play(story)


@pytest.mark.slow
def test_failure_is_not_reported_for_a_removed_stack():
    async def story(c):
        async def list_codes():
            return [
                one.code
                for one in (await c.leader().manager.replica.leadership.parts.get(Doctor).refresh()).findings
            ]

        await release(c, service("web", "crash:1"), guarded=True)
        assert "DEPLOYMENT_FAILED" in await list_codes()
        await c.api("DELETE", "/services/shop_web")
        assert "DEPLOYMENT_FAILED" not in await list_codes()

    play(story)


@pytest.mark.slow
def test_service_that_waited_for_a_repaired_job_is_awaited():
    async def story(c):
        def stack(image):
            job = service("job", image, Mode={"ReplicatedJob": {}}, TaskTemplate=NO_RESTART)
            return job, service("web", "brief:1", {"swarm-agent.depends-on": "job:completed"})

        assert (await release(c, *stack("crash:1")))["Service"] == "shop_job"
        outcome = await release(c, *stack("batch:1"))
        assert (outcome["State"], outcome["Service"]) == ("failed", "shop_web")

    play(story)


@pytest.mark.slow
def test_earlier_crash_is_not_named_as_the_cause():
    async def story(c):
        for image in ("web:1", "crashes:1"):
            await release(c, routed(image, "rollback"))
        outcome = await release(c, routed("silent:1", "rollback"))
        assert (outcome["Reason"], "waiting for port" in outcome["Message"]) == ("not_listening", True)

    play(story)


def test_deployment_that_a_manager_does_not_know_yet_is_pending():
    async def story(c):
        at = int((await deploy(c, service("web", "web:1"))).partition("-")[2])
        assert (await read(c, f"2-{at + SECOND}"))["State"] == "pending"

    play(story)


@pytest.mark.slow
def test_rollback_after_failed_releases_keeps_the_task_that_serves():
    async def story(c):
        await release(c, routed("web:1"))
        (serving,) = c.running("shop_web")
        for image in ("crashes:1", "silent:1"):
            await release(c, routed(image))
        outcome = await wait(c, await deploy(c, routed("crashes:1"), guarded=True), 400)
        assert ([task.id for task in c.running("shop_web")], outcome["State"]) == (
            [serving.id],
            "rolled back",
        )

    play(story)


@pytest.mark.parametrize("was_guarded", [False, True])
def test_rollback_option_that_comes_too_late_has_a_warning(was_guarded):
    async def story(c):
        await deploy(c, routed("silent:1"), guarded=was_guarded)
        body = {"Spec": {"Services": [routed("silent:1")]}, "RollbackOnFailure": True}
        warnings = (await c.api("POST", f"{STACK}/deploy", body))["Warnings"]
        assert any("swarmctl stack rollback shop" in line for line in warnings) != was_guarded

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("guarded", [False, True])
@pytest.mark.parametrize("is_repaired", [False, True])
def test_prune_alone_reports_on_the_release_before_it(is_repaired, guarded):
    async def story(c):
        await release(c, service("old", "web:1"))
        new = service("new", "brief:1")
        assert (await release(c, new))["State"] == "failed"
        await asyncio.sleep(60)  # its next restart is not due at once
        if is_repaired:  # as if the old service had locked its data
            engine = c["m1"].engine
            engine.registry["brief:1"] = engine.images["brief:1"] = Program()
        body = {"Spec": {"Services": [new]}, "Prune": True, "Retry": True, "RollbackOnFailure": guarded}
        for _attempt in range(2):
            outcome = await wait(c, (await c.api("POST", f"{STACK}/deploy", body))["Change"])
            assert outcome["State"] == ("succeeded" if is_repaired else "failed")
            assert outcome["Services"] == ["shop_old", "shop_new"]
        assert [one.spec.name for one in c.store.services.all()] == ["shop_new"]

    play(story)
