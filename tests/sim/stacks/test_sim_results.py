"""The leader stores a result for each service of a deployment, and rollbacks return to what has worked."""

import asyncio

import pytest

from swarm_agent.cli.stacks.history import _describe_changes
from swarm_agent.core.objects.stored.records import Stack
from swarm_agent.images import retention
from swarm_agent.stacks.deployments import history
from swarm_agent.stacks.deployments.targets import list_protected_specs
from swarm_agent.stacks.leader import watcher
from tests.lib.fake_engine import Program
from tests.sim.stacks import test_sim_stack_rollback as cluster
from tests.sim.stacks.test_sim_outcomes import STACK, deploy, play, release, routed, service, wait
from tests.sim.stacks.test_sim_rollback_target import preview, start


def pair(api, web):
    return service("api", api), service("web", web)


def read_stored(c, number):
    (entry,) = (one for one in c.store.stacks.get("shop").deployments if one.number == number)
    return {name[5:]: (one.result.state, one.result.cause) for name, one in entry.services.items()}


def list_images(c):
    return {one.spec.name[5:]: one.spec.task_template.container_spec.image for one in c.store.services.all()}


@pytest.mark.slow
@pytest.mark.parametrize("guarded", [False, True])
def test_rollback_skips_a_deployment_that_repaired_only_one_of_two_services(guarded):
    async def story(c):
        await start(c, *pair("web:1", "web:1"))
        await release(c, *pair("crashes:1", "crashes:1"))
        outcome = await release(c, *pair("web:2", "crashes:1"))
        found = [(one["State"], one["Cause"], one["Deployment"]) for one in outcome["Results"]]
        assert found == [("succeeded", "", 3), ("failed", "task_ended", 2)]
        outcome = await release(c, *pair("web:2", "crash:1" if guarded else "web:2"), guarded=guarded)
        if guarded:
            assert (outcome["State"], outcome["Cause"]) == ("rolled back", "task_ended")
        else:
            warning = "deployment 3 is skipped, because it has the shop_web that failed in deployment 2"
            assert warning in (await c.api("POST", f"{STACK}/rollback", {}))["Warnings"]
        assert list_images(c) == {"api": "web:1", "web": "web:1"}

    play(story)


@pytest.mark.slow
def test_unchanged_deployment_warns_of_no_rollback_only_before_its_success():
    async def story(c):
        async def list_warnings():
            body = {"Spec": {"Services": [service("web", "web:1")]}, "RollbackOnFailure": True}
            return str((await c.api("POST", f"{STACK}/deploy", body))["Warnings"])

        await deploy(c, service("web", "web:1"))
        assert "continues without an automatic rollback" in await list_warnings()
        await asyncio.sleep(60)
        assert "rollback" not in await list_warnings()

    play(story)


def test_last_good_deployment_outlives_the_history_with_its_image_and_secret(monkeypatch):
    monkeypatch.setattr(history, "KEPT_DEPLOYMENTS", 3)
    monkeypatch.setattr(history, "RESTORABLE", 2)
    monkeypatch.setattr("swarm_agent.core.control.orchestrator.content_rollout.KEPT_VERSIONS", 1)

    async def deploy_with_secret(c, image, data, *others):
        labels = {"com.docker.stack.namespace": "shop"}
        reference = {"SecretName": "shop_key", "File": {"Name": "key"}}
        web = service("web", image, {"swarm-agent.secrets": "track"}, Container={"Secrets": [reference]})
        spec = {"Services": [web, *others], "Secrets": [{"Name": "shop_key", "Data": data, "Labels": labels}]}
        await c.api("POST", f"{STACK}/deploy", {"Spec": spec})
        await asyncio.sleep(8)

    async def story(c):
        await deploy_with_secret(c, "web:1", "MQ==")
        await c.api("DELETE", "/services/shop_web")  # with the revision that has the first version
        for data in ("Mg==", "Mw==", "Mw==", "Mw==", "Mw=="):
            image = ("crash:1", "crashes:1")[c.store.stacks.get("shop").deployments[-1].number % 2]
            await deploy_with_secret(c, image, data, service("added", "web:2"))
        assert [one.number for one in c.store.stacks.get("shop").deployments] == [1, 4, 5, 6]
        needed = retention.list_needed(c.store, list_protected_specs(c.store))
        assert any(image.endswith("web:1") for image in needed)
        assert (await c.api("GET", "/swarm-agent/secrets/shop_key/versions"))[0]["Stacks"] == ["shop"]
        assert (await c.api("POST", f"{STACK}/rollback", {}))["To"] == 1
        (version,) = c.store.revisions.get(c.service("shop_web").revision_id).contents
        assert (list_images(c), version.number) == ({"web": "web:1"}, 1)

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize(("recovers", "state"), [(False, "failed"), (True, "succeeded")])
def test_crash_before_the_deployment_ends_counts_unless_the_task_recovers(recovers, state):
    async def story(c):
        engine = c["m1"].engine
        engine.registry["worker:1"] = Program(runs_s=20, exit_code=1)
        engine.registry["site:1"] = Program(listens_after_s=28)  # the worker's successor runs by then
        await start(c, routed("web:1"), service("worker", "web:1"))
        change = await deploy(c, routed("site:1"), service("worker", "worker:1"))
        await asyncio.sleep(5)
        if recovers:
            engine.registry["worker:1"] = engine.images["worker:1"] = Program()
        assert (await wait(c, change))["State"] == state

    play(story)


@pytest.mark.slow
def test_release_that_was_replaced_before_it_had_worked_is_skipped(monkeypatch):
    monkeypatch.setattr("swarm_agent.cli.stacks.history.is_terminal", lambda: True)

    async def story(c):
        await start(c, service("web", "web:1"))
        await deploy(c, service("web", "large:1"))
        await release(c, service("web", "web:2"))
        plan = await preview(c)
        warning = "deployment 2 is skipped, because it was replaced before shop_web had worked"
        assert (plan["To"], plan["Warnings"]) == (1, [warning])
        rows = map(_describe_changes, (await c.api("GET", STACK))["Deployments"])
        assert [row.endswith("(unproven)") for row in rows] == [False, True, False]
        with pytest.raises(Exception, match=r"\(restorable: 1, 2\); unproven: 2"):
            await preview(c, To=9)

    play(story)


@pytest.mark.slow
def test_release_without_replicas_is_good_although_it_was_changed_at_once():
    async def story(c):
        await start(c, service("web", "web:1"))
        await deploy(c, service("web", "web:2") | {"Mode": {"Replicated": {"Replicas": 0}}})
        await c.update("shop_web", lambda spec: spec["TaskTemplate"]["ContainerSpec"].update(Image="web:1"))
        await asyncio.sleep(10)
        assert read_stored(c, 2)["web"] == ("succeeded", "")

    play(story)


@pytest.mark.slow
def test_service_that_has_long_been_broken_does_not_take_the_others_back(monkeypatch):
    monkeypatch.setattr("swarm_agent.stacks.deployments.targets.MAX_UNDONE", 1)

    async def story(c):
        await start(c, *pair("web:1", "web:1"))
        for api in ("web:1", "web:2", "web:1", "web:2"):
            await release(c, *pair(api, "crashes:1"))
        plan = await preview(c)
        assert (plan["To"], "but no recent deployment worked better" in plan["Warnings"][0]) == (4, True)

    play(story)


@pytest.mark.slow
@pytest.mark.parametrize("guarded", [False, True])
def test_service_that_stays_broken_does_not_make_an_unproven_release_the_target(guarded):
    async def story(c):
        await release(c, *pair("web:1", "crashes:1"))
        await release(c, *pair("web:2", "crashes:1"))
        await deploy(c, *pair("large:1", "crashes:1"))
        await deploy(c, *pair("crashes:1", "crashes:1"), guarded=guarded)
        returns_to = c.store.stacks.get("shop").deployments[-1].returns_to
        assert (returns_to if guarded else (await preview(c))["To"]) == 2

    play(story)


@pytest.mark.slow
def test_unproven_deployments_do_not_count_towards_the_limit(monkeypatch):
    monkeypatch.setattr("swarm_agent.stacks.deployments.targets.MAX_UNDONE", 1)

    async def story(c):
        await start(c, service("web", "web:1"))
        for image in ("large:1", "silent:1", "large:1"):
            await deploy(c, service("web", image))
        assert (await preview(c))["To"] == 1

    play(story)


@pytest.mark.slow
def test_result_is_one_write_and_then_costs_nothing():
    async def story(c):
        await start(c, *pair("web:1", "web:1"))
        await asyncio.sleep(2)
        await deploy(c, *pair("web:2", "late:1"))
        writes = []
        c.store.watch(lambda index, _changes: writes.append(index), Stack)
        await asyncio.sleep(80)
        assert (len(writes), set(read_stored(c, 2).values())) == (1, {("succeeded", "")})
        assert not watcher.compute_delay_s(c.store.stacks.get("shop"), c.store.now + 80 * 10**9)

    play(story)


@pytest.mark.slow
def test_new_leader_stores_the_results():
    async def story(c):
        await cluster.deploy(
            c, cluster.service("api", "crash:1"), cluster.service("web", "web:1"), guarded=False
        )
        old = c.leader()
        await old.kill()
        await c.any_leader(besides=old.name)
        expected = {"api": ("failed", "task_ended"), "web": ("succeeded", "")}
        await c.until("the results", lambda: "" if read_stored(c, 1) == expected else str(read_stored(c, 1)))

    cluster.play(story, managers=3)


@pytest.mark.slow
def test_crashes_after_long_runs_do_not_keep_a_release_open():
    async def story(c):
        c["m1"].engine.registry["leaks:1"] = Program(runs_s=63, exit_code=1)
        web = service("web", "leaks:1", UpdateConfig={"Monitor": 20 * 10**9})
        await start(c, web)
        await asyncio.sleep(2)
        writes = []
        c.store.watch(lambda index, _changes: writes.append(index), Stack)
        await asyncio.sleep(140)  # the third task is running
        assert (writes, read_stored(c, 1)) == ([], {"web": ("succeeded", "")})
        assert (await wait(c, await deploy(c, web), seconds=10))["State"] == "succeeded"

    play(story)
