"""A release must respond before it replaces a task, and fails if its route's requests do."""

import asyncio

import pytest

from swarm_agent.core.agent.usage.cgroups import UsageCounters
from swarm_agent.core.agent.usage.usage_sampler import UsageReading
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.https.node.part import NodeRoutes
from swarm_agent.https.proxy.configuration import BACKENDS
from tests.lib.fake_engine import Program
from tests.lib.sim_checks import ClusterChecks
from tests.lib.sim_cluster import service_spec, simulation

ROUTE = {"swarm-agent.http.hosts": "shop.internal", "swarm-agent.http.port": "8000"}
READY, ERRORS = "swarm-agent.ready-path", "swarm-agent.update.route-errors"
CHECKED = {}  # by default, a new task must respond, and a release whose requests fail has failed
FAIL = {READY: "none"}  # lets a task get the requests that it fails
WARN = {**FAIL, ERRORS: "warn"}
RELEASES = {
    "errors:1": Program(responds_after_s=1e9),
    "errors:2": Program(responds_after_s=1e9),
    "errors:3": Program(responds_after_s=1e9),
    "sick:1": Program(healthy_after_s=None),
    "warms:1": Program(responds_after_s=8),
    "later:1": Program(responds_after_s=60),
}
HEADER = "# pxname,svname,stot,hrsp_1xx,hrsp_2xx,hrsp_3xx,hrsp_4xx,hrsp_5xx,econ,eresp,"


def play(story):
    async def run(c):
        await c.start(1, 0)
        c["m1"].engine.registry = {**c["m1"].engine.registry, **RELEASES}
        c["m1"].read_usage = lambda _containers: UsageReading(UsageCounters(), {})
        await c.set_node("m1", Labels={"swarm-agent.proxy": "true"})
        await story(c)

    with simulation(1) as sim:
        sim.loop.after_step = ClusterChecks(sim.cluster)
        sim.run(run(sim.cluster))


async def send_traffic(c, is_backend_down=lambda: False):
    """Stand in for clients and HAProxy's counters: each ready task gets two requests a second."""
    counts, now = {}, asyncio.get_running_loop().time
    # The counts reach the leader with the usage samples, so the host must have some.
    c["m1"].read_usage = lambda _containers: UsageReading(UsageCounters(), {})
    while True:
        await asyncio.sleep(1)
        proxy = c["m1"].process.daemon.member.parts.get(NodeRoutes).proxy
        for target in (one for one in proxy.view.targets if one.ready):
            result = await c["m1"].send_request(target.address, None)
            counts.setdefault(target.task_id, [0, 0])[bool(result.failure) or is_backend_down()] += 2
        rows = [f"{BACKENDS[0]},{id_},1,0,{good},0,0,{bad},0,0," for id_, (good, bad) in counts.items()]
        backends = {route.id: BACKENDS[0] for route in proxy.view.routes}
        proxy.record_outcomes(proxy.view, "\n".join([HEADER, *rows]), backends, now())


async def start(
    c, image, labels, *, order="start-first", guarded=False, replicas=1, update=(), peers=(), **more
):
    labels = {"com.docker.stack.namespace": "shop", **ROUTE, **labels}
    config = {"Order": order, "Parallelism": 1, **dict(update)}
    spec = service_spec("shop_web", replicas, image, Labels=labels, UpdateConfig=config, **more)
    body = {"Spec": {"Services": [spec, *peers]}, "RollbackOnFailure": guarded}
    return (await c.api("POST", "/swarm-agent/stacks/shop/deploy", body))["Change"]


async def deploy(c, image, labels, **options):
    """Return the outcome's state and the stack, as a client sees them that waits."""
    change = await start(c, image, labels, **options)
    for _ in range(200):
        await asyncio.sleep(1)
        stack = await c.api("GET", "/swarm-agent/stacks/shop", query=f"change={change}")
        if stack["Outcome"]["State"] != "pending":
            return stack["Outcome"]["State"], stack
    raise AssertionError("the deployment does not end")


def list_ready(c):
    revisions = (c.store.revisions.get(task.revision_id) for task in c.store.tasks.all() if task.ready)
    return sorted(revision.template.container_spec.image for revision in revisions)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("order", "guarded", "state", "ready"),
    [
        ("start-first", False, "failed", ["web:1"]),
        ("stop-first", False, "failed", []),
        ("stop-first", True, "rolled back", ["web:1"]),
    ],
)
def test_release_that_responds_with_500_gets_no_traffic(order, guarded, state, ready):
    async def story(c):
        await deploy(c, "web:1", CHECKED, order=order)
        seen = set()
        c.store.watch(lambda *_: seen.update(list_ready(c)))
        found, stack = await deploy(c, "errors:1", CHECKED, order=order, guarded=guarded)
        assert (found, list_ready(c), seen) == (state, ready, {"web:1"})
        assert f"GET / gets status 500 (the label {READY}" in stack["Outcome"]["Message"]

    play(story)


STARTS = {**CHECKED, "swarm-agent.defaults": "recommended"}  # with a start timeout of 5m
CHECK = {"Test": ["CMD", "true"]}
WITH_PERIOD = {"Healthcheck": {**CHECK, "StartPeriod": 10**9}}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("image", "container", "cause"),
    [("errors:1", {}, "gets status 500"), ("sick:1", WITH_PERIOD, "unhealthy after its start period")],
)
@pytest.mark.parametrize("options", [{"guarded": True}, {"update": {"FailureAction": "rollback"}}])
def test_release_that_keeps_its_slot_down_is_rolled_back_early(image, container, cause, options):
    async def story(c):
        await deploy(c, "web:1", STARTS, order="stop-first", Container=container, **options)
        async with asyncio.timeout(55):
            state, stack = await deploy(c, image, STARTS, order="stop-first", Container=container, **options)
        assert (state, list_ready(c)) == ("rolled back", ["web:1"])
        assert cause in stack["Outcome"]["Message"]

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("image", "labels", "options"),
    [
        ("later:1", {}, {"order": "start-first"}),
        ("later:1", {"swarm-agent.update.progress-deadline": "90s"}, {}),
        ("later:1", {}, {"peers": [service_spec("shop_db", 1, "db:2", Container={"Healthcheck": CHECK})]}),
        ("later:1", {READY: "/"}, {"Container": {"Healthcheck": {**CHECK, "StartPeriod": 70 * 10**9}}}),
        ("sick:1", {}, {"Container": {"Healthcheck": CHECK}}),
        ("sick:1", {"swarm-agent.health.start-timeout": "5m"}, {"Container": WITH_PERIOD}),
    ],
)
def test_release_that_may_still_be_starting_gets_its_time(image, labels, options):
    async def story(c):
        async def recover():
            await asyncio.sleep(80)
            for container in c["m1"].engine.running():
                c["m1"].engine._judge(container, "healthy")

        c["m1"].engine.registry["db:2"] = Program(healthy_after_s=50)
        for peer in options.get("peers", ()):
            peer["Labels"] = {"com.docker.stack.namespace": "shop"}
        await deploy(c, "web:1", STARTS)
        recovery = asyncio.create_task(recover())
        state, _ = await deploy(c, image, STARTS | labels, **{"order": "stop-first", **options}, guarded=True)
        recovery.cancel()
        assert state == "succeeded"

    play(story)


@pytest.mark.slow
def test_corrected_label_releases_the_task_that_waits():
    async def story(c):
        await deploy(c, "web:1", CHECKED)
        await deploy(c, "errors:1", CHECKED)
        assert (await deploy(c, "errors:1", {READY: "none"}))[0] == "succeeded"
        assert list_ready(c) == ["errors:1"]

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_path_that_always_fails_stops_neither_a_first_deployment_nor_an_update(order):
    async def story(c):
        for image in ("errors:1", "errors:2"):
            assert (await deploy(c, image, CHECKED, order=order))[0] == "succeeded"
            assert list_ready(c) == [image]

    play(story)


def test_slow_release_keeps_waiting_through_a_restart_of_the_agent():
    async def story(c):
        await deploy(c, "web:1", CHECKED, order="stop-first")
        await start(c, "later:1", CHECKED, order="stop-first")
        await asyncio.sleep(10)
        await c["m1"].kill()
        c["m1"].start()
        await asyncio.sleep(45)
        assert [task.status.state for task in c.store.tasks.all() if task.awaits_port] == [TaskState.STARTING]
        await asyncio.sleep(15)
        assert list_ready(c) == ["later:1"]

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize(("path", "is_asked"), [("auto", False), ("/healthz", True)])
def test_health_check_replaces_only_the_automatic_request(path, is_asked):
    async def story(c):
        await deploy(c, "web:1", {READY: path}, Container={"Healthcheck": {"Test": ["CMD", "true"]}})
        assert [request.path for _, request in c["m1"].requests] == [path] * is_asked

    play(story)


def play_with_traffic(first, story, **options):
    async def run(c):
        await deploy(c, first, {}, **options)
        traffic = asyncio.create_task(send_traffic(c))
        await asyncio.sleep(12)
        try:
            await story(c)
        finally:
            traffic.cancel()

    play(run)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("labels", "options", "state", "image"),
    [
        (FAIL, {"guarded": True}, "rolled back", "web:1"),
        (FAIL, {"order": "stop-first"}, "failed", "errors:1"),
        (FAIL, {"update": {"FailureAction": "continue"}}, "failed", "errors:1"),
        (FAIL, {"update": {"FailureAction": "rollback"}}, "rolled back", "web:1"),
    ],
)
def test_release_whose_requests_fail_has_failed(labels, options, state, image):
    async def story(c):
        found, stack = await deploy(c, "errors:1", labels, **options)
        assert (found, stack["Outcome"]["Reason"], list_ready(c)) == (state, "update_failed", [image])
        assert "requests to https://shop.internal failed" in stack["Outcome"]["Message"]
        await asyncio.sleep(70)
        entry = (await c.api("GET", "/swarm-agent/stacks/shop"))["Deployments"][1]
        assert entry["State"] in ("failed", "rolled back")
        assert "requests to https://shop.internal failed" in entry["Message"]
        if state == "failed":
            assert (await deploy(c, "errors:1", labels, **options))[0] == "failed", "a second try"
        assert (await deploy(c, "web:2", labels, **options))[0] == "succeeded"

    play_with_traffic("web:1", story)


def test_failing_release_replaces_no_further_replicas():
    async def story(c):
        await deploy(c, "errors:1", FAIL, replicas=3, update={"Delay": 4 * 10**9})
        assert list_ready(c) == ["errors:1", "web:1", "web:1"]
        service = next(c.store.services.all())
        assert service.update_status.cause.code == Cause.ROUTE_ERRORS
        (progress,) = await c.api("GET", "/swarm-agent/progress", query="services=shop_web&revision=2")
        assert progress["Outcome"]["State"] == "failed"

    play_with_traffic("web:1", story, replicas=3)


def test_release_whose_requests_fail_gets_only_a_warning_on_request():
    async def story(c):
        state, stack = await deploy(c, "errors:1", WARN)
        (warning,) = stack["Services"][0]["Warnings"]
        assert (state, "requests to https://shop.internal failed" in warning) == ("succeeded", True)
        _, stack = await deploy(c, "web:2", WARN)
        assert [one["Warning"] for one in stack["Deployments"]] == ["", warning, ""]
        assert stack["Services"][0]["Warnings"] == []

    play_with_traffic("web:1", story)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "second", "labels"),
    [
        ("web:1", "warms:1", FAIL),
        ("web:1", "errors:1", {ERRORS: "ignore", **CHECKED}),  # a maintenance page
    ],
)
def test_other_errors_do_not_fail_a_release(first, second, labels):
    async def story(c):
        state, stack = await deploy(c, second, labels, guarded=True)
        assert (state, stack["Services"][0]["Warnings"], list_ready(c)) == ("succeeded", [], [second])

    play_with_traffic(first, story)


@pytest.mark.slow
def test_outage_that_hits_the_old_tasks_too_is_a_warning():
    async def story(c):
        for image in ("errors:2", "errors:3"):
            state, stack = await deploy(c, image, FAIL, guarded=True)
            assert (state, list_ready(c)) == ("succeeded", [image])
            (warning,) = stack["Services"][0]["Warnings"]
            assert "requests to https://shop.internal failed, as they did before" in warning

    play_with_traffic("errors:1", story)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"update": {"FailureAction": "rollback"}}])
def test_release_that_fails_like_the_one_before_fails_without_a_rollback(options):
    async def story(c):
        assert (await deploy(c, "errors:1", FAIL))[0] == "failed"
        for image in ("errors:2", "errors:3"):
            state, stack = await deploy(c, image, FAIL, **options)
            assert (state, list_ready(c)) == ("failed", [image])
            assert "the previous release had failed too" in stack["Outcome"]["Message"]
        state, stack = await deploy(c, "warms:1", FAIL, **options)
        assert (state, stack["Services"][0]["Warnings"]) == ("succeeded", [])

    play_with_traffic("web:1", story)


@pytest.mark.slow
def test_release_must_pass_the_check_that_the_one_before_failed():
    async def story(c):
        await deploy(c, "web:1", CHECKED, order="stop-first")
        assert (await deploy(c, "errors:1", CHECKED, order="stop-first"))[0] == "failed"
        state, stack = await deploy(c, "errors:2", CHECKED, order="stop-first")
        assert (state, list_ready(c), len(stack["Deployments"])) == ("failed", [], 3)
        assert (await deploy(c, "warms:1", CHECKED, order="stop-first"))[0] == "succeeded"

    play(story)


@pytest.mark.slow
def test_release_that_fails_like_the_one_before_returns_to_the_last_good_one():
    async def story(c):
        assert (await deploy(c, "errors:1", FAIL))[0] == "failed"
        state, stack = await deploy(c, "errors:2", FAIL, guarded=True)
        assert (state, list_ready(c)) == ("rolled back", ["web:1"])
        (result,) = stack["Deployments"][1]["Results"]
        for one in (stack["Outcome"], result):
            assert (one["Cause"], one["Route"]) == ("route_errors", "https://shop.internal")

    play_with_traffic("web:1", story)


@pytest.mark.slow
def test_outage_after_the_success_does_not_change_the_verdict():
    async def story(c):
        assert (await deploy(c, "web:2", FAIL))[0] == "succeeded"
        for container in c["m1"].engine.running():
            container.responds_at = 1e9
        await asyncio.sleep(40)
        assert next(c.store.services.all()).route_errors is None

    play_with_traffic("web:1", story)


@pytest.mark.slow
def test_errors_while_the_database_starts_are_excused():
    async def story(c):
        labels, check = {"com.docker.stack.namespace": "shop"}, {"Healthcheck": {"Test": ["CMD", "true"]}}
        c["m1"].engine.registry["db:2"] = Program(healthy_after_s=55)
        database = service_spec("shop_db", 1, "db:2", Labels=labels, Container=check)
        assert (await deploy(c, "later:1", FAIL, guarded=True, peers=[database]))[0] == "succeeded"

    play_with_traffic("web:1", story)


@pytest.mark.slow
def test_warning_ends_when_the_release_has_recovered():
    async def story(c):
        _, stack = await deploy(c, "later:1", WARN)
        assert stack["Services"][0]["Warnings"]
        await asyncio.sleep(45)
        _, stack = await deploy(c, "later:1", WARN)
        assert not stack["Services"][0]["Warnings"]

    play_with_traffic("web:1", story)


@pytest.mark.slow
@pytest.mark.parametrize(("order", "ready"), [("start-first", "web:1"), ("stop-first", "errors:1")])
def test_rollback_to_a_release_whose_path_always_fails_keeps_no_site_down(order, ready):
    async def story(c):
        await deploy(c, "errors:1", CHECKED, order=order)
        await deploy(c, "web:1", CHECKED, order=order)
        await c.api("POST", "/swarm-agent/stacks/shop/rollback", {})
        await asyncio.sleep(60)
        assert list_ready(c) == [ready]

    play(story)


def build_backend(image, name="shop_api", **more):
    return service_spec(name, 1, image, Labels={"com.docker.stack.namespace": "shop"}, **more)


def play_with_backend(first, labels, story):
    """The route's service passes each request on to ``shop_api``, which has no route."""

    async def run(c):
        def is_down():
            ready = {
                task.id for task in c.store.tasks.all() if task.ready and task.service_name == "shop_api"
            }
            now = asyncio.get_running_loop().time()
            return not any(
                one.task_id in ready and one.responds_at <= now for one in c["m1"].engine.running()
            )

        await deploy(c, "web:1", labels, peers=[build_backend(first)])
        traffic = asyncio.create_task(send_traffic(c, is_down))
        await asyncio.sleep(200)  # the proxy no longer regards its tasks as new
        try:
            await story(c)
        finally:
            traffic.cancel()

    play(run)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("labels", "guarded", "action", "state"),
    [
        (FAIL, False, "pause", "failed"),
        ({}, True, "pause", "rolled back"),
        (FAIL, False, "rollback", "rolled back"),
    ],
)
def test_backend_that_fails_the_route_fails_the_deployment(labels, guarded, action, state):
    async def story(c):
        bad = build_backend("errors:1", UpdateConfig={"Parallelism": 1, "FailureAction": action})
        for _attempt in range(2):
            found, stack = await deploy(c, "web:1", labels, guarded=guarded, peers=[bad])
            assert (found, stack["Outcome"]["Service"]) == (state, "shop_api")
            assert "requests to https://shop.internal failed" in stack["Outcome"]["Message"]
            assert ("errors:1" in list_ready(c)) == (state == "failed")
        assert (await deploy(c, "web:1", labels, peers=[build_backend("warms:1")]))[0] == "succeeded"
        entry = (await c.api("GET", "/swarm-agent/stacks/shop"))["Deployments"][1]
        assert entry["State"] in ("failed", "rolled back")
        assert "requests to https://shop.internal failed" in entry["Message"]

    play_with_backend("web:1", labels, story)


@pytest.mark.slow
def test_backend_that_fails_like_the_one_before_fails_without_a_rollback():
    async def story(c):
        for image in ("errors:1", "errors:2"):
            state, _ = await deploy(c, "web:1", FAIL, peers=[build_backend(image)])
            assert (state, list_ready(c)) == ("failed", [image, "web:1"])
        assert (await deploy(c, "web:1", FAIL, peers=[build_backend("warms:1")]))[0] == "succeeded"

    play_with_backend("web:1", FAIL, story)


@pytest.mark.slow
@pytest.mark.parametrize("guarded", [False, True])
def test_route_that_failed_before_a_failed_release_does_not_fail_its_fix(guarded):
    async def story(c):
        c["m1"].engine.registry["crash:1"] = Program(runs_s=1, exit_code=1)
        api = build_backend("errors:1")
        for image, state in (("web:1", "succeeded"), ("crash:1", "failed"), ("web:2", "succeeded")):
            peers = [api, build_backend(image, "shop_worker")]
            assert (await deploy(c, "web:1", FAIL, guarded=guarded and image == "web:2", peers=peers))[
                0
            ] == state

    play_with_backend("errors:1", FAIL, story)


@pytest.mark.slow
def test_backend_that_fails_the_route_after_a_crashing_release_has_failed():
    async def story(c):
        c["m1"].engine.registry["crash:1"] = Program(runs_s=1, exit_code=1)
        for image in ("crash:1", "errors:1"):
            assert (await deploy(c, "web:1", FAIL, peers=[build_backend(image)]))[0] == "failed"

    play_with_backend("web:1", FAIL, story)


@pytest.mark.slow
@pytest.mark.parametrize("labels", [FAIL, CHECKED])
def test_release_is_rolled_back_to_a_failed_one_that_has_recovered(labels):
    async def story(c):
        assert (await deploy(c, "errors:1", FAIL))[0] == "failed"
        assert (await deploy(c, "errors:2", FAIL))[0] == "failed"
        c["m1"].engine.registry["errors:2"] = Program()
        for container in c["m1"].engine.running():
            container.responds_at = 0
        await asyncio.sleep(30)
        state, _ = await deploy(c, "errors:3", labels, guarded=True, order="stop-first")
        assert (state, list_ready(c)) == ("rolled back", ["errors:2"])

    play_with_traffic("web:1", story)


@pytest.mark.slow
def test_backend_that_fails_the_route_gets_a_warning_until_it_recovers():
    async def story(c):
        state, stack = await deploy(c, "web:1", WARN, peers=[build_backend("errors:1")])
        (warning,) = stack["Services"][0]["Warnings"]
        assert (state, stack["Deployments"][1]["Warning"]) == ("succeeded", warning)
        assert f"the label {ERRORS} of shop_web" in warning
        for container in c["m1"].engine.running():
            container.responds_at = 0
        await asyncio.sleep(5)
        assert not any(service.route_errors for service in c.store.services.all())

    play_with_backend("web:1", WARN, story)


@pytest.mark.slow
def test_backend_that_starts_first_is_watched_after_its_last_old_task_has_stopped():
    async def story(c):
        bad = build_backend("errors:1", UpdateConfig={"Order": "start-first", "FailureAction": "rollback"})
        assert (await deploy(c, "web:1", FAIL, peers=[bad]))[0] == "rolled back"

    play_with_backend("web:1", FAIL, story)


@pytest.mark.slow
def test_backend_fails_a_deployment_in_which_the_old_routed_task_fails_too():
    async def story(c):
        c["m1"].engine.registry["slow:1"] = Program(listens_after_s=10)
        assert (await deploy(c, "slow:1", FAIL, peers=[build_backend("errors:1")]))[0] == "failed"

    play_with_backend("web:1", FAIL, story)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("first", "second", "labels", "limit_s"),
    [
        ("web:1", "web:2", FAIL, 10),
        ("web:1", "later:1", FAIL, 70),
        ("errors:1", "errors:2", FAIL, 10),  # it failed before
        ("web:1", "errors:1", {ERRORS: "ignore"}, 10),
    ],
)
def test_other_errors_do_not_fail_or_delay_a_backend(first, second, labels, limit_s):
    async def story(c):
        async with asyncio.timeout(limit_s):
            state, stack = await deploy(c, "web:1", labels, guarded=True, peers=[build_backend(second)])
        assert (state, stack["Services"][0]["Warnings"]) == ("succeeded", [])

    play_with_backend(first, labels, story)


@pytest.mark.slow
def test_outage_that_began_just_before_is_not_the_fault_of_a_backend():
    async def story(c):
        for container in c["m1"].engine.running():
            container.responds_at = 1e9
        await asyncio.sleep(3)
        assert (await deploy(c, "web:1", FAIL, peers=[build_backend("web:2")]))[0] == "succeeded"

    play_with_backend("web:1", FAIL, story)


@pytest.mark.slow
@pytest.mark.parametrize(("responds_after_s", "state"), [(160, "succeeded"), (1e9, "failed")])
def test_backend_is_judged_soon_after_its_health_check_passes(responds_after_s, state):
    async def story(c):
        c["m1"].engine.registry["db:2"] = Program(healthy_after_s=150, responds_after_s=responds_after_s)
        backend = build_backend("db:2", Container={"Healthcheck": {"Test": ["CMD", "true"]}})
        assert (await deploy(c, "web:1", FAIL, peers=[backend]))[0] == state

    play_with_backend("web:1", FAIL, story)


@pytest.mark.slow
@pytest.mark.parametrize("check", [{"Retries": 3}, CHECK], ids=["image", "spec"])
def test_start_period_is_advised_only_for_a_check_of_the_spec(check):
    container = {"Healthcheck": check}

    async def story(c):
        labels = {**STARTS, "swarm-agent.update.progress-deadline": "2m"}
        await deploy(c, "web:1", labels, Container=container)
        message = (await deploy(c, "sick:1", labels, Container=container))[1]["Outcome"]["Message"]
        assert ("is still unhealthy" in message, "start_period" in message) == (True, "Test" in check)

    play(story)
