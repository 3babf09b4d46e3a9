"""``swarmctl registry``: logins to image registries that all nodes use."""

from __future__ import annotations

import argparse
import getpass
import sys
from typing import Any
from urllib.parse import quote

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.input_files import STANDARD_INPUT, read_text
from swarm_agent.cli.terminal import print_table

_TARGET = "/swarm-agent/logins"


def log_in(path: str, arguments: argparse.Namespace) -> None:
    """Give the swarm a login, also in place of an earlier one; nodes use it from the next pull on."""
    if arguments.password_stdin:
        password = read_text(STANDARD_INPUT).rstrip("\r\n")
    elif sys.stdin.isatty():
        password = getpass.getpass()
    else:
        raise Failed(
            "there is no terminal to ask for the password: write it to standard input, with --password-stdin"
        )
    body = {"Server": arguments.server, "Username": arguments.username, "Password": password}
    answer = call(path, "POST", _TARGET, body)
    for warning in answer.get("Warnings", ()):
        print(f"warning: {warning}", file=sys.stderr)
    result = "stored the unverified login of" if answer.get("Warnings") else "logged in as"
    print(f"{answer['Server']}: {result} {arguments.username}")


def list_(path: str, arguments: argparse.Namespace) -> None:  # noqa: ARG001
    """List the logins, without their passwords."""
    rows = [(one["Server"], one["Username"] or "-", one["UpdatedAt"]) for one in call(path, "GET", _TARGET)]
    print_table(("REGISTRY", "USER", "UPDATED"), rows, "{}  {}  {}")


def log_out(path: str, arguments: argparse.Namespace) -> None:
    """Take a login away."""
    call(path, "DELETE", f"{_TARGET}/{quote(arguments.server, safe='')}")


def register(commands: Any) -> None:
    command = add_command(commands, "registry", "manage registry credentials for all nodes")
    verbs = command.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    verb = add_command(verbs, "login", "store or replace registry credentials", log_in)
    verb.add_argument("-u", "--username", required=True, metavar="NAME", help="user name at the registry")
    verb.add_argument(
        "--password-stdin",
        action="store_true",
        help="read the password from standard input instead of asking for it",
    )
    _server(verb)
    add_command(verbs, "ls", "list registries and user names", list_)
    _server(add_command(verbs, "logout", "remove registry credentials", log_out))


def _server(verb: argparse.ArgumentParser) -> None:
    verb.add_argument(
        "server",
        metavar="REGISTRY",
        nargs="?",
        default="docker.io",
        help="host name of the registry, or a part of it, such as registry.example.com/team (default: %(default)s)",
    )
