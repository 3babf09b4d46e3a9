"""How long a start may take: long health intervals, unhealthy releases, and upgrades of data."""

import asyncio

import pytest

from swarm_agent.core.objects.spec.defaults import MINUTE
from tests.lib.fake_engine import Program
from tests.sim.stacks.test_sim_finishing import deploy, play
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401
from tests.sim.stacks.test_sim_release_checks import list_ready, send_traffic

slow = pytest.mark.slow
NEVER = 1e9
DATA = {"volumes": ["data:/data"]}
ROUTE = {"swarm-agent.http.hosts": "shop.internal", "swarm-agent.http.port": "8000"}
ROUTED = {"deploy": {"labels": ROUTE}}


def build_checked(passes_after_s, **check):
    """Return a program whose image has a health check."""
    config = {"Healthcheck": {"Test": ["CMD-SHELL", "probe"], **check}}
    return Program(check_passes_after_s=passes_after_s, config=config)


async def release(c, limit_s, **app):
    """Update from ``app:1`` to ``app:2`` with rollback on failure, and return the outcome."""
    assert (await deploy(c, app={"image": "app:1", **app}))["State"] == "succeeded"
    async with asyncio.timeout(limit_s):
        return await deploy(c, guarded=True, app={"image": "app:2", **app})


@slow
def test_long_interval_of_an_image_delays_no_start():
    async def story(c):
        async with asyncio.timeout(70):
            assert (await release(c, 20, **DATA))["State"] == "succeeded"
        engine = c["m1"].engine
        commands = [command for _, command in engine.execs]
        assert commands[-1] == ["/bin/sh", "-c", "probe"]
        await asyncio.sleep(30)
        assert len(engine.execs) == len(commands)

    program = build_checked(3, Interval=5 * MINUTE)
    play(story, app_1=program, app_2=program)


@slow
def test_new_database_is_not_checked_while_it_sets_up_its_data():
    async def story(c):
        deployment = asyncio.create_task(deploy(c, app={"image": "app:1", **DATA}))
        await asyncio.sleep(25)
        assert list_ready(c) == []
        assert (await deployment)["State"] == "succeeded"

    play(story, app_1=build_checked(3))


@slow
def test_start_timeout_0_leaves_the_checks_to_the_engine():
    async def story(c):
        await deploy(
            c, app={"image": "app:1", "deploy": {"labels": {"swarm-agent.health.start-timeout": "0"}}}
        )
        assert (list_ready(c), c["m1"].engine.execs) == (["app:1"], [])

    play(story, app_1=build_checked(3))


@slow
def test_early_pass_outdates_only_the_earlier_failures():
    async def story(c):
        await deploy(c, app={"image": "app:1"})
        (container,) = c["m1"].engine.running()
        assert container.health == "unhealthy"
        await asyncio.sleep(30)
        assert (container.running, container.health) == (True, "healthy")
        container.passes_at = NEVER
        await asyncio.sleep(35)
        assert not container.running

    play(story, app_1=build_checked(35, Retries=1))


@slow
@pytest.mark.parametrize(
    "app", [{"ports": ["80"]}, {"deploy": {"labels": ROUTE, "update_config": {"order": "stop-first"}}}]
)
@pytest.mark.parametrize(
    ("interval", "limit_s", "remedy"), [(10**9, 340, "start-timeout"), (5 * MINUTE, 640, "start_period")]
)
def test_unhealthy_release_without_data_is_rolled_back_at_its_deadline(app, interval, limit_s, remedy):
    async def story(c):
        # A start_period is advised only for a check of the spec. The interval remains the image's.
        check = {"healthcheck": {"test": "probe"}} if remedy == "start_period" else {}
        outcome = await release(c, limit_s, **app, **check)
        assert (outcome["State"], list_ready(c)) == ("rolled back", ["app:1"])
        assert remedy in outcome["Message"]

    play(story, app_1=build_checked(1), app_2=build_checked(NEVER, Interval=interval))


@slow
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (build_checked(1), build_checked(120, Interval=10**9)),
        (build_checked(1), build_checked(170, StartPeriod=3 * MINUTE)),
    ],
)
def test_slow_start_without_data_succeeds(first, second):
    async def story(c):
        assert (await release(c, 200))["State"] == "succeeded"

    play(story, app_1=first, app_2=second)


@slow
@pytest.mark.parametrize(
    ("program", "app"),
    [
        (Program(listens_after_s=200), ROUTED),
        (Program(listens_after_s=900), ROUTED),
        (build_checked(900), {}),
        (build_checked(320), {**ROUTED, "healthcheck": {"test": "probe", "start_period": "10s"}}),
    ],
)
def test_slow_upgrade_of_data_is_neither_stopped_nor_rolled_back(program, app):
    async def story(c):
        assert (await release(c, 1000, **DATA, **app))["State"] == "succeeded"
        assert len(c.tasks("shop_app")) == 2

    play(story, app_1=Program(), app_2=program)


@slow
@pytest.mark.parametrize("program", [Program(listens_after_s=NEVER), build_checked(NEVER)])
def test_upgrade_that_never_ends_fails(program):
    async def story(c):
        assert (await release(c, 1860, **DATA, **ROUTED))["State"] == "failed"

    play(story, app_1=Program(), app_2=program)


@slow
def test_stated_deadline_limits_an_upgrade():
    async def story(c):
        labels = {**ROUTE, "swarm-agent.update.progress-deadline": "30s"}
        assert (await release(c, 60, **DATA, deploy={"labels": labels}))["State"] == "failed"

    play(story, app_1=Program(), app_2=Program(listens_after_s=200))


@slow
def test_change_that_keeps_the_image_is_no_upgrade():
    async def story(c):
        app = {"image": "app:1", **DATA, **ROUTED}
        await deploy(c, app=app)
        c["m1"].engine.registry["app:1"] = c["m1"].engine.images["app:1"] = Program(listens_after_s=NEVER)
        async with asyncio.timeout(140):
            assert (await deploy(c, app={**app, "command": "wrong"}))["State"] == "failed"

    play(story, app_1=Program())


@slow
@pytest.mark.parametrize("web", [{}, {"depends_on": {"db": {"condition": "service_healthy"}}}])
def test_other_services_wait_for_an_upgrade(web):
    async def story(c):
        for n in (1, 2):
            services = {"db": {"image": f"db:{n}", **DATA}, "web": {"image": f"web:{n}", **ROUTED, **web}}
            assert (await deploy(c, guarded=True, **services))["State"] == "succeeded"

    play(story, db_2=build_checked(700), web_2=Program(listens_after_s=0 if web else 710))


@slow
def test_route_may_fail_while_its_backend_upgrades():
    async def story(c):
        web, now, down_until = {"image": "web:1", **ROUTED}, asyncio.get_running_loop().time, 0
        await deploy(c, web=web, app={"image": "app:1", **DATA})
        traffic = asyncio.create_task(send_traffic(c, lambda: now() < down_until))
        await asyncio.sleep(200)
        down_until = now() + 300
        outcome = await deploy(c, guarded=True, web=web, app={"image": "app:2", **DATA})
        traffic.cancel()
        assert outcome["State"] == "succeeded"

    play(story, app_1=Program(), app_2=build_checked(300))
