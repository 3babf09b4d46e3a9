"""One password is planted in every place that can hold one, and no output has it unless that is requested."""

import asyncio
import contextlib
import json
import logging

import pytest
from ansible.module_utils.basic import AnsibleModule

from swarm_agent import cli
from swarm_agent.shared import hidden_values
from tests.ansible.in_process import Modules
from tests.unit.core.api.backend_double import play
from tests.unit.core.api.test_swarmctl_calls import with_nodes
from tests.unit.stacks.api.test_stacks import Shop

PASSWORD = "pw-7f3a91c2"
ENV = "TaskTemplate.ContainerSpec.Env"
FILE = """
services:
  web:
    image: web:1
    env_file: web.env
    entrypoint: [run, "--password", "SECRET"]
    command: [serve, "SECRET"]
    healthcheck: {test: "check -p SECRET"}
    labels: {proxy.basicauth.users: "admin:SECRET", source: "https://ci:SECRET@git.example.com/shop"}
    logging: {driver: splunk, options: {splunk-token: SECRET}}
    volumes: ["share:/share"]
    deploy:
      labels: {swarm-agent.pre-start: "migrate -p SECRET"}
volumes:
  share:
    driver_opts: {type: cifs, device: //nas/share, o: "username=shop,password=SECRET"}
"""


def write_version(shop, number):
    shop.write("compose.yaml", FILE.replace("SECRET", f"{PASSWORD}-{number}"))
    shop.write("web.env", f"DB_PASSWORD={PASSWORD}\nLOG_LEVEL=level{number}\nONLY_{number}={PASSWORD}\n")


def run_shop(tmp_path, capsys, story):
    async def with_first_version(home):
        with_nodes(home, "host2")
        shop = Shop(home, tmp_path, capsys)
        write_version(shop, 1)
        assert "service shop_web created" in await shop.ctl("deploy", "shop", "-d")
        write_version(shop, 2)
        await story(shop)

    play(tmp_path, with_first_version)


async def run_swarmctl(shop, capsys, *words):
    with contextlib.suppress(SystemExit):
        await asyncio.to_thread(cli.main, ["--socket", shop.home.path, *words])
    return "".join(capsys.readouterr())


async def set_variables(home, *entries):
    service = await home.get("/services/shop_web")
    service["Spec"]["TaskTemplate"]["ContainerSpec"]["Env"] = list(entries)
    target = f"/services/shop_web/update?version={service['Version']['Index']}"
    assert (await home.ask("POST", target, service["Spec"]))[0] == 200


def test_swarmctl_names_variables_and_prints_no_password(tmp_path, capsys, caplog):
    caplog.set_level(logging.DEBUG)

    async def story(shop):
        plan, as_json = await shop.ctl("plan", "shop"), await shop.ctl("plan", "shop", "--json")
        assert [line.strip() for line in plan.splitlines() if ENV in line] == [
            f"{ENV}.LOG_LEVEL: changed",
            f"{ENV}.ONLY_1: removed",
            f"{ENV}.ONLY_2: added",
        ]
        assert {
            "Path": ENV,
            "Before": ["DB_PASSWORD=***", "LOG_LEVEL=(old value)", "ONLY_1=(old value)"],
            "After": ["DB_PASSWORD=***", "LOG_LEVEL=(new value)", "ONLY_2=(new value)"],
        } in json.loads(as_json)["Changes"][0]["Changes"]
        outputs = [plan, as_json, await shop.ctl("deploy", "shop", "-d")]
        outputs += [await shop.ctl("rollback", "shop", flag) for flag in ("--dry-run", "-d")]
        await set_variables(shop.home, f"LOG_LEVEL={PASSWORD}", f"MISTYPED:{PASSWORD}")
        outputs.append(await shop.ctl("diff", "shop"))
        for flags in ([], ["--json"]):
            outputs.append(
                await run_swarmctl(shop, capsys, "plan", "shop_web", "--env-add=LOG_LEVEL=", *flags)
            )
        assert all("LOG_LEVEL" in output for output in outputs)
        outputs.append(await shop.ctl("history", "shop"))
        for words in (["why", "shop_web"], ["revisions", "shop_web"], ["history", "shop_web.1"]):
            outputs += [await run_swarmctl(shop, capsys, *words, *flags) for flags in ([], ["--json"])]
        assert [output for output in (*outputs, caplog.text) if PASSWORD in output] == []

    run_shop(tmp_path, capsys, story)


def test_swarmctl_shows_changed_values_on_request(tmp_path, capsys):
    async def story(shop):
        assert f"DB_PASSWORD={PASSWORD}" in await shop.ctl("plan", "shop", "--json", "--show-values")
        for words in (["plan"], ["deploy", "-d"]):
            output = await shop.ctl(*words, "shop", "--show-values")
            assert f"  {ENV}.LOG_LEVEL: level1 -> level2\n" in output
            assert f"splunk-token: {PASSWORD}-1 -> {PASSWORD}-2\n" in output
            assert "DB_PASSWORD" not in output
        assert "level2 -> level1" in await shop.ctl("rollback", "shop", "--dry-run", "--show-values")
        await set_variables(shop.home, "LOG_LEVEL=3")
        assert "level2 -> 3" in await shop.ctl("diff", "shop", "--show-values")
        words = ["plan", "shop_web", "--env-add=LOG_LEVEL=4", "--show-values"]
        assert "3 -> 4" in await run_swarmctl(shop, capsys, *words)

    run_shop(tmp_path, capsys, story)


@pytest.mark.parametrize(
    ("fields", "variables"),
    [
        ("env_file: web.env", "DB_PASSWORD SECRET"),
        ("env_file: web.env", "DB_PASSWORD='SECRET"),
        ("env_file: web.env", "DB_PASSWORD=${SECRET"),
        ("env_file: [{path: web.env, format: raw}]", "DB_PASSWORD SECRET"),
        ("environment: [DB_PASSWORD: SECRET]", ""),
        ("environment: DB_PASSWORD=SECRET", ""),
        ("environment: ['=SECRET']", ""),
        ("environment: ['A=SECRET', 'A=SECRET{{']", ""),
        ("environment: {A: [SECRET]}", ""),
        ("environment: {A: 'SECRET${'}", ""),
        ("environment: {A: 'SECRET}", ""),
        ("environment: {A: *SECRET}", ""),
        ("environment: {A: !SECRET!x }", ""),
        ('command: serve "SECRET', ""),
        ("build: {context: ., args: ['TOKEN=SECRET${']}", ""),
        ("logging: {options: [token=SECRET]}", ""),
        ("deploy: {labels: {swarm-agent.pre-start: 'run \"SECRET'}}", ""),
        ("deploy: {labels: {swarm-agent.pre-start: '[\"SECRET\", 1]'}}", ""),
    ],
)
def test_error_does_not_quote_the_value(fields, variables, tmp_path, capsys):
    async def story(home):
        shop = Shop(home, tmp_path, capsys)
        text = f"services:\n  web:\n    image: web:1\n    {fields}\n"
        shop.write("compose.yaml", text.replace("SECRET", PASSWORD))
        shop.write("web.env", variables.replace("SECRET", PASSWORD))
        output = await shop.ctl("plan", "shop")
        assert "swarmctl: " in output
        assert PASSWORD not in output

    play(tmp_path, story)


@pytest.mark.parametrize("show_values", [False, True])
def test_modules_return_and_log_no_password(show_values, tmp_path, capsys, monkeypatch):
    journal = []
    monkeypatch.setattr(AnsibleModule, "log", lambda *args, **kwargs: journal.append((args[1:], kwargs)))

    async def story(shop):
        modules, results = Modules(shop.home, capsys), []
        common = {"show_values": show_values, "resolve_image": "never"}
        inline = {"services": {"web": {"environment": {"TOKEN": PASSWORD}}}}
        stack = {
            "name": "shop",
            "detach": True,
            "compose": [str(tmp_path / "compose.yaml"), inline],
            **common,
        }
        for options in ({"check": True}, {}, {"state": "rolled_back", "deployment": 1}):
            results.append(await modules.run("swarm_stack", **stack, **options))
            assert results[-1]["changed_variables"] == {
                "shop_web": ["LOG_LEVEL", "ONLY_1", "ONLY_2", "TOKEN"]
            }
        service = {"image": "web:1", "wait": False, "args": [PASSWORD], "exclusive": False, **common}
        service |= {"env": {"DB_PASSWORD": PASSWORD, "LOG_LEVEL": "3"}}
        for check in (True, False):
            results.append(await modules.run("swarm_service", name="shop_web", check=check, **service))
            assert results[-1]["changed_variables"] == ["LOG_LEVEL", "ONLY_1"]
            results.append(await modules.run("swarm_service", name="new", check=check, **service))
            assert results[-1]["changed_variables"] == ["DB_PASSWORD", "LOG_LEVEL"]
        results.append(await modules.run("swarm_stack_info", show_values=show_values))
        assert [PASSWORD in json.dumps(result) for result in results] == [show_values] * len(results)
        assert journal
        assert PASSWORD not in str(journal)

    run_shop(tmp_path, capsys, story)


@pytest.mark.parametrize(
    "options",
    [{"env": [PASSWORD]}, {"env_files": ["bad.env"]}, {"healthcheck": {"test": ["check", PASSWORD]}}],
)
def test_module_error_does_not_quote_the_value(options, tmp_path, capsys, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "bad.env").write_text(f"DB_PASSWORD {PASSWORD}\n")

    async def story(home):
        result = await Modules(home, capsys).run("swarm_service", name="web", image="web:1", **options)
        assert result["path"].startswith(*options)
        assert PASSWORD not in json.dumps(result)

    play(tmp_path, story)


@pytest.mark.parametrize(
    ("error", "hidden"),
    [
        (
            "data: username=shop,password=SECRET,vers=3: denied",
            "data: username=shop,password=***,vers=3: denied",
        ),
        ("cannot reach https://shop:SE/CRET@logs.example.com", "cannot reach https://***@logs.example.com"),
        ("cannot open shop:SECRET@tcp(db)/shop", "cannot open shop:***@tcp(db)/shop"),
        ("cannot reach https://example.com:8443/@shop", "cannot reach https://example.com:8443/@shop"),
        ("cannot reach https://shop:SECRET@logs.example.com", "cannot reach https://***@logs.example.com"),
        ('exec: "db -p SECRET": executable file not found', 'exec: "db ***": executable file not found'),
        ('exec: "/db -p SECRET": stat /db -p SECRET: no such file', 'exec: "/db ***": no such file'),
        ('exec: "/db": stat /db: no such file', 'exec: "/db": stat /db: no such file'),
    ],
)
def test_engine_error_loses_its_credentials(error, hidden):
    assert hidden_values.hide_in_error(error) == hidden


def test_settings_of_single_volumes_lose_only_their_commands():
    def settings(command, restore):
        return json.dumps(
            {"data": {"command": command, "restore-command": restore}, "files": {"exclude": "a"}}
        )

    path = "Labels.swarm-agent.volume.backup.per-volume"
    before, after = settings(f"dump {PASSWORD}", f"load {PASSWORD}"), settings("dump", f"load {PASSWORD}")
    assert hidden_values.hide_change(path, before, after) == (
        settings("(old value)", "***"),
        settings("(new value)", "***"),
    )
    assert hidden_values.hide_change(path, None, before[:-1]) == (None, "(new value)")
