"""swarmctl.toml: what it may contain, and when it chooses the swarm."""

import json
import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from swarm_agent.cli import arguments_parser, client, contexts, main
from swarm_agent.cli.client import Failed
from swarm_agent.cli.help import walk_commands
from swarm_agent.cli.projects import short_names, swarm_choice
from swarm_agent.cli.projects.ini_managers import list_managers
from swarm_agent.cli.projects.project_file import FILE, ProjectFile, parse_project, read_project
from swarm_agent.cli.projects.short_names import expand_name
from swarm_agent.cli.projects.stack_name import suggest_name

PARSER = arguments_parser()
URL = "ssh://root@one.test"


@pytest.fixture(autouse=True)
def laptop(tmp_path, monkeypatch):
    (tmp_path / "My Shop").mkdir()
    monkeypatch.chdir(tmp_path / "My Shop")
    for name in ("DOCKER_CONFIG", "XDG_CACHE_HOME"):
        monkeypatch.setenv(name, str(tmp_path))
    for name in ("DOCKER_HOST", "DOCKER_CONTEXT", "SWARM_AGENT_SOCKET", "COMPOSE_PROJECT_NAME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(contexts, "AGENT_CONFIG", tmp_path / "agent")
    monkeypatch.setattr(contexts, "AGENT_SOCKET", f"{tmp_path}/local.sock")


def choose(command="status"):
    return swarm_choice.choose_swarm(PARSER.parse_args(command.split()))


def test_existing_file_is_changed_only_with_force(capsys):
    main(["use", "root@one.test", "ssh://two:2222"])
    assert read_project() == ProjectFile("myshop", (URL, "ssh://two:2222"))
    with pytest.raises(SystemExit, match="2"):
        main(["use", "root@three"])
    assert "exists and was not changed" in capsys.readouterr().err
    main(["use", "--force", "--stack", "shop"])
    assert read_project() == ProjectFile("shop", (URL, "ssh://two:2222"))
    main(["use", "--force", "root@three"])
    assert read_project() == ProjectFile("shop", ("ssh://root@three",))


def test_link_is_replaced_instead_of_its_target():
    Path("other").write_text("mine")
    Path(FILE).symlink_to("other")
    main(["use", "--force", "root@one.test"])
    assert Path("other").read_text() == "mine"


def test_name_is_the_one_that_a_deployment_would_take():
    Path(".env").write_text("COMPOSE_PROJECT_NAME=second\n")
    assert suggest_name() == "second"
    Path("compose.yaml").write_text("{name: first, services: {web: {ports: !reset []}}}")
    assert suggest_name() == "first"


@pytest.mark.parametrize(
    "address",
    [
        "-oProxyCommand=id",
        "root@-oProxyCommand",
        "-lroot@host",
        "host -v",
        "$(id)@host",
        "host\\n",
        "%h",
        "root:hunter2@host",
        "host:0",
        "unix:///run/other.sock",
        "context://production",
    ],
)
def test_address_cannot_hold_options_or_commands(address):
    with pytest.raises(Failed, match="manager 1 must have the form") as failed:
        parse_project(f'managers = ["{address}"]')
    assert "hunter2" not in str(failed.value)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("stack = ", "not valid TOML"),
        ('ssh_options = "-v"', "unknown key 'ssh_options'"),
        ('stack = "../nodes"', "only letters"),
        ('managers = "host"', "must be a list"),
        ("managers = [1]", "must have the form"),
        ("inventory = 1", "name of a file"),
        ('managers = ["a"]\ninventory = "b"', "remove one"),
    ],
)
def test_invalid_file_is_rejected(text, cause):
    with pytest.raises(Failed, match=cause):
        parse_project(text)


def test_pipe_is_not_read():
    os.mkfifo(FILE)
    with pytest.raises(Failed, match="not a regular file"):
        read_project()


def test_inventory_gives_only_host_user_and_port():
    Path("hosts.ini").write_text("""
        a ansible_host=192.0.2.1
        [managers]  # comment
        a ansible_ssh_common_args='-o ProxyCommand=id'
        ; b
        [workers]
        w
        [managers]
        m[08:09]:2222 ansible_user=ann
        six ansible_host=2001:db8::1 ansible_ssh_port=23
        [all:vars]
        ansible_user = "root"
        text = it's free
    """)
    urls = ("root@192.0.2.1", "ann@m08:2222", "ann@m09:2222", "root@[2001:db8::1]:23")
    assert list_managers("hosts.ini") == tuple(f"ssh://{url}" for url in urls)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("[managers]\na ansible_host=-oProxyCommand=id", "must have the form"),
        ("[managers]\na ansible_user='{{ user }}'", "must have the form"),
        ("[managers]\na 'b", "not an INI inventory"),
        ("all:\n  hosts: {a: }", "only inventories in the INI format"),
    ],
)
def test_unusable_inventory_is_rejected(text, cause):
    Path("hosts.ini").write_text(text)
    with pytest.raises(Failed, match=f"{cause}.*swarmctl use"):
        list_managers("hosts.ini")


def test_every_other_choice_takes_precedence(tmp_path, monkeypatch, capsys):
    def check(endpoint, source, options=""):
        assert choose(f"{options} stack deploy") == endpoint
        assert capsys.readouterr().err.endswith(f"{endpoint} (from {source}{FILE})\n")

    Path(FILE).write_text(f'managers = ["{URL}"]')
    check(URL, "")
    monkeypatch.setattr(contexts, "_read_context", lambda name: "ssh://context.test")
    check("ssh://context.test", "the Docker context, not from ")
    (tmp_path / "agent").mkdir()
    check(f"{tmp_path}/local.sock", "this machine's agent, not from ")
    monkeypatch.setenv("SWARM_AGENT_SOCKET", f"{tmp_path}/own.sock")
    check(f"{tmp_path}/own.sock", "SWARM_AGENT_SOCKET, not from ")
    monkeypatch.setenv("DOCKER_HOST", "ssh://variable.test")
    assert swarm_choice.choose_swarm(arguments_parser("stack").parse_args(["stack", "deploy"])) != URL
    assert "ssh://variable.test (from DOCKER_HOST" in capsys.readouterr().err
    check("ssh://option.test", "the command line, not from ", "-H ssh://option.test")


@pytest.mark.parametrize(("status", "is_hidden"), [(0, False), (404, False), (503, True)])
def test_local_engine_without_an_agent_does_not_hide_the_file(tmp_path, monkeypatch, status, is_hidden):
    def refuse(*_):
        failure = Failed("refused")
        failure.status = status
        raise failure

    Path(FILE).write_text(f'managers = ["{URL}"]')
    monkeypatch.setattr(swarm_choice, "call", refuse)
    monkeypatch.setattr(contexts, "_read_context", lambda name: f"{tmp_path}/desktop.sock")
    assert (choose() != URL) == is_hidden
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/rootless.sock")
    assert (choose() != URL) == is_hidden


@pytest.mark.parametrize(
    ("command", "is_announced"),
    [
        ("stack rm shop", True),
        ("secret set key", True),
        ("run report", True),
        ("rebalance --apply", True),
        ("route fronts --headers=", True),
        ("migrate finish", True),
        ("recover state.backup --key-file key", True),
        ("stack plan", False),
        ("stack rollback --dry-run", False),
        ("rebalance", False),
        ("route fronts", False),
        ("doctor", False),
        ("exec web ls", False),
    ],
)
def test_changing_command_names_its_swarm(capsys, command, is_announced):
    choose(f"-H {URL} {command}")
    assert tuple(capsys.readouterr()) == ("", f"swarm: {URL}\n" if is_announced else "")


def test_changing_commands_exist():
    names = {parser.prog for parser in walk_commands(PARSER)} | {"swarmctl recover"}
    listed = swarm_choice.CHANGING.items()
    assert {f"swarmctl {name} {verb}".strip() for name, verbs in listed for verb in verbs} <= names


@pytest.mark.parametrize(
    ("wanted", "full"),
    [
        ("web", "shop_web"),
        ("web.2", "shop_web.2"),
        ("db", "db"),
        ("db.1", "db.1"),
        ("v.2", "shop_v.2"),
        ("id", "id"),
    ],
)
def test_exact_name_wins_over_a_short_one(wanted, full):
    assert expand_name(wanted, "shop", {"shop_web", "db", "shop_db", "v", "shop_v.2"}) == full


@pytest.mark.parametrize(
    "command",
    ["doctor -H X", "doctor --host=X --json", "logs -H X web", "stack ps shop -H X", "exec -H X web ls"],
)
def test_host_may_follow_the_command(command):
    assert PARSER.parse_args(command.split()).host == "X"


@pytest.mark.parametrize(
    "command", ["exec web curl -H X", "exec -T web -- curl -H X", "run web -- curl -H X"]
)
def test_option_of_the_users_program_is_left_alone(command):
    arguments = PARSER.parse_args(command.split())
    assert (arguments.host, arguments.words[-3:]) == (PARSER.get_default("host"), ["curl", "-H", "X"])


@pytest.mark.parametrize("command", ["use root@one.test", "init root@one.test"])
@pytest.mark.parametrize("variable", ["", "ssh://root@old.test"])
def test_new_file_that_is_overridden_gets_a_warning(monkeypatch, capsys, command, variable):
    monkeypatch.setenv("DOCKER_HOST", variable)
    main(command.split())
    warning = f"warning: DOCKER_HOST takes precedence over {FILE}, so commands use {variable}\n"
    assert capsys.readouterr().err == (variable and warning)


def complete(monkeypatch, command):
    services = [{"Spec": {"Name": name}} for name in ("shop_web", "staging_web")]
    monkeypatch.setattr(short_names, "call", lambda *_: services)
    arguments = PARSER.parse_args(command.split())
    short_names.complete_stack(arguments)
    short_names.complete_services("", arguments)
    return arguments


@pytest.mark.parametrize("line", ["# COMPOSE_PROJECT_NAME=demo", "OLD_COMPOSE_PROJECT_NAME=demo"])
def test_mention_of_the_variable_keeps_the_stack(line):
    Path(FILE).write_text('stack = "shop"')
    Path("compose.yaml").write_text("name: staging")
    Path(".env").write_text(line)
    assert short_names.find_stack() == "shop"


def test_commands_use_the_stack_that_the_variable_deploys(monkeypatch):
    Path(FILE).write_text('stack = "shop"')
    Path(".env").write_text("# COMPOSE_PROJECT_NAME=staging\n")
    assert complete(monkeypatch, "stack rollback").stack == "shop"
    Path(".env").write_text("COMPOSE_PROJECT_NAME=staging\n")
    assert complete(monkeypatch, "stack rollback").stack == "staging"
    Path(".env").unlink()
    monkeypatch.setenv("COMPOSE_PROJECT_NAME", "staging")
    assert complete(monkeypatch, "run web -- migrate").service == "staging_web"
    Path("compose.yaml").write_text("name: shop")
    assert complete(monkeypatch, "run web -- migrate").service == "shop_web"


@pytest.mark.parametrize(
    ("command", "key", "full"),
    [
        ("route logs web", "route", "shop_web"),
        ("route logs web.test", "route", "web.test"),
        ("doctor unmute CODE --service web", "service", "shop_web"),
        ("volume accept data --service web", "service", "shop_web"),
    ],
)
def test_subcommands_take_short_names(monkeypatch, command, key, full):
    Path(FILE).write_text('stack = "shop"')
    assert vars(complete(monkeypatch, command))[key] == full


def fail(monkeypatch, capsys, command="stack ls"):
    """Return the lines before the error of a command that reaches an engine without an agent."""
    response = SimpleNamespace(status=404, getheader=lambda name: None)
    monkeypatch.setattr(client, "send_request", lambda *_, **__: (response, b'{"message": "page not found"}'))
    with pytest.raises(SystemExit, match="2"):
        main(command.split())
    *notes, last = capsys.readouterr().err.splitlines()
    assert last.startswith("swarmctl: ")
    return [note.removeprefix("note: ") for note in notes]


def test_error_names_the_swarm_that_was_not_named(tmp_path, monkeypatch, capsys):
    asked, advice = fail(monkeypatch, capsys)
    assert asked == f"swarmctl asked unix://{tmp_path}/local.sock (the default socket)"
    assert advice.startswith(f"there is no {FILE} here")
    with monkeypatch.context() as patch:
        patch.setenv("SWARM_AGENT_SOCKET", "/chosen.sock")
        assert len(fail(monkeypatch, capsys)) == 1
    (tmp_path / "config.json").write_text(json.dumps({"currentContext": "laptop"}))
    monkeypatch.setattr(contexts, "_read_context", lambda name: f"{tmp_path}/desktop.sock")
    assert fail(monkeypatch, capsys)[0].endswith("desktop.sock (from the current Docker context laptop)")
    Path(FILE).write_text(f'managers = ["{URL}"]')
    assert fail(monkeypatch, capsys) == [f"swarmctl asked {URL} (from {FILE})"]
    monkeypatch.setenv("DOCKER_HOST", "ssh://old.test")
    overridden = f"swarmctl asked ssh://old.test (from DOCKER_HOST, which takes precedence over {FILE})"
    assert fail(monkeypatch, capsys) == [overridden]
    assert fail(monkeypatch, capsys, "-H ssh://named.test stack ls") == []
    assert fail(monkeypatch, capsys, "stack plan") == []  # a missing Compose file is no error of the swarm


@pytest.mark.parametrize("command", ["logs web", "stack ps", "stack deploy"])
def test_error_in_a_subdirectory_points_to_the_project(monkeypatch, capsys, command):
    Path(FILE).write_text(f'managers = ["{URL}"]')
    Path("app/static").mkdir(parents=True)
    monkeypatch.chdir("app/static")
    advice = f"../../{FILE} applies only in its own directory: run cd ../.. first"
    assert fail(monkeypatch, capsys, command)[-1] == advice
