"""The authors, images and addresses in a stack's history, and rollbacks that are bound to their preview."""

import asyncio
import json
import pwd

import pytest

from swarm_agent.core.api.leader.execute import serve
from swarm_agent.core.manager.audit import AuditLog
from swarm_agent.core.objects.commands import RollBackStack
from swarm_agent.core.objects.stored.deployment_records import LEADER
from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from swarm_agent.core.rpc.messages import Order
from swarm_agent.stacks.deployments import history
from tests.unit.access.identity_bed import Clients
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api.test_stack_rollback import deploy, find, list_images, roll_back, update
from tests.unit.stacks.api.test_stacks import shop  # noqa: F401

STACK = "/swarm-agent/stacks/shop"
BUILDS = [f"web:latest@sha256:{digit * 64}" for digit in "ab"]
ROUTE = {"swarm-agent.http.hosts": "shop.example.com,www.example.com", "swarm-agent.http.port": "80"}


async def deploy_builds(s):
    for image in BUILDS:
        await deploy(s, {"web": {"image": image, "deploy": {"labels": ROUTE}}, "db": {"image": "db:1"}})


def test_history_has_authors_builds_and_addresses(shop, tmp_path):  # noqa: F811
    async def story(s):
        audit = AuditLog(s.home.backend.store, tmp_path)
        await deploy_builds(s)
        await roll_back(s)
        first, second, third, address = (await s.ctl("history", "shop")).splitlines()
        (by,) = {entry.by for entry in audit.entries}
        assert first.endswith(f"  by {by}  images: db:1, web:latest@sha256:aaaaaaaaaaaa")
        assert second.endswith(f"service shop_web updated  by {by}  images: web:latest@sha256:bbbbbbbbbbbb")
        assert third.endswith(f"(rollback to deployment 1)  by {by}  images: web:latest@sha256:aaaaaaaaaaaa")
        assert address == "shop_web: https://shop.example.com https://www.example.com"

    shop(story)


def test_terminal_shows_columns(shop, monkeypatch):  # noqa: F811
    async def story(s):
        await deploy_builds(s)
        monkeypatch.setenv("COLUMNS", "200")
        for module in ("stacks.history", "terminal"):
            monkeypatch.setattr(f"swarm_agent.cli.{module}.is_terminal", lambda: True)
        head, _, second, _ = (await s.ctl("history", "shop")).splitlines()
        assert head.split() == ["NUMBER", "DEPLOYED", "CHANGES", "BY", "IMAGES"]
        assert second.split()[2:4] == ["web", "updated"]
        assert pwd.getpwnam(second.split()[-4])
        assert second.split()[-3:] == ["on", "host1", "web:latest@sha256:bbbbbbbbbbbb"]

    shop(story)


def test_images_are_limited_and_outlive_the_specs(shop, monkeypatch):  # noqa: F811
    monkeypatch.setattr(history, "MAX_IMAGES", 2)
    monkeypatch.setattr(history, "RESTORABLE", 2)
    monkeypatch.setattr(history, "ALWAYS_RESTORABLE", 1)

    async def story(s):
        await deploy(s, {name: {"image": f"{name[0]}:1"} for name in ("a", "a2", "b", "c")})
        for image in ("a:2", "a:3"):
            await deploy(s, {"a": {"image": image}})
        assert not (await s.home.get(STACK))["Deployments"][0]["Restorable"]
        assert "images: a:1, b:1 and 1 more\n" in await s.ctl("history", "shop")

    shop(story)


def restrict(backend):
    """Give the stack a policy, without which its deployer cannot change it."""
    backend.put(
        StackPolicy(id="shop", spec=PolicySpec(images=("docker.io/library/web", "docker.io/library/db")))
    )


def test_account_is_recorded_and_hidden_like_the_client(shop, monkeypatch):  # noqa: F811
    async def story(s):
        restrict(s.home.backend)
        await deploy(s, {"web": {"image": "web:1"}})
        clients = Clients(s.home.backend)
        (deployment,) = (await clients.get("admin", STACK))["Deployments"]
        assert deployment["Author"] == "alice on host1"
        assert ["process" in deployment[key] for key in ("By", "Author")] == [True, False]
        assert "alice" not in json.dumps(await clients.get("viewer", STACK))

    monkeypatch.setattr(pwd, "getpwuid", lambda uid: pwd.struct_passwd(("alice", "", uid, 0, "", "/", "")))
    shop(story)


def test_only_readers_of_the_audit_log_see_clients(shop):  # noqa: F811
    async def story(s):
        backend = s.home.backend
        restrict(backend)
        for image in BUILDS:
            await deploy(s, {"web": {"image": image}})
        clients, client = Clients(backend), "alice at 192.0.2.7 on host2"
        for number, by in enumerate((client, LEADER), 1):  # the hosts take no restricted tasks
            assert (await serve(backend, Order(RollBackStack("shop", to=number), by))).status == 200
        status, text = await clients.call("deployer", "POST", f"{STACK}/rollback", {"To": 1})
        assert status == 200, text
        full = [client, "the leader", "identity deployer on host1"]
        reduced = ["an admin", "the leader", "identity deployer"]
        for name, expected in (
            ("admin", full),
            ("auditor", full),
            ("deployer", reduced),
            ("viewer", reduced),
        ):
            stack = await clients.get(name, STACK)
            assert [one["By"] for one in stack["Deployments"][-3:]] == expected
            assert ("192.0.2.7" in json.dumps(stack)) == (expected is full)

    shop(story)


async def deploy_again(s):
    await deploy(s, {"cache": {"image": "cache:1"}})


async def update_other_service(s):
    await update(s, "db", lambda spec: spec["Labels"].update(a="b"))


async def remove_service(s):
    await s.home.ask("DELETE", "/services/shop_db")


async def rotate_secret(s):
    assert (await s.home.ask("POST", "/swarm-agent/secrets/shop_key/versions", {"Data": "eA=="}))[0] < 300


async def create_stack_again(s):
    await s.ctl("rm", "shop")
    await deploy_builds(s)


async def preview(s):
    for image in BUILDS:
        services = {"web": {"image": image}, "db": {"image": "db:1", "secrets": ["key"]}}
        await deploy(s, services, secrets={"key": {"file": "key.txt"}})
    _, plan = await s.home.ask("POST", f"{STACK}/rollback", {"DryRun": True})
    return {"To": plan["To"], "Fingerprint": plan["Fingerprint"]}


@pytest.mark.parametrize(
    "change", [deploy_again, update_other_service, remove_service, rotate_secret, create_stack_again]
)
def test_rollback_of_a_changed_stack_is_refused(shop, change):  # noqa: F811
    async def story(s):
        request = await preview(s)
        await change(s)
        index = s.home.backend.store.index
        status, answer = await s.home.ask("POST", f"{STACK}/rollback", request)
        assert (status, "has changed since the preview" in answer["message"]) == (409, True)
        assert s.home.backend.store.index == index

    shop(story)


def test_change_during_the_commit_is_noticed(shop):  # noqa: F811
    async def story(s):
        request, backend, web = await preview(s), s.home.backend, find(s, "web")
        changed = replace(web, spec=replace(web.spec, labels={**web.spec.labels, "a": "b"}))
        backend.before_write = lambda: backend.put(changed)
        assert (await s.home.ask("POST", f"{STACK}/rollback", request))[0] == 409
        assert list_images(s)["web"] == BUILDS[1]

    shop(story)


def test_progress_and_other_stacks_keep_a_preview_valid(shop):  # noqa: F811
    async def story(s):
        request, backend = await preview(s), s.home.backend
        backend.put(replace(find(s, "web"), update_status=None))
        assert "service other_web created" in await s.ctl("deploy", "other", "-d")
        assert (await s.home.ask("POST", f"{STACK}/rollback", request))[0] == 200
        assert list_images(s)["web"] == BUILDS[0]
        assert (await s.home.ask("POST", f"{STACK}/rollback", request))[0] == 409

    shop(story)


def test_swarmctl_refuses_a_change_made_during_its_question(shop, monkeypatch):  # noqa: F811
    async def story(s):
        def confirm(_question):
            asyncio.run_coroutine_threadsafe(update_other_service(s), loop).result(60)
            return "y"

        loop = asyncio.get_running_loop()
        await deploy_builds(s)
        monkeypatch.setattr("sys.stdin.isatty", lambda: True)
        monkeypatch.setattr("builtins.input", confirm)
        output = await roll_back(s)
        assert output.endswith("has changed since the preview: review the rollback again\nexit 2"), output
        assert list_images(s)["web"] == BUILDS[1]

    shop(story)
