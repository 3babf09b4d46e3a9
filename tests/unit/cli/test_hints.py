"""Each command of Docker and Compose exists in swarmctl, or its error names the command to use."""

import re
import shlex

import pytest

from swarm_agent.cli import arguments_parser
from swarm_agent.cli.help import walk_commands
from swarm_agent.cli.projects.short_names import find_stack

PARSER = arguments_parser()
KNOWN = {parser.prog.removeprefix("swarmctl ") for parser in walk_commands(PARSER)} | {"node rm"}
# From the help of Docker 28, and the reference of Compose.
COMPOSE = """
alpha attach bridge build commit config convert cp create down events exec export images kill logs ls
pause port ps publish pull push restart rm run scale start stats stop top unpause up version volumes wait
watch
"""
DOCKER = """
attach build builder checkpoint commit config container context cp create diff events exec export history
image images import info inspect kill load login logout logs manifest network node pause plugin port ps
pull push rename restart rm rmi run save search secret service stack start stats stop swarm system tag
top trust unpause update version volume wait
"""
GROUPS = {
    "service": "create inspect logs ls ps rm rollback scale update",
    "node": "demote inspect ls promote ps rm update",
    "secret": "create inspect ls rm",
    "config": "create inspect ls rm",
    "stack": "config deploy ls ps rm services up down",
    "swarm": "ca init join join-token leave unlock unlock-key update",
    "network": "connect create disconnect inspect ls prune rm",
    "volume": "create inspect ls prune rm update",
    "image": "build history import inspect load ls prune pull push rm save tag",
    "container": """attach commit cp create diff exec export inspect kill logs ls pause port prune
    rename restart rm run start stats stop top unpause update wait""",
    "system": "df events info prune",
    "compose": COMPOSE,
}
TYPED = {
    *COMPOSE.split(),
    *DOCKER.split(),
    *(f"{group} {word}" for group, words in GROUPS.items() for word in words.split()),
}


@pytest.fixture(autouse=True)
def directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("COMPOSE_PROJECT_NAME", "COMPOSE_FILE"):
        monkeypatch.delenv(name, raising=False)
    return tmp_path


def list_commands(typed, capsys):
    with pytest.raises(SystemExit, match="2"):
        PARSER.parse_args(typed.split())
    lines = capsys.readouterr().err.splitlines()
    return [line.strip() for line in lines if re.match(r"  (swarmctl|ssh|docker|DOCKER_HOST)", line)]


def test_every_word_of_docker_leads_to_a_command(capsys):
    for typed in sorted(TYPED - KNOWN):
        commands = list_commands(typed, capsys)
        assert commands, typed
        for command in commands:
            assert "--volumes" not in command
            if command.startswith("swarmctl") and command != "swarmctl --version":
                words = shlex.split(command.replace("REVISION", "1"))
                assert PARSER.parse_args(words[1:]).run, command


@pytest.mark.parametrize(
    ("typed", "command"),
    [
        ("tunnel", "swarmctl port-forward SERVICE 5432"),
        ("up -d", "swarmctl deploy"),
        ("down", "swarmctl stack rm shop"),
        ("down -v", "swarmctl stack rm --volumes shop"),
        ("stack rm", "swarmctl stack rm shop"),
        ("node ls", "DOCKER_HOST=ssh://root@manager-1.example.com docker node ls"),
        ("config", "swarmctl stack plan"),
        ("stack verify", "swarmctl volume verify VOLUME"),
        ("rollback", "swarmctl stack rollback"),
        ("deploy -f compose.yaml", "swarmctl deploy -c FILE"),
    ],
)
def test_hint_is_complete_in_a_project(typed, command, directory, capsys):
    (directory / "swarmctl.toml").write_text('stack = "shop"\nmanagers = ["root@manager-1.example.com"]\n')
    assert command in list_commands(typed, capsys)


@pytest.mark.parametrize(("name", "stack"), [("shop", "shop"), ("shop-${STAGE}", "shop-test"), ("", "")])
def test_compose_file_names_the_stack_unless_the_project_file_does(name, stack, directory):
    (directory / "compose.yaml").write_text(f"name: {name}\nservices: {{}}\n" if name else "services: {}\n")
    (directory / ".env").write_text("STAGE=test\n")
    assert find_stack() == stack
    (directory / "swarmctl.toml").write_text('stack = "notes"\n')
    assert find_stack() == "notes"
