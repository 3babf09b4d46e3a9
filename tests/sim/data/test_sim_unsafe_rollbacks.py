"""The swarm does not roll back by itself once a new image has run on a service's data."""

import asyncio

import pytest

from swarm_agent.core.objects.enums import TaskState
from tests.lib.fake_engine import Program
from tests.lib.sim_host import ApiError
from tests.sim.stacks.test_sim_finishing import deploy, play
from tests.sim.stacks.test_sim_large_stack import without_threads  # noqa: F401
from tests.sim.stacks.test_sim_release_checks import list_ready
from tests.sim.stacks.test_sim_slow_starts import DATA, build_checked, slow

CRASHING = Program(runs_s=3, exit_code=1)
QUICK = build_checked(1, Interval=10**9)
UPGRADING = build_checked(60, Interval=10**9)
PERMIT = {"swarm-agent.interruptible": "true"}


async def begin(c, *, guarded=True, **services):
    """Deploy the images ``NAME:1``, and return the task that deploys ``NAME:2``."""

    def build(number):
        return {name: {"image": f"{name}:{number}", **more} for name, more in services.items()}

    assert (await deploy(c, **build(1)))["State"] == "succeeded"
    return asyncio.create_task(deploy(c, guarded=guarded, **build(2)))


def list_upgrades(c, name):
    return [task for task in c.tasks(f"shop_{name}") if "swarm-agent-upgrade" in task.service_labels]


def get_image(c, name):
    return c.service(f"shop_{name}").spec.task_template.container_spec.image


def with_action(action, **labels):
    return {**DATA, "deploy": {"update_config": {"failure_action": action}, "labels": labels}}


@pytest.mark.parametrize("action", ["rollback", pytest.param("pause", marks=slow)])
def test_crash_of_a_new_image_on_data_pauses_until_a_person_rolls_back(action):
    async def story(c):
        outcome = await (await begin(c, guarded=action == "pause", db=with_action(action)))
        assert (outcome["State"], outcome["Cause"]) == ("failed", "task_ended")
        assert "swarm-agent.interruptible=true" in outcome["Message"]
        await asyncio.sleep(20)
        assert (c.service("shop_db").update_status.state, get_image(c, "db")) == ("paused", "db:2")
        await c.api("POST", "/swarm-agent/stacks/shop/rollback", {})
        await c.until("the old image", lambda: "" if list_ready(c) == ["db:1"] else "not yet")

    play(story, db_1=Program(), db_2=CRASHING)


@slow
@pytest.mark.parametrize("action", ["rollback", "pause"])
@pytest.mark.parametrize(
    ("labels", "image"), [(PERMIT, {"db_2": CRASHING}), ({}, {})], ids=["label", "image that never ran"]
)
def test_rollback_that_is_permitted_or_safe_happens(action, labels, image):
    async def story(c):
        outcome = await (await begin(c, guarded=action == "pause", db=with_action(action, **labels)))
        assert (outcome["State"], list_ready(c)) == ("rolled back", ["db:1"])

    play(story, db_1=Program(), **image)


@slow
@pytest.mark.parametrize("program", [UPGRADING, QUICK], ids=["upgrading", "ready"])
def test_crash_of_another_service_leaves_a_new_image_on_its_data(program):
    async def story(c):
        outcome = await (await begin(c, db=DATA, web={}))
        assert (outcome["State"], outcome["Service"]) == ("failed", "shop_web")
        await asyncio.sleep(70)
        assert [task.status.state for task in list_upgrades(c, "db")] == [TaskState.RUNNING]

    play(story, db_1=QUICK, db_2=program, web_2=CRASHING)


@slow
def test_requested_rollback_is_refused_only_until_the_new_task_is_ready():
    async def story(c):
        release = await begin(c, guarded=False, db={"volumes": ["data:/var/lib/mysql"]})
        await asyncio.sleep(20)
        with pytest.raises(ApiError, match=r"shop_db .* may still be upgrading its data"):
            await c.api("POST", "/swarm-agent/stacks/shop/rollback", {"DryRun": True})
        assert (await release)["State"] == "succeeded"
        await c.api("POST", "/swarm-agent/stacks/shop/rollback", {})
        assert get_image(c, "db") == "db:1"

    play(story, db_1=QUICK, db_2=UPGRADING)


@slow
def test_rollback_that_keeps_the_image_happens():
    async def story(c):
        assert (await (await begin(c, db=DATA)))["State"] == "succeeded"
        changed = {"db": {**DATA, "image": "db:2", "command": "other"}, "web": {"image": "web:2"}}
        assert (await asyncio.wait_for(deploy(c, guarded=True, **changed), 60))["State"] == "rolled back"

    play(story, db_2=Program(), web_2=CRASHING)


@pytest.mark.parametrize(
    "third",
    [
        {"db": {**DATA, "image": "missing:3"}},
        pytest.param(
            {"db": {**DATA, "image": "db:2", "deploy": {"replicas": 0}}, "web": {"image": "web:2"}},
            marks=slow,
        ),
    ],
    ids=["image that never ran", "no replicas"],
)
def test_next_failure_does_not_return_past_an_image_that_has_run(third):
    async def story(c):
        assert (await (await begin(c, db=DATA)))["State"] == "failed"
        outcome = await deploy(c, guarded=True, **third)
        assert (outcome["State"], get_image(c, "db")) == ("failed", third["db"]["image"])

    play(story, db_1=Program(), db_2=CRASHING, web_2=CRASHING)


@slow
@pytest.mark.parametrize("limit", [0, 1])
def test_short_task_history_keeps_the_evidence(limit):
    async def story(c):
        swarm = await c.api("GET", "/swarm")
        spec = {**swarm["Spec"], "Orchestration": {"TaskHistoryRetentionLimit": limit}}
        await c.api("POST", "/swarm/update", spec, f"version={swarm['Version']['Index']}")
        assert ((await (await begin(c, db=DATA)))["State"], get_image(c, "db")) == ("failed", "db:2")

    play(story, db_1=Program(), db_2=CRASHING)


@slow
def test_volume_of_an_image_is_data():
    async def story(c):
        assert ((await (await begin(c, db={})))["State"], get_image(c, "db")) == ("failed", "db:2")

    config = {"Volumes": {"/data": {}}}
    play(story, db_1=Program(config=config), db_2=Program(runs_s=3, exit_code=1, config=config))


@slow
def test_renamed_service_does_not_return_onto_its_successors_data():
    async def story(c):
        assert (await deploy(c, db={**DATA, "image": "db:1"}))["State"] == "succeeded"
        outcome = await deploy(c, guarded=True, prune=True, store={**DATA, "image": "db:2"})
        assert (outcome["State"], get_image(c, "store")) == ("failed", "db:2")

    play(story, db_1=Program(), db_2=CRASHING)


@slow
def test_removed_service_does_not_return_past_an_image_that_has_run():
    async def story(c):
        assert (await (await begin(c, db=DATA)))["State"] == "failed"
        outcome = await deploy(c, guarded=True, prune=True, web={"image": "web:2"})
        assert (outcome["State"], c.tasks("shop_db")) == ("failed", [])

    play(story, db_1=Program(), db_2=CRASHING, web_2=CRASHING)
