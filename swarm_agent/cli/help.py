"""Groups of commands, examples and shell completion."""

from __future__ import annotations

import argparse
import difflib
import re
import sys
import textwrap
from collections.abc import Iterator, Sequence
from typing import Any, NoReturn

from swarm_agent.cli.command_notes import NOTES
from swarm_agent.cli.terminal import measure_width

GROUPS = {
    "Project": "init use deploy ps restart stop start scale stack",
    "Services": "plan revisions rollback pause run rebalance migrate",
    "Data": "volume secret config image registry backup fetch-backup restore",
    "HTTPS": "route certificate",
    "Monitor": "status versions top stats logs dashboard notify plot audit",
    "Troubleshoot": "doctor why retry history drain exec cp port-forward whatif net log-level",
    "Settings": "node identity policy completion help",
}
DAILY = "init use deploy ps logs restart stop start scale exec run cp why doctor top dashboard stack volume"
# Where a name suggests more than the command does.
POINTERS = {
    "backup": "This command backs up no volumes. For a project's data, run: swarmctl stack backup",
    "drain": (
        "This command does not start a drain. To start one, run: docker node update --availability drain NODE"
    ),
    "status": "This command shows one node. For services, run swarmctl ps. For problems, run swarmctl doctor",
}
ENDPOINT_OPTIONS = ("-H", "--host", "--context", "--socket")
# A guess must not lead to these commands, which can replace or delete data.
LOSSY_COMMANDS = frozenset(("restore", "rm", "remove", "prune", "failover", "volume use", "volume accept"))
EXAMPLES = {
    "": ("stack deploy -c compose.yaml shop", "why shop_web", "--context production doctor"),
    "deploy": ("--build", "--rollback-on-failure --env-file production.env"),
    "ps": ("web db", "--stack shop"),
    "restart": ("web",),
    "stop": ("worker", "--stack shop"),
    "start": ("worker", "seed"),
    "scale": ("web=3 worker=2",),
    "help": ("stack rm", "NODE_DOWN", "recovery.md a-host-is-lost"),
    "stack stop": ("shop", "shop web"),
    "stack rm": ("shop", "--volumes shop"),
    "init": ("--letsencrypt root@server.example.com", "admin@192.0.2.11:2222", "--workers 1 root@a root@b"),
    "use": ("root@manager-1 root@manager-2", "--inventory ../hosts.ini --stack shop"),
    "stack logs": ("-f", "--since 10m shop"),
    "stack plan": ("shop", "-c base.yaml -c production.yaml shop"),
    "stack deploy": ("shop", "--env-file production.env --prune shop"),
    "stack restore": ("--lost shop", "--dry-run shop"),
    "stack export": ("shop > compose.yaml",),
    "image push": ("shop/web:1.4", "--input images.tar.gz", "--name tools/redis:7 redis:7"),
    "image rm": ("shop/web:1.4",),
    "plan": ("web --image nginx:1.27 --replicas 5",),
    "rollback": ("web --to 3 --wait",),
    "run": ("nightly_report", "shop_web -- python manage.py migrate"),
    "rebalance": ("web", "--apply --wait"),
    "migrate check": ("--from ssh://root@manager-1 --inventory inventories/mine/hosts.yml",),
    "migrate switch": ("shop --overlap shop_proxy", "--all --check"),
    "secret set": ("db_password password.txt",),
    "config set": ("nginx_conf nginx.conf",),
    "registry login": ("-u deploy --password-stdin registry.example.com < token.txt",),
    "policy set": ("shop policy.yml",),
    "backup": ("swarm.backup --key-file backup.key",),
    "restore": ("swarm.backup --key-file backup.key --advertise-addr 192.0.2.11",),
    "stats": ("--sort cpu", "--nodes", "web"),
    "logs": ("-f --since 10m web", "-n 100 web.2"),
    "dashboard": ("--open",),
    "certificate root": ("> swarm-root.crt",),
    "notify add": ("ops", "phone < ntfy-url.txt"),
    "notify silence": ("--for 2h --node node2 --reason 'new disk'",),
    "doctor trace": ("203.0.113.7 443",),
    "doctor mute": ("SERVICE_SHORT --service web --for 2d --reason 'waiting for a new node'",),
    "why": ("web",),
    "history": ("web.2",),
    "drain": ("node2 --wait",),
    "exec": ("--allow", "web.1 -- ls /"),
    "cp": ("web:/data/settings.yaml .", "./uploads/. web:/data/uploads", "db.2:/data - > data.tar"),
    "port-forward": ("db 5432", "db 15432:5432", "web.2 :8000"),
    "node remove": ("--dry-run node2", "node2 node3", "--lost node1"),
    "whatif lose": ("node2", "--each zone"),
    "whatif add": ("node2",),
    "identity set": (
        "ci --role deployer --stack shop --expires 90d",
        "support --ssh-key support.pub",
        "release --role deployer --service web --service worker --expires 90d",
    ),
    "identity issue": ("ci --output ci.zip --address swarm.example.com",),
    "completion": ("bash > /etc/bash_completion.d/swarmctl",),
}


class _Formatter(argparse.HelpFormatter):
    """argparse would import shutil and four compression libraries for the width, also without any help."""

    def __init__(self, prog: str) -> None:
        super().__init__(prog, width=(measure_width(sys.stdout) if sys.stdout else 80) - 2)


class CommandParser(argparse.ArgumentParser):
    """Adds examples to a command's help and hints to its errors, and lists commands on two levels."""

    words: Sequence[str] = ()  # the arguments of this parser, without the options that choose the agent

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        kwargs["formatter_class"] = _Formatter
        super().__init__(*args, **kwargs)
        self.color = False  # Python 3.14 would colour the heading that format_help looks for

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        """For a command with the default ``has_separator``, put the user's program into its ``words``.

        argparse would take our options out of that program's arguments, and drop a second ``--``.
        """
        if " " not in self.prog:
            args = _move_endpoint_options(list(sys.argv[1:] if args is None else args))
        self.words = skip_endpoint_options(args or ())
        if self.get_default("has_separator") is None:
            return super().parse_known_args(args, namespace)
        at = self._find_program(args)
        parsed, rest = super().parse_known_args(args[:at], namespace)
        parsed.has_separator = args[at : at + 1] == ["--"]
        parsed.words = args[at + parsed.has_separator :]
        return parsed, rest

    def _find_program(self, words: list[str]) -> int:
        """Return the index of the first word after the service that is not one of our options."""
        has_service = is_value = False
        for at, word in enumerate(words):
            is_positional = not is_value and (word == "-" or not word.startswith("-"))
            if has_service and (is_positional or word == "--"):
                return at
            has_service = has_service or is_positional
            is_value = not (is_value or is_positional) and self._awaits_value(word)
        return len(words)

    def _awaits_value(self, option: str) -> bool:
        """Return whether the next word is this option's value, also for ``--work`` and ``-Tu``."""
        names = [name for action in self._actions if action.nargs != 0 for name in action.option_strings]
        if option.startswith("--"):
            return option != "--" and any(name.startswith(option) for name in names)
        letters = [f"-{letter}" in names for letter in option[1:]]
        return letters[-1] and not any(letters[:-1])

    def format_help(self) -> str:
        if " " not in self.prog:
            return self._format_daily()
        pointer = POINTERS.get(self.prog.partition(" ")[2])
        return (
            super().format_help()
            + (f"\n{_wrap_pointer(pointer)}\n" if pointer else "")
            + "".join(map(_wrap_note, list_notes(self)))
            + self._format_examples()
        )

    def format_all(self) -> str:
        """Return the second level of the help: the global options and all commands."""
        lines = [super().format_help().partition("\ncommands:\n")[0].rstrip("\n")]
        for title, names in GROUPS.items():
            lines += ["", f"{title.lower()}:", *self._format_commands(names)]
        lines += ["", f"Run '{self.prog} COMMAND --help' for details.", ""]
        return "\n".join(lines) + self._format_examples()

    def error(self, message: str) -> NoReturn:
        """The hint precedes the error, because scripts read the last line."""
        from swarm_agent.cli.projects.hints import suggest_usage  # noqa: PLC0415

        if hint := suggest_usage([*self.prog.split()[1:], *self.words]):
            self.exit(2, f"{self.format_usage()}\n{hint}\n\n{self.prog}: error: {message}\n")
        super().error(message)

    def _check_value(self, action: argparse.Action, value: str) -> None:
        if isinstance(action, argparse._SubParsersAction) and value not in action.choices:
            names = [name for name in action.choices if not self._is_lossy(name)]
            listing = f"{self.prog} {'--help' if ' ' in self.prog else 'help'}"
            advice = f"{self._suggest(value, names)}Run '{listing}' for all commands."
            self.exit(2, f"{self.prog}: error: unknown command {value!r}\n{advice}\n")
        super()._check_value(action, value)

    def _suggest(self, value: str, names: list[str]) -> str:
        from swarm_agent.cli.projects.hints import suggest_command  # noqa: PLC0415

        rest = self.words[self.words.index(value) :] if value in self.words else [value]
        if hint := suggest_command([*self.prog.split()[1:], *rest]):
            return f"{hint}\n"
        similar = difflib.get_close_matches(value, names, cutoff=0.7)
        return f"Did you mean {' or '.join(similar)}? " if similar else ""

    def _is_lossy(self, name: str) -> bool:
        return not LOSSY_COMMANDS.isdisjoint((name, f"{self.prog.partition(' ')[2]} {name}"))

    def _format_daily(self) -> str:
        """This must fit on a terminal of 80 by 24 characters, together with the prompt."""
        lines = [
            f"usage: {self.prog} [-H USER@HOST | --context NAME] COMMAND ...",
            "",
            *self._format_commands(DAILY),
            "",
            "In a project's directory, services have the names of the Compose file.",
            f"Run '{self.prog} help' for all commands, or '{self.prog} COMMAND --help' for one.",
        ]
        return "\n".join([*lines, ""])

    def _format_examples(self) -> str:
        examples = "".join(f"  {example}\n" for example in list_examples(self))
        return examples and f"\nexamples:\n{examples}"

    def _format_commands(self, names: str) -> list[str]:
        (commands,) = (action for action in self._actions if isinstance(action, argparse._SubParsersAction))
        summaries = {row.dest: row.help for row in commands._choices_actions}
        width = max(40, measure_width(sys.stdout) - 2)
        rows = (f"  {name:12} {summaries[name]}" for name in names.split())
        return [line for row in rows for line in textwrap.wrap(row, width, subsequent_indent=" " * 15)]


def _wrap_pointer(text: str) -> str:
    return text.replace(". ", ".\n").replace("run: ", "run:\n  ")


def _wrap_note(text: str) -> str:
    """Wrap a paragraph or a list item for the terminal, without Markdown's code marks."""
    is_item = text.startswith("- ")
    width = max(40, measure_width(sys.stdout) - 2)
    lines = textwrap.fill(
        text.replace("`", ""), width, subsequent_indent="  " * is_item, break_on_hyphens=False
    )
    return f"{lines}\n" if is_item else f"\n{lines}\n"


def skip_endpoint_options(words: Sequence[str]) -> Sequence[str]:
    """Return the words after the leading options that choose the agent."""
    while words and words[0].partition("=")[0] in ENDPOINT_OPTIONS:
        words = words[1 if "=" in words[0] else 2 :]
    return words


def _move_endpoint_options(words: list[str]) -> list[str]:
    """Put the options that choose the agent before the command, where the parser expects them.

    After the service of ``exec`` and ``run``, they may belong to the user's program, as in ``curl -H``.
    """
    moved: list[str] = []
    rest: list[str] = []
    while words and words[0] != "--" and not (rest[:1] in (["exec"], ["run"]) and len(rest) > 1):
        is_option = words[0].partition("=")[0] in ENDPOINT_OPTIONS
        count = 2 if is_option and "=" not in words[0] else 1
        if count > len(words):
            return words  # the parser reports the missing value
        (moved if is_option else rest).extend(words[:count])
        words = words[count:]
    return [*moved, *rest, *words]


def list_examples(parser: argparse.ArgumentParser) -> list[str]:
    return [f"{parser.prog} {rest}" for rest in EXAMPLES.get(parser.prog.partition(" ")[2], ())]


def list_notes(parser: argparse.ArgumentParser) -> list[str]:
    """Return the paragraphs and list items of a command's notes, each on one line."""
    text = NOTES.get(parser.prog.partition(" ")[2], "")
    return [" ".join(part.split()) for part in re.split(r"\n\n|\n(?= +- )", text) if part]


def walk_commands(parser: argparse.ArgumentParser) -> Iterator[argparse.ArgumentParser]:
    """Yield the parser and those of all commands below it, once each."""
    yield parser
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for command in dict.fromkeys(action.choices.values()):
                yield from walk_commands(command)


def build_completion(parser: argparse.ArgumentParser, shell: str) -> str:
    import shtab  # noqa: PLC0415

    for command in walk_commands(parser):
        for action in command._actions:
            if action.metavar == "FILE":
                vars(action)["complete"] = shtab.FILE
    return shtab.complete(parser, shell)
