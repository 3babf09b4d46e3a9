"""A missing variable or env file replaces no deployed value, unless the client allows that."""

import json

import pytest

from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api import test_relative_mounts
from tests.unit.stacks.api.test_incomplete_checkouts import deploy, read_directly

run = test_relative_mounts.run
LOST = "would lose the deployed values of"
ADVICE = "--allow-empty .env"
TYPED = {
    "ports": ["${PORT:-8080}:80"],
    "init": "${INIT:-true}",
    "restart": "${RESTART:-always}",
    "deploy": {"replicas": "${COUNT:-1}", "resources": {"limits": {"memory": "${MEMORY:-1g}"}}},
}


def write(shop, fields, others=(), **top):
    services = {"web": {"image": "a", **fields}, **dict(others)}
    shop.write("compose.yaml", json.dumps({"services": services, **top}, indent=1))


async def deploy_and_lose_env_file(shop, fields, variables="PW=hush\nDATA=/srv/shop", others=(), **top):
    shop.write("app.env", "URL=pg://app:${PW:-changeme}@db")
    shop.write(".env", variables)
    write(shop, fields, others, **top)
    assert "shop_web created" in await deploy(shop)
    (shop.folder / ".env").unlink()


def forget_inputs(shop):
    """Leave the stack as 0.12.0 stored it."""
    stack = shop.home.backend.store.stacks.get("shop")
    shop.home.backend.put(replace(stack, spec=replace(stack.spec, inputs=None)))


@pytest.mark.parametrize(
    ("fields", "named", "variable"),
    [
        ({"environment": {"PW": "${PW}"}}, "PW", "PW"),
        ({"environment": ["URL=pg://app:${PW}@db/$never"]}, "URL", "PW"),
        ({"environment": {"PW": "${PW:-changeme}", "SAME": "${OTHER:-a}"}, **TYPED}, "PW", "PW"),
        ({"env_file": "app.env"}, "URL", "PW"),
        ({"command": "redis-server --requirepass ${PW} --save 1"}, "command", "PW"),
        ({"command": "serve ${PW:+--auth}"}, "command", "PW"),
        ({"image": "a:${PW}"}, "image", "PW"),
        ({"deploy": {"labels": {"a": "x${PW}"}}}, "deploy labels a", "PW"),
        ({"volumes": ["${DATA}/db:/db"]}, "mount /db", "DATA"),
        ({"volumes": ["./a${DATA}:/db"]}, "mount /db", "DATA"),
        ({"volumes": ["${DATA:-./data}:/db"], **TYPED}, "mount /db", "DATA"),
    ],
)
def test_missing_variable_is_refused_with_and_without_a_record(run, fields, named, variable):
    async def story(shop):
        await deploy_and_lose_env_file(shop, fields)
        before, recorded = shop.service.spec, await deploy(shop)
        assert f"variable {variable} is not set, but its value is deployed" in recorded
        forget_inputs(shop)
        inferred = await deploy(shop, "--yes")
        assert f"services.web: {LOST} {named}, because variable {variable} is not set" in inferred
        for output in (recorded, inferred):
            assert ("hush" in output, "never" in output) == (False, False)
        assert ADVICE in inferred
        assert shop.service.spec == before

    run(story)


@pytest.mark.parametrize(
    ("fields", "top", "variable"),
    [
        (TYPED, {}, "PORT=81"),
        (TYPED, {}, "COUNT=2"),
        ({"configs": ["c"]}, {"configs": {"c": {"content": "password ${PW:-none}"}}}, "PW=hush"),
        ({"env_file": "${STAGE:-app}.env"}, {}, "STAGE=live"),
    ],
)
def test_any_field_is_protected_until_the_loss_is_allowed(run, fields, top, variable):
    async def story(shop):
        shop.write("live.env", "URL=live")
        await deploy_and_lose_env_file(shop, fields, variable, **top)
        refusal = f"variable {variable.partition('=')[0]} is not set, but"
        assert refusal in await deploy(shop, "--only", "web")
        assert refusal in (await read_directly(shop))[1]["message"]
        assert "shop_web updated" in await deploy(shop, "--allow-empty", ".env")
        assert "nothing has changed" in await deploy(shop)

    run(story)


@pytest.mark.parametrize("environment", [["PW"], {"PW": "${PW}"}])
def test_variable_of_another_shell_is_refused_unless_it_is_empty(run, monkeypatch, environment):
    async def story(shop):
        write(shop, {"environment": environment})
        monkeypatch.setenv("PW", "hush")
        await deploy(shop)
        monkeypatch.delenv("PW")
        assert "variable PW is not set" in (output := await deploy(shop))
        assert output.endswith("exit 2")
        monkeypatch.setenv("PW", "")
        assert "shop_web updated" in await deploy(shop)

    run(story)


@pytest.mark.parametrize(
    ("text", "is_like_empty"),
    [("${N:-1}", True), ("${N:-1} ${N:-2} ${N:+3}", True), ("${N-1}", False), ("${N:-1} ${N}", False)],
)
def test_advice_returns_to_the_default(run, monkeypatch, text, is_like_empty):
    async def story(shop):
        write(shop, {"environment": {"A": text}})
        monkeypatch.setenv("N", "0")
        await deploy(shop)
        monkeypatch.delenv("N")
        output = await deploy(shop)
        assert ('once with N set to ""' in output, ADVICE in output) == (is_like_empty, not is_like_empty)
        with monkeypatch.context() as patch:
            if is_like_empty:
                patch.setenv("N", "")
            assert "shop_web updated" in await deploy(shop, *(() if is_like_empty else ADVICE.split()))
        assert "nothing has changed" in await deploy(shop)

    run(story)


@pytest.mark.parametrize("was_set", [False, True])
def test_rollback_restores_the_variables_that_are_needed(run, monkeypatch, was_set):
    async def deploy_with(shop, is_set, *words):
        with monkeypatch.context() as patch:
            if is_set:
                patch.setenv("COUNT", "2")
            return await deploy(shop, *words)

    async def story(shop):
        write(shop, TYPED)
        await deploy_with(shop, was_set)
        assert "shop_web updated" in await deploy_with(shop, not was_set, "--allow-empty", ".env")
        assert "shop_web" in await shop.run("rollback", "shop", "--to", "1", "--detach")
        assert ("variable COUNT is not set" if was_set else "nothing has changed") in await deploy(shop)

    run(story)


def test_variable_that_only_the_env_file_refers_to_is_missed_too(run, monkeypatch):
    async def story(shop):
        shop.write(".env", "URL=pg://app:${PW}@db")
        monkeypatch.setenv("PW", "hush")
        await shop.mount(more="environment: {URL: '${URL}'}")
        monkeypatch.delenv("PW")
        assert "variable PW is not set, but" in await deploy(shop)
        assert "shop_web updated" in await deploy(shop, "--allow-empty", ".env")
        shop.write(".env", "URL=pg://app:${PW}@other")
        assert "shop_web updated" in await deploy(shop)

    run(story)


def test_modules_refuse_an_env_file_that_they_were_not_given(run, capsys):
    async def story(shop):
        await deploy_and_lose_env_file(shop, {"environment": {"PW": "${PW:-changeme}"}})
        shop.write(".env", "PW=hush")
        modules = Modules(shop.home, capsys)
        stack = {"name": "shop", "compose": [str(shop.folder / "compose.yaml")], "resolve_image": "never"}
        listed = await modules.run("swarm_workloads", owner="inventory", stacks=[{**stack, "adopt": True}])
        for result in (listed, await modules.run("swarm_stack", **stack)):
            assert "variable PW is not set" in result["msg"]
        stack["detach"] = True
        assert not (await modules.run("swarm_stack", env_files=[str(shop.folder / ".env")], **stack))[
            "changed"
        ]
        assert (await modules.run("swarm_stack", allow_empty=[".env"], **stack))["changed"]

    run(story)


def test_default_may_be_edited_if_the_last_deployment_had_its_value(run):
    async def story(shop):
        fields = {"image": "a:${TAG:-1}", "environment": {"URL": "${HOST:-db}/1"}, "env_file": "own.env"}
        fields["volumes"] = ["${DATA:-./data}:/db"]
        shop.write("own.env", "A=1\nB=${A}\nC=${UNSET:-1}")
        await deploy_and_lose_env_file(shop, fields, "HOST=db")
        shop.write("own.env", "A=2\nB=${A}\nC=${UNSET:-2}")
        write(shop, fields | {"image": "a:${TAG:-2}", "environment": {"URL": "${HOST:-db}/2"}})
        assert "shop_web updated" in await deploy(shop)

    run(story)


def test_new_variable_replaces_no_stated_value(run):
    async def story(shop):
        await shop.mount(more="environment: {PW: hush}")
        assert f"{LOST} PW" in await shop.mount(more="environment: {PW: '${PW:-changeme}'}")
        assert "shop_web updated" in await shop.mount(more="environment: {PW: hush, NEW: '${NEW:-a}'}")

    run(story)


def test_optional_env_file_is_missed_only_if_it_was_there(run):
    async def story(shop):
        optional = "env_file: [{path: local.env, required: false}]"
        await shop.mount(more=f"{optional}, environment: [OLD=a]")
        assert "shop_web updated" in await shop.mount(more=optional)
        shop.write("local.env", "PW=hush")
        await deploy(shop)
        (shop.folder / "local.env").unlink()
        assert f"{LOST} PW, because there is no file local.env" in await deploy(shop)

    run(story)


def test_held_service_needs_its_variables_only_when_it_is_deployed(run):
    async def story(shop):
        db = {"db": {"image": "a", "environment": {"PW": "${PW:-changeme}"}}}
        await deploy_and_lose_env_file(shop, {}, others=db)
        write(shop, {"image": "a:2"}, db)
        assert "shop_web updated" in await deploy(shop, "--only", "web")
        assert f"services.db: {LOST} PW" in await deploy(shop, "--only", "db")
        assert "variable PW is not set, but" in await deploy(shop)

    run(story)
