"""A release under which a route gives only 4xx succeeds with a warning."""

import asyncio

import pytest

from swarm_agent.core.objects.samples import SAMPLE_INTERVAL_S
from swarm_agent.https.node.part import NodeRoutes
from swarm_agent.https.proxy.configuration import BACKENDS
from tests.lib.fake_engine import Program
from tests.lib.sim_cluster import service_spec
from tests.sim.stacks.test_sim_release_checks import CHECKED, ERRORS, HEADER, deploy, play

pytestmark = pytest.mark.slow


def add_images(c):
    refusing = {f"forbids:{n}": Program(http_status=403) for n in (1, 2)}
    c["m1"].engine.registry = {**c["m1"].engine.registry, **refusing}


async def send_traffic(c, choose_status):
    """Stand in for HAProxy's counters. ``choose_status`` gets the task's own status and a number."""
    counts, now = {}, asyncio.get_running_loop().time
    while True:
        await asyncio.sleep(1)
        proxy = c["m1"].process.daemon.member.parts.get(NodeRoutes).proxy
        for target in (one for one in proxy.view.targets if one.ready):
            own = (await c["m1"].send_request(target.address, None)).status
            for number in range(3):
                counts.setdefault(target.task_id, [0, 0])[choose_status(own, number) >= 400] += 1
        rows = [f"{BACKENDS[0]},{id_},1,0,{good},0,{bad},0,0,0," for id_, (good, bad) in counts.items()]
        backends = {route.id: BACKENDS[0] for route in proxy.view.routes}
        proxy.record_outcomes(proxy.view, "\n".join([HEADER, *rows]), backends, now())


def list_warnings(stack):
    return [text for service in stack["Services"] for text in service["Warnings"] if "status" in text]


@pytest.mark.parametrize("order", ["start-first", "stop-first"])
def test_check_of_a_new_task_notices_4xx_without_visitors(order):
    async def story(c):
        add_images(c)
        await deploy(c, "web:1", CHECKED, order=order)
        state, stack = await deploy(c, "forbids:1", CHECKED, order=order, guarded=True)
        (warning,) = list_warnings(stack)
        assert state == "succeeded"
        assert (
            "shop_web: GET / for shop.internal got status 403, but the previous task responded with 200"
            in warning
        )
        assert stack["Deployments"][-1]["Warning"] == warning
        assert not list_warnings((await deploy(c, "forbids:2", CHECKED, order=order))[1])

    play(story)


@pytest.mark.parametrize(
    ("first", "second", "label", "is_warned"),
    [
        ("web:1", "forbids:1", "fail", True),
        ("web:1", "forbids:1", "ignore", False),
        ("web:1", "web:2", "fail", False),  # a third of all requests get 404
        ("forbids:1", "forbids:2", "fail", False),
    ],
)
def test_visitors_that_get_only_4xx_cause_a_warning(first, second, label, is_warned):
    async def story(c):
        add_images(c)
        traffic = asyncio.create_task(send_traffic(c, lambda own, number: own if number else 404))
        await deploy(c, first, {ERRORS: label})
        await asyncio.sleep(SAMPLE_INTERVAL_S)
        state, stack = await deploy(c, second, {ERRORS: label}, guarded=True)
        traffic.cancel()
        assert state == "succeeded"
        assert ["got a status of 4xx" in one for one in list_warnings(stack)] == [True] * is_warned

    play(story)


def test_backends_that_cause_4xx_get_one_warning_until_the_route_serves():
    async def story(c):
        async def release(image):
            labels = {"com.docker.stack.namespace": "shop"}
            peers = [service_spec(f"shop_{name}", 1, image, Labels=labels) for name in ("api", "auth")]
            return (await deploy(c, "web:1", {}, peers=peers))[1]

        def choose_status(*_):
            revisions = (c.store.revisions.get(task.revision_id) for task in c.running("shop_api"))
            is_broken = any(one.template.container_spec.image == "web:2" for one in revisions)
            return 400 if is_broken and not is_repaired else 200

        is_repaired = False
        traffic = asyncio.create_task(send_traffic(c, choose_status))
        await release("web:1")
        await asyncio.sleep(SAMPLE_INTERVAL_S)
        assert len(list_warnings(await release("web:2"))) == 1
        is_repaired = True
        await asyncio.sleep(5)
        assert not list_warnings(await c.api("GET", "/swarm-agent/stacks/shop"))
        traffic.cancel()

    play(story)
