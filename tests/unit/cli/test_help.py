"""Every command and every option of swarmctl says what it does."""

from __future__ import annotations

import argparse
import re
import shlex
import subprocess
import sys

import pytest

from swarm_agent import cli
from swarm_agent.cli import arguments_parser, main
from swarm_agent.cli.client import add_command
from swarm_agent.cli.command_notes import NOTES
from swarm_agent.cli.help import (
    EXAMPLES,
    GROUPS,
    LOSSY_COMMANDS,
    build_completion,
    list_examples,
    walk_commands,
)


def without_help(root: argparse.ArgumentParser) -> list[str]:
    """Each command, option and argument below ``root`` that the help does not explain."""
    found = []
    for parser in walk_commands(root):
        if not parser.description:
            found.append(parser.prog)
        for action in parser._actions:
            if isinstance(action, argparse._SubParsersAction):
                told = {row.dest for row in action._choices_actions if _says(row.help)}
                names = [command.prog.split()[-1] for command in action.choices.values()]
                found += [f"{parser.prog} {name}" for name in names if name not in told]
            elif not _says(action.help):
                found.append(f"{parser.prog} {'/'.join(action.option_strings) or action.dest}")
    return found


def _says(text: str | None) -> bool:
    return bool(text) and text != argparse.SUPPRESS


def test_every_command_and_option_has_help() -> None:
    assert without_help(arguments_parser()) == []


def test_what_lacks_help_is_found() -> None:
    root = argparse.ArgumentParser(prog="root", description="Planted.")
    root.add_argument("--loud", action="store_true")
    root.add_argument("--quiet", action="store_true", help=argparse.SUPPRESS)
    commands = root.add_subparsers()
    commands.add_parser("bare")
    told = add_command(commands, "told", "do something")
    told.add_argument("thing")
    told.add_argument("--how", "-H", help="in which way")
    deeper = told.add_subparsers()
    add_command(deeper, "deep", "do more").add_argument("--far")
    assert without_help(root) == [
        "root --loud",
        "root --quiet",
        "root bare",
        "root bare",
        "root told thing",
        "root told thing deep --far",
    ]


@pytest.mark.parametrize("parser", list(walk_commands(arguments_parser())), ids=lambda p: p.prog)
def test_help_can_be_printed(parser: argparse.ArgumentParser) -> None:
    """argparse fills in ``%``: a stray one fails only when the help is asked for."""
    assert parser.format_help().startswith(f"usage: {parser.prog} ")


def test_the_help_lists_the_commands(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "160")
    with pytest.raises(SystemExit) as done:
        main(["help", "stack", "rm"])
    assert (done.value.code, "--volumes" in capsys.readouterr().out) == (0, True)
    main(["help"])
    said = capsys.readouterr().out
    for line in (
        "why          explain why a service is not in its desired state",
        "history      show the task history of a slot",
        "restore      restore a swarm from a backup",
    ):
        assert line in said


def test_daily_help_fits_on_one_screen(monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")
    lines = arguments_parser().format_help().splitlines()
    assert (len(lines) < 24, max(map(len, lines)) < 80) == (True, True)
    assert {"deploy", "ps", "restart", "stop", "start", "scale", "logs"} <= {
        line[2:14].strip() for line in lines
    }


def list_commands(parser):
    return parser._subparsers._group_actions[0].choices


def describe(parser):
    return [(one.prog, one.format_help(), sorted(one._defaults)) for one in walk_commands(parser)]


def test_command_that_is_loaded_alone_is_the_same():
    commands = list_commands(arguments_parser())
    assert set(commands) - set(cli._MODULE_OF) == {"status", "log-level", "completion", "help"}
    for module, names in cli._MODULES.items():
        alone = list_commands(arguments_parser(names.split()[-1]))
        assert set(alone) == {"status", *names.split()}, module
        assert all(describe(alone[name]) == describe(commands[name]) for name in alone), module


def test_deployment_is_parsed_by_the_same_commands_without_slow_imports():
    commands, alone = list_commands(arguments_parser()), list_commands(arguments_parser("stack", "plan"))
    assert describe(alone["deploy"]) == describe(commands["deploy"])
    assert describe(list_commands(arguments_parser("ps"))["ps"]) == describe(commands["ps"])
    verbs, verbs_alone = list_commands(commands["stack"]), list_commands(alone["stack"])
    assert all(describe(verbs_alone[verb]) == describe(verbs[verb]) for verb in ("plan", "deploy"))
    program = "import sys; from swarm_agent import cli; cli.arguments_parser('deploy'); print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert {"msgspec", "yaml", "swarm_agent.images"}.isdisjoint(loaded)


@pytest.mark.parametrize("command", ["status", "doctor"])
def test_usage_does_not_depend_on_the_loaded_commands(command):
    assert arguments_parser(command).format_usage() == arguments_parser().format_usage()


def test_status_imports_no_other_command():
    program = "import sys; from swarm_agent import cli; cli.arguments_parser('status'); print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert {"msgspec", "yaml", *(f"swarm_agent.cli.{name}" for name in cli._MODULES)}.isdisjoint(loaded)


def test_only_the_version_hashes_the_sources():
    program = "import sys; from swarm_agent import cli; cli.arguments_parser(); print(*sys.modules)"
    assert (
        "swarm_agent.version"
        not in subprocess.check_output([sys.executable, "-c", program], text=True).split()
    )


@pytest.mark.parametrize(
    ("command", "pointer"),
    [("backup", "swarmctl stack backup"), ("drain", "--availability drain"), ("status", "swarmctl ps")],
)
def test_misleading_name_points_to_what_it_suggests(command, pointer, capsys):
    with pytest.raises(SystemExit, match="0"):
        main([command, "--help"])
    assert pointer in capsys.readouterr().out


def test_every_command_is_in_a_group():
    names = {parser.prog.split()[1] for parser in list(walk_commands(arguments_parser()))[1:]}
    assert names <= set(" ".join(GROUPS.values()).split())


def test_each_note_is_in_the_help_of_its_command():
    parsers = {parser.prog.partition(" ")[2]: parser for parser in walk_commands(arguments_parser())}
    for name, notes in NOTES.items():
        printed = " ".join(parsers[name].format_help().split())
        assert " ".join(notes.replace("`", "").split()) in printed


def test_examples_parse():
    root = arguments_parser()
    examples = [example for parser in walk_commands(root) for example in list_examples(parser)]
    assert len(examples) == sum(map(len, EXAMPLES.values()))
    for example in examples:
        assert root.parse_args(shlex.split(re.split("[<>]", example)[0])[1:]).run


@pytest.mark.parametrize(("typed", "expected"), [("stack dep", "deploy"), ("logs --fo", "--follow")])
def test_bash_completes_commands_and_options(typed, expected):
    script = build_completion(arguments_parser(), "bash")
    script += f'\nCOMP_WORDS=(swarmctl {typed}); COMP_CWORD=2; _shtab_swarmctl; echo "${{COMPREPLY[@]}}"'
    assert subprocess.check_output(["bash"], input=script, text=True).strip() == expected


def test_no_argument_overwrites_one_of_a_parent_command():
    """argparse stores the arguments of all levels in one namespace."""
    for parser in walk_commands(arguments_parser()):
        taken = {action.dest for action in parser._actions} - {"help", argparse.SUPPRESS}
        for command in list(walk_commands(parser))[1:]:
            assert not taken & {action.dest for action in command._actions}, command.prog


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("stat", "Did you mean stats or start or status?"),
        ("stack depoy", "deploy?"),
        ("xyz", "'swarmctl help'"),
    ],
)
def test_unknown_command_gets_a_hint(typed, hint, capsys):
    with pytest.raises(SystemExit, match="2"):
        arguments_parser().parse_args(typed.split())
    assert hint in capsys.readouterr().err


@pytest.mark.parametrize(
    "typed",
    [
        "restor",
        "reset",
        "stack restat",
        "stack rmi",
        "volume restart",
        "volume run",
        "volume user",
        "image rmi",
    ],
)
def test_no_hint_leads_to_a_command_that_can_lose_data(typed, capsys):
    with pytest.raises(SystemExit, match="2"):
        arguments_parser().parse_args(typed.split())
    hint = capsys.readouterr().err.partition("\n")[2]
    assert not re.search(r"\b(restore|rm|prune|use)\b", hint)


def test_commands_that_replace_or_delete_are_never_suggested():
    for parser in walk_commands(arguments_parser()):
        if re.search(r"(?i)^(delete|remove)|replaces", parser.description) and "logout" not in parser.prog:
            assert parser.prog.split()[-1] in LOSSY_COMMANDS, parser.prog


def test_help_has_no_colour_and_lists_commands_once(monkeypatch):
    monkeypatch.setenv("PYTHON_COLORS", "1")
    parser = arguments_parser()
    assert len(re.findall(r"^ +\S*whatif", parser.format_all(), re.MULTILINE)) == 1
    # Only Python 3.14 and later read this attribute, which is true by default.
    assert not any(getattr(command, "color", True) for command in walk_commands(parser))
