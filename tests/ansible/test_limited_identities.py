"""A deployer runs the same tasks as an admin, with their owner and their rotated secrets."""

import asyncio

from ansible_collections.swarm.cluster.plugins.module_utils._declaration import KEY

from swarm_agent.core.objects.stored.policy_records import PolicySpec, StackPolicy
from tests.ansible.in_process import Modules
from tests.lib.ansible_modules import run_module
from tests.unit.access.identity_bed import Clients
from tests.unit.core.api.backend_double import play

COMMON = {"resolve_image": "never", "owner": "shop"}


def run_as(tmp_path, capsys, identity, story):
    """Call ``story`` with the functions that run a module as an admin and as the identity."""

    async def prepare(home):
        clients, modules, path = Clients(home.backend), Modules(home, capsys), f"{home.path}2"
        clients.add_releaser("web")
        policy = PolicySpec(images=("docker.io/shop",), secrets=("key",))
        home.backend.put(StackPolicy(id="shop", spec=policy))

        async def admin(module, **options):
            result = await modules.run(module, **options)
            assert not result.get("failed"), result["msg"]
            home.backend.settle()

        async def limited(module, **options):
            result = await asyncio.to_thread(run_module, capsys, path, module, **options, **{KEY: {}})
            home.backend.settle()
            return result

        async with clients.listen(identity, path):
            await admin("swarm_secret", name="key", data="first")
            await story(admin, limited)

    play(tmp_path, prepare)


def test_deployer_of_a_service_releases_it_once_an_admin_has_rotated_its_secret(tmp_path, capsys):
    task = {**COMMON, "name": "web", "secrets": [{"secret_name": "key"}], "wait": False}

    async def story(admin, ci):
        await admin("swarm_service", image="shop/web:1", **task)
        await admin("swarm_secret", name="key", data="second")
        refused = await ci("swarm_service", image="shop/web:2", **task)
        assert "Labels.swarm-agent.secret.key: only an admin" in refused["msg"]
        await admin("swarm_service", image="shop/web:1", **task)
        for check, changed in ((True, True), (False, True), (False, False)):
            result = await ci("swarm_service", image="shop/web:2", check=check, **task)
            assert (result.get("msg"), result["changed"], result["warnings"]) == (None, changed, [])
        result = await ci("swarm_leftovers", owner="shop", prune=True, run={"gaps": [], "declared": []})
        assert (result.get("msg"), result["changed"], len(result["gaps"])) == (None, False, 1)
        assert "only an admin" in result["warnings"][0]

    run_as(tmp_path, capsys, "ci", story)


def test_deployer_of_a_stack_follows_its_external_secret(tmp_path, capsys):
    file = {"services": {"web": {"image": "shop/web:1", "secrets": ["key"]}}}
    task = {**COMMON, "name": "shop", "compose": [{**file, "secrets": {"key": {"external": True}}}]}

    async def story(admin, deployer):
        async def deploy(**options):
            result = await deployer("swarm_stack", detach=True, **task, **options)
            assert not result.get("failed"), result["msg"]
            return result["changed"], any("is not recorded" in text for text in result["warnings"])

        assert [await deploy(check=True), await deploy(), await deploy()] == [(True, True)] * 2 + [
            (False, False)
        ]
        await admin("swarm_secret", name="key", data="second")
        assert [await deploy(), await deploy()] == [(True, False), (False, False)]

    run_as(tmp_path, capsys, "deployer", story)
