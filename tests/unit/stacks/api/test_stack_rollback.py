"""Rollbacks of stacks on request, through swarmctl and the real controllers."""

import json

import pytest

from swarm_agent.core.api.resolve import content_of
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.stored.records import TaskStatus
from swarm_agent.core.store import Delete, Group
from swarm_agent.images import retention
from swarm_agent.stacks.deployments import history
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

JOB = {"mode": "replicated-job", "restart_policy": {"condition": "none"}}
AFTER_MIGRATION = {"migrate": {"condition": "service_completed_successfully"}}


async def deploy(s, services, *words, **more):
    s.write("compose.yaml", json.dumps({"services": services, **more}))
    lines = await s.deploy(*words)
    assert not lines[-1].startswith("exit"), lines
    return lines


async def roll_back(s, *words):
    return await s.ctl("rollback", "shop", "-d", *words)


def find(s, name):
    return next(iter(s.home.backend.store.services.by("name", f"shop_{name}")), None)


def list_images(s):
    services = s.home.backend.store.services.all()
    return {one.spec.name[5:]: one.spec.task_template.container_spec.image for one in services}


def list_tasks(s, name):
    return list(s.home.backend.store.tasks.by("service", find(s, name).id))


def list_running(s, name):
    revisions = s.home.backend.store.revisions
    running = (task for task in list_tasks(s, name) if task.status.state == TaskState.RUNNING)
    return [revisions.get(task.revision_id).template.container_spec.image for task in running]


def read_secret(s, name):
    store = s.home.backend.store
    (ref,) = store.revisions.get(find(s, name).revision_id).contents
    return store.contents.get(f"{ref.owner}.{ref.number}").data


def end_job(s, name, state):
    """The double's nodes complete every job, so the result is overwritten."""
    backend, job = s.home.backend, find(s, name).job
    for task in list_tasks(s, name):
        if task.iteration == job.iteration:
            backend.put(replace(task, status=TaskStatus(state=state, err="exit 1", timestamp=backend.now())))


async def update(s, name, change):
    shown = await s.home.get(f"/services/shop_{name}")
    change(shown["Spec"])
    path = f"/services/shop_{name}/update?version={shown['Version']['Index']}"
    assert (await s.home.ask("POST", path, shown["Spec"]))[0] == 200
    s.home.backend.settle()


def test_changed_added_and_pruned_services_return_in_one_entry(shop):  # noqa: F811
    async def story(s):
        await deploy(s, {"web": {"image": "web:1"}, "old": {"image": "old:1", "ports": ["80:80"]}})
        await deploy(s, {"web": {"image": "web:2"}, "new": {"image": "new:1", "ports": ["80:80"]}}, "--prune")
        index = s.home.backend.store.index
        planned = await roll_back(s, "--dry-run")
        assert "rollback of stack shop to deployment 1:" in planned
        assert "service shop_new would be removed" in planned
        assert "service shop_old would be created: 1 create" in planned
        assert "Image: web:2 -> web:1" in planned
        assert s.home.backend.store.index == index
        status, answer = await s.home.ask("POST", "/swarm-agent/stacks/shop/rollback", {})
        assert (status, answer["To"], answer["Deployment"]) == (200, 1, 3)
        assert s.home.backend.store.index == index + 1
        assert list_images(s) == {"web": "web:1", "old": "old:1"}
        s.home.backend.settle()
        assert list_running(s, "web") + list_running(s, "old") == ["web:1", "old:1"]
        assert "shop is as it was deployed" in await s.ctl("diff", "shop")
        assert "(rollback to deployment 1)" in await s.ctl("history", "shop")
        assert "nothing would change" in await roll_back(s, "--to", "1")
        await roll_back(s)
        assert list_images(s) == {"web": "web:2", "new": "new:1"}

    shop(story)


def test_rollback_waits_for_its_services(shop):  # noqa: F811
    async def story(s):
        await deploy(s, {"web": {"image": "web:1"}})
        await deploy(s, {"web": {"image": "web:2"}})
        assert (await s.ctl("rollback", "shop", "--timeout", "0")).endswith("exit 4")

    shop(story)


@pytest.mark.parametrize(("answer", "image"), [("y", "web:1"), ("", "web:2")])
def test_terminal_asks_for_confirmation(shop, monkeypatch, answer, image):  # noqa: F811
    monkeypatch.setattr("sys.stdin.isatty", lambda: True)
    monkeypatch.setattr("builtins.input", lambda _question: answer)

    async def story(s):
        await deploy(s, {"web": {"image": "web:1"}})
        await deploy(s, {"web": {"image": "web:2"}})
        await roll_back(s)
        assert list_images(s) == {"web": image}

    shop(story)


@pytest.mark.parametrize("schedule", [{}, {"labels": {"swarm-agent.schedule": "0 3 * * *"}}])
def test_job_does_not_run_again(shop, schedule):  # noqa: F811
    async def story(s):
        for tag in "12":
            job = {"image": f"job:{tag}", "deploy": {**JOB, **schedule}}
            await deploy(s, {"web": {"image": f"web:{tag}"}, "migrate": job})
        before = list_tasks(s, "migrate")
        shown = await roll_back(s)
        assert list_tasks(s, "migrate") == before
        assert list_images(s) == {"web": "web:1", "migrate": "job:1" if schedule else "job:2"}
        assert ("job shop_migrate is not rolled back" in shown) == (not schedule)

    shop(story)


def test_scheduled_run_that_gave_up_is_not_repeated(shop):  # noqa: F811
    policy = {"restart_policy": {"max_attempts": 1}, "labels": {"swarm-agent.schedule": "0 3 * * *"}}

    async def story(s):
        backend = s.home.backend
        for tag in "12":
            await deploy(s, {"report": {"image": f"job:{tag}", "deploy": {**JOB, **policy}}})
        await s.home.ask("POST", "/swarm-agent/services/shop_report/run")
        backend.settle()
        backend.put(replace(list_tasks(s, "report")[0], attempt=1))
        end_job(s, "report", TaskState.FAILED)
        backend.settle()
        (failed,) = list_tasks(s, "report")
        await roll_back(s)
        assert (list_images(s), list_tasks(s, "report")) == ({"report": "job:1"}, [failed])

    shop(story)


def test_deleted_revision_is_restored_behind_a_failed_job(shop):  # noqa: F811
    async def story(s):
        job = {"image": "job:1", "deploy": JOB}
        await deploy(s, {"web": {"image": "web:1", "depends_on": AFTER_MIGRATION}, "migrate": job})
        assert list_running(s, "web") == ["web:1"]
        await deploy(s, {"migrate": {**job, "image": "job:2"}}, "--prune")
        end_job(s, "migrate", TaskState.FAILED)
        assert len(s.home.backend.store.revisions) == 2  # those of the job
        await roll_back(s)
        assert list_running(s, "web") == ["web:1"]
        lines = await deploy(s, {"migrate": {**job, "image": "job:2"}})
        assert lines == ["service shop_migrate updated"], "the next deployment retries the job"

    shop(story)


def test_revision_that_never_ran_stays_behind_its_job(shop):  # noqa: F811
    async def story(s):
        nowhere = {**JOB, "placement": {"constraints": ["node.hostname == none"]}}
        for tag, job in (("1", JOB), ("2", nowhere), ("3", nowhere)):
            web = {"image": f"web:{tag}", "depends_on": AFTER_MIGRATION}
            await deploy(s, {"web": web, "migrate": {"image": f"job:{tag}", "deploy": job}})
        assert "deployment 2 is skipped, because it never started shop_web" in await roll_back(s, "--dry-run")
        await roll_back(s, "--to", "2")
        assert (list_images(s)["web"], list_running(s, "web")) == ("web:2", ["web:1"])

    shop(story)


SECRET = {"secrets": {"key": {"file": "key.txt"}}}
WITH_KEY = {"web": {"image": "web:1", "secrets": ["key"]}}


def test_earlier_version_of_a_secret_is_used_until_the_next_deployment(shop):  # noqa: F811
    async def story(s):
        await deploy(s, WITH_KEY, **SECRET)
        s.write("key.txt", "two")
        await deploy(s, WITH_KEY, **SECRET)
        assert "version of secret shop_key: 2 -> 1" in await roll_back(s)
        store = s.home.backend.store
        assert (read_secret(s, "web"), content_of(store, next(store.secrets.all()))) == (b"one", b"two")
        await deploy(s, WITH_KEY, **SECRET)
        assert read_secret(s, "web") == b"two"

    shop(story)


def test_secret_rotated_outside_a_deployment_stays(shop):  # noqa: F811
    async def story(s):
        await deploy(s, WITH_KEY, **SECRET)
        await deploy(s, {"web": {**WITH_KEY["web"], "image": "web:2"}}, **SECRET)
        status, _ = await s.home.ask("POST", "/swarm-agent/secrets/shop_key/versions", {"Data": "bmV3"})
        assert status == 201
        s.home.backend.settle()
        assert "secret shop_key was rotated since, so version 2 is used" in await roll_back(s)
        assert (list_running(s, "web"), read_secret(s, "web")) == (["web:1"], b"new")

    shop(story)


@pytest.mark.parametrize("completes", [True, False])
def test_deployment_that_started_only_with_a_rotated_secret_is_a_target(shop, completes):  # noqa: F811
    async def story(s):
        nowhere = {**JOB, "placement": {"constraints": ["node.hostname == none"]}}
        for tag, job in (("1", JOB), ("2", nowhere), ("3", nowhere)):
            web = {"image": f"web:{tag}", "depends_on": AFTER_MIGRATION, "secrets": ["key"]}
            await deploy(s, {"web": web, "migrate": {"image": f"job:{tag}", "deploy": job}}, **SECRET)
            if tag == "2":
                await s.home.ask("POST", "/swarm-agent/secrets/shop_key/versions", {"Data": "bmV3"})
                if completes:
                    end_job(s, "migrate", TaskState.COMPLETE)
                s.home.backend.settle()
        serving = "web:2" if completes else "web:1"
        assert list_running(s, "web") == [serving]
        await roll_back(s)
        assert (list_images(s)["web"], list_running(s, "web")) == (serving, [serving])

    shop(story)


def test_missing_secret_refuses_the_whole_rollback(shop):  # noqa: F811
    async def story(s):
        await deploy(s, {"api": {"image": "api:1"}, **WITH_KEY}, **SECRET)
        await deploy(s, {"api": {"image": "api:2"}, "web": {"image": "web:2"}})
        assert (await s.home.ask("DELETE", "/secrets/shop_key"))[0] == 204
        assert "service shop_web cannot be restored: secret not found: shop_key" in await roll_back(s)
        assert list_images(s) == {"api": "api:2", "web": "web:2"}
        await s.home.ask("POST", "/secrets/create", {"Name": "shop_key", "Data": "bmV3"})
        assert "secret shop_key was removed and created again" in await roll_back(s)
        assert read_secret(s, "web") == b"new"

    shop(story)


def test_missing_version_is_named(shop):  # noqa: F811
    async def story(s):
        await deploy(s, WITH_KEY, **SECRET)
        s.write("key.txt", "two")
        await deploy(s, WITH_KEY, **SECRET)
        first = min(s.home.backend.store.contents.all(), key=lambda one: one.number)
        await s.home.backend.propose((Group("", (Delete("content", first.id, first.version),)),))
        assert "secret shop_key has no version 1; existing versions: 2" in await roll_back(s)

    shop(story)


def test_changes_by_hand_are_announced(shop):  # noqa: F811
    async def story(s):
        await deploy(s, {"web": {"image": "web:1"}})
        spec = {"Name": "shop_own", "Labels": {"com.docker.stack.namespace": "shop"}}
        await s.home.ask(
            "POST", "/services/create", {**spec, "TaskTemplate": {"ContainerSpec": {"Image": "a:1"}}}
        )
        await deploy(s, {"web": {"image": "web:2"}})
        await update(s, "web", lambda spec: spec["Mode"]["Replicated"].update(Replicas=3))
        shown = await roll_back(s)
        assert "service shop_web was changed after its last deployment" in shown
        assert "service shop_own is not removed, because it was not created by a deployment" in shown
        assert (list_images(s), list_running(s, "web")) == ({"web": "web:1", "own": "a:1"}, ["web:1"])

    shop(story)


def test_volume_labels_stay(shop):  # noqa: F811
    label = "swarm-agent.volume.on-drain"

    async def story(s):
        db = {"image": "db:1", "volumes": ["data:/data"]}
        await deploy(s, {"db": db}, volumes={"data": {}})
        newer = {**db, "image": "db:2", "deploy": {"labels": {label: "move"}}}
        await deploy(s, {"db": newer}, volumes={"data": {}})
        assert "keeps its labels" in await roll_back(s)
        assert (list_images(s), find(s, "db").spec.labels[label]) == ({"db": "db:1"}, "move")

    shop(story)


def test_failed_and_current_deployments_are_not_offered(shop):  # noqa: F811
    async def story(s):
        for tag in range(1, 5):
            await deploy(s, {"web": {"image": f"web:{tag}"}})
        (stack,) = s.home.backend.store.stacks.all()
        *good, bad, current = stack.deployments
        s.home.backend.put(replace(stack, deployments=(*good, replace(bad, state="rolled back"), current)))
        assert "choose a deployment with --to (restorable: 1, 2)" in await roll_back(s, "--to", "9")
        output = await roll_back(s)
        assert "deployment 3 is skipped, because it has failed" in output
        assert list_images(s) == {"web": "web:2"}

    shop(story)


def test_only_the_latest_deployments_are_restorable(shop, monkeypatch):  # noqa: F811
    async def story(s):
        assert "stack shop not found" in await roll_back(s)
        for tag in range(1, 9):
            await deploy(s, {"web": {"image": f"web:{tag}"}})
            assert tag > 1 or "has no earlier deployment" in await roll_back(s)
        assert "deployment 2 of stack shop is no longer kept" in await roll_back(s, "--to", "2")
        assert "(restorable: 3, 4, 5, 6, 7)" in await roll_back(s, "--to", "9")
        assert "must be the number of a deployment" in await roll_back(s, "--to", "0")
        specs = retention.list_restorable_specs(s.home.backend.store.stacks.all())
        assert [spec.task_template.container_spec.image[-1] for spec in specs] == list("345678")
        for body in ({"To": -1}, {"To": "1"}, {"to": 1}, []):
            assert (await s.home.refusal("POST", "/swarm-agent/stacks/shop/rollback", body))[0] == 400
        monkeypatch.setattr(history, "MAX_STACK_BYTES", 1)
        await deploy(s, {"web": {"image": "web:9"}})
        assert "(restorable: 8)" in await roll_back(s, "--to", "7")

    shop(story)
