"""A checkout that lacks deployed files or variables is refused, and files that are not sent are named."""

import base64
import json
import shutil

import msgspec
import pytest

from swarm_agent.cli.stacks.project_files import read_mounts
from swarm_agent.core.objects import features
from tests.unit.core.api.backend_double import replace
from tests.unit.stacks.api import test_relative_mounts
from tests.unit.stacks.api.test_stack_defaults import set_label
from tests.unit.stacks.api.test_writable_mounts import start

run = test_relative_mounts.run
BLANKED = "would lose the deployed values of"
FALLS_BACK = "change to their defaults"


async def deploy(shop, *options):
    return "\n".join(await shop.deploy(*options))


async def read_as_released_client(shop):
    """Return the status and the body of the last response to the requests of swarmctl 0.9.0."""

    def encode(path):
        return base64.b64encode(path.read_bytes()).decode() if path.exists() else None

    file = shop.folder / "compose.yaml"
    body = {"Files": [str(file)], "Contents": {str(file): encode(file)}, "Name": "shop", "Digests": False}
    while True:
        status, found = await shop.home.ask("POST", "/swarm-agent/compose?mounts=1", body)
        if "Needed" in found:
            body["Contents"] |= {name: encode(shop.folder / name) for name in found["Needed"]}
        elif "NeededMounts" in found:
            body["Mounts"] = read_mounts(found["NeededMounts"])
            for one in body["Mounts"].values():
                one.pop("Unsent", None)
        else:
            return status, found


@pytest.mark.parametrize(("mode", "is_recommended"), [("ro", True), ("rw", True), ("rw", False)])
def test_missing_or_empty_folder_is_refused_until_it_is_allowed(run, mode, is_recommended):
    async def story(shop):
        if is_recommended:
            await set_label(shop)
        shop.put("dist/assets/index.html")
        await shop.mount(f"./dist:/html:{mode}")
        before = shop.service.spec
        (shop.folder / "dist/assets/index.html").unlink()
        assert "./dist is empty, but its contents are deployed in shop_web" in await deploy(shop)
        for name in (".gitkeep", ".env"):
            (shop.folder / "dist" / name).touch()
            assert "./dist is empty" in await deploy(shop)
            (shop.folder / "dist" / name).unlink()
        shutil.rmtree(shop.folder / "dist")
        output = await deploy(shop, "--allow-empty", "./other")
        assert "./dist does not exist, but" in output
        assert "--allow-empty ./dist" in output
        status, refusal = await read_as_released_client(shop)
        assert (status, "remove the mount" in refusal["message"]) == (400, True)
        assert shop.service.spec == before
        assert "shop_web updated" in await deploy(shop, "--allow-empty", "dist/")
        assert "nothing has changed" in await deploy(shop)

    run(story)


@pytest.mark.parametrize("size", [0, 3, 1_100_000])
def test_missing_file_is_refused_but_an_emptied_one_is_deployed(run, size):
    async def story(shop):
        shop.put("app.conf", b"x" * size)
        await shop.mount("./app.conf:/app.conf:ro")
        (shop.folder / "app.conf").unlink()
        assert ("./app.conf does not exist, but" in await deploy(shop)) == bool(size)
        shop.put("app.conf", b"")
        assert "shop_web updated" in await deploy(shop)

    run(story)


def test_advised_path_is_quoted(run):
    async def story(shop):
        shop.put("my site/index.html")
        await shop.mount("./my site:/html:ro")
        shutil.rmtree(shop.folder / "my site")
        assert """--allow-empty './my site' (allow_empty: ["./my site"] in Ansible""" in await deploy(shop)

    run(story)


def test_control_characters_of_file_names_are_escaped(run):
    async def story(shop):
        await shop.mount("./uploads:/uploads")
        shop.put("uploads/a\x1b]0;title\x07")
        assert r"are not sent (a\x1b]0;title\x07)" in await deploy(shop)

    run(story)


def test_missing_folder_is_refused_for_a_renamed_service(run):
    async def story(shop):
        shop.put("dist/a")
        await shop.mount("./dist:/html:ro")
        shutil.rmtree(shop.folder / "dist")
        shop.write("compose.yaml", "services: {site: {image: a, volumes: ['./dist:/html:ro']}}")
        assert "./dist does not exist, but" in await deploy(shop, "--prune")
        assert "shop_site created" in await deploy(shop, "--allow-empty", "./dist")
        assert "nothing has changed" in await deploy(shop)

    run(story)


@pytest.mark.parametrize("is_recommended", [True, False])
def test_files_of_a_data_folder_are_named_and_sent_on_request(run, is_recommended):
    async def story(shop):
        if is_recommended:
            await set_label(shop)
        shop.put("plugins/.gitkeep")
        await shop.mount("./plugins:/plugins")
        volume = (await start(shop))[1]
        (volume / "live").write_text("live")
        shop.put("plugins/seo/main.php", b"one")
        output = await deploy(shop, "--strict")
        assert "warning: compose.yaml:1: ./plugins has local files that are not sent (seo/main.php)" in output
        assert ("--send-files ./plugins" in output, "exit" in output) == (True, False)
        assert "local files that are not sent" in str((await read_as_released_client(shop))[1]["Notes"])
        for data, options in ((b"one", ["--send-files", "./plugins"]), (b"two", [])):
            shop.put("plugins/seo/main.php", data)
            assert "not sent" not in await deploy(shop, *options)
            await start(shop)
            assert shop.sources == ["shop_dir.plugins"]
            assert ((volume / "seo/main.php").read_bytes(), (volume / "live").read_text()) == (data, "live")

    run(story)


@pytest.mark.parametrize("name", ["PG_VERSION", "app.sqlite3", "error.log"])
def test_local_database_or_log_in_a_data_folder_gets_no_warning(run, name):
    async def story(shop):
        await shop.mount("./data:/data")
        shop.put(f"data/{name}")
        assert "warning" not in await deploy(shop)

    run(story)


@pytest.mark.parametrize("is_recommended", [True, False])
def test_local_database_does_not_hide_deployed_files_silently(run, is_recommended):
    async def story(shop):
        if is_recommended:
            await set_label(shop)
        shop.put("app/settings.json")
        await shop.mount("./app:/app")
        shop.put("app/app.sqlite3")
        expected = (
            "not sent (settings.json), because it has a database" if is_recommended else "move the database"
        )
        assert expected in await deploy(shop)

    run(story)


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"environment": {"PW": "${PW}"}, "ports": ["${PORT}:80"]}, "PW"),
        ({"environment": ["URL=pg://app:${PW}@db/$NEVER"]}, "URL"),
        ({"environment": ["PW"]}, "PW"),
        ({"env_file": [{"path": ".env", "required": False}]}, "DATA, PORT, PW"),
        ({"env_file": "app.env"}, "URL"),
        ({"command": "redis-server --requirepass $PW --save 1"}, "command"),
        ({"deploy": {"labels": {"a": "x$PW"}}}, "deploy labels a"),
        ({"volumes": ["${DATA}/db:/db"]}, "volumes /db"),
    ],
)
def test_missing_env_file_is_refused_until_it_is_allowed(run, fields, named):
    async def story(shop):
        shop.write("app.env", "URL=pg://app:${PW}@db")
        shop.write(".env", "PW=hush\nDATA=/srv/shop\nPORT=8080")
        shop.write("compose.yaml", json.dumps({"services": {"web": {"image": "a", **fields}}}, indent=1))
        await deploy(shop)
        before = shop.service.spec
        (shop.folder / ".env").unlink()
        output = await deploy(shop)
        assert f"services.web: {BLANKED} {named}\n" in output
        assert ("--allow-empty .env" in output, "hush" in output) == (True, False)
        assert BLANKED in (await read_as_released_client(shop))[1]["message"]
        assert shop.service.spec == before
        assert "shop_web updated" in await deploy(shop, "--allow-empty", ".env")
        assert "nothing has changed" in await deploy(shop)

    run(story)


TYPED = {
    "ports": ["${PORT:-8080}:80"],
    "init": "${INIT:-true}",
    "restart": "${RESTART:-always}",
    "stop_grace_period": "${GRACE:-5s}",
    "deploy": {"replicas": "${COUNT:-1}", "resources": {"limits": {"memory": "${MEMORY:-1g}"}}},
}


async def deploy_and_lose_env_file(shop, fields, variables="PW=hush\nDATA=/srv/shop"):
    shop.write("app.env", "URL=pg://app:${PW:-changeme}@db")
    shop.write(".env", variables)
    shop.write("compose.yaml", json.dumps({"services": {"web": {"image": "a", **fields}}}, indent=1))
    assert "shop_web created" in await deploy(shop)
    (shop.folder / ".env").unlink()


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"environment": {"PW": "${PW:-changeme}", "SAME": "${OTHER:-a}"}, **TYPED}, "PW"),
        ({"environment": ["URL=pg://app:${PW-changeme}@db"]}, "URL"),
        ({"env_file": "app.env"}, "URL"),
        ({"command": "serve ${PW:+--auth}"}, "command"),
        ({"image": "a:${PW:-latest}"}, "image"),
        ({"volumes": ["${DATA:-./data}:/db"], **TYPED}, "volumes /db"),
    ],
)
def test_default_that_replaces_a_deployed_value_is_named(run, fields, named):
    async def story(shop):
        await set_label(shop)
        await deploy_and_lose_env_file(shop, fields)
        warning = f"services.web: the deployed values of {named} {FALLS_BACK}, because their variables"
        assert warning in await shop.ctl("plan", "shop")
        assert FALLS_BACK not in await shop.ctl("plan", "shop", "--allow-empty", ".env")
        output = await deploy(shop)
        assert (warning in output, "shop_web updated" in output) == (True, True)
        assert "hush" not in next(line for line in output.splitlines() if FALLS_BACK in line)
        assert FALLS_BACK not in await deploy(shop)

    run(story)


def test_released_client_is_not_asked_for_an_env_file_only_for_a_warning(run):
    """It fails if it cannot read a requested file, such as a virtual environment of that name."""

    async def story(shop):
        await deploy_and_lose_env_file(shop, {"image": "a:${PW:-latest}"})
        (shop.folder / ".env").mkdir()
        assert (await read_as_released_client(shop))[0] == 200

    run(story)


def test_default_that_changes_nothing_gets_no_warning(run):
    async def story(shop):
        await set_label(shop)
        fields = {"environment": {"URL": "${HOST:-db}/one", "A": "b"}, "volumes": ["${DATA:-./data}:/db"]}
        await deploy_and_lose_env_file(shop, fields, "HOST=db")
        file = shop.folder / "compose.yaml"
        file.write_text(file.read_text().replace("/one", "/two").replace('"b"', '"c"'))
        output = await deploy(shop)
        assert (FALLS_BACK in output, "shop_web updated" in output) == (False, True)

    run(story)


@pytest.mark.parametrize(
    ("words", "reply", "is_deployed"),
    [((), "n", False), ((), "y", True), (("--yes", "--strict"), None, True)],
)
def test_terminal_asks_before_defaults_are_deployed(run, monkeypatch, words, reply, is_deployed):
    async def story(shop):
        await deploy_and_lose_env_file(shop, {"environment": {"PW": "${PW:-changeme}"}})
        before = shop.service.spec
        for stream in ("stdin", "stderr"):
            monkeypatch.setattr(f"sys.{stream}.isatty", lambda: True)
        monkeypatch.setattr("builtins.input", lambda _: reply)
        output = await deploy(shop, *words)
        assert (FALLS_BACK in output, "variables' defaults? [y/N]" in output) == (True, bool(reply))
        assert (shop.service.spec != before) == is_deployed

    run(story)


def test_other_unset_variables_stay_warnings(run, monkeypatch):
    async def story(shop):
        async def change(environment):
            output = await shop.mount(more=f"environment: {environment}")
            assert "exit" not in output
            return output

        assert "variable PW is not set" in await change(
            {"URL": "${PW}@primary", "MODE": "${PW:-a}", "A": "b"}
        )
        await change({"URL": "${PW}@db", "MODE": "${PW:-a}", "A": ""})
        shop.write(".env", "PW=hush")
        await change({"PW": "${PW}"})
        shop.write(".env", "")
        assert (await read_as_released_client(shop))[0] == 200
        assert "variable PW is not set" in await change({"PW": "${PW}"})
        (shop.folder / ".env").unlink()
        for value in ("hush", ""):
            monkeypatch.setenv("PW", value)
            await change({"PW": "${PW}"})

    run(story)


def test_project_that_never_had_an_env_file_is_not_refused(run, monkeypatch):
    async def story(shop):
        optional = "env_file: [{path: .env, required: false}]"
        monkeypatch.setenv("PW", "hush")
        await shop.mount(more=optional + ", environment: {PW: '$PW', OLD: a}")
        assert "exit" not in await shop.mount(more=optional + ", environment: {PW: '${PW}'}")
        monkeypatch.delenv("PW")
        output = await deploy(shop)
        assert ("variable PW is not set" in output, "shop_web updated" in output) == (True, True)

    run(story)


@pytest.mark.parametrize("case", ["env file earlier", "released client", "level 11"])
def test_variable_from_the_shell_may_be_left_out_with_a_warning(run, monkeypatch, case):
    async def story(shop):
        backend, more = shop.home.backend, "environment: [PW]"
        if case == "level 11":
            backend.put(replace(backend.store.cluster, feature_level=features.LEVEL_11))
        elif case == "env file earlier":
            shop.write(".env", "PW=hush")
            await shop.mount(more=more)
            (shop.folder / ".env").unlink()
        monkeypatch.setenv("PW", "hush")
        await shop.mount(more=more)
        if case == "released client":
            spec = replace(backend.store.stacks.get("shop").spec, env_file=None, networks=())
            body = {"Spec": msgspec.to_builtins(spec)}
            assert (await shop.home.ask("POST", "/swarm-agent/stacks/shop/deploy", body))[0] == 200
        monkeypatch.delenv("PW")
        output = await deploy(shop, "--strict")
        assert "the deployed values of PW become empty" in output
        assert "shop_web updated" in output

    run(story)
