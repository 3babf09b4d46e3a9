"""Completes a command's arguments with the project's stack: its name, and its services' full names."""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import sys
from collections.abc import Container, Iterable
from urllib.parse import urlencode

from swarm_agent.cli.client import Failed, call
from swarm_agent.cli.projects.project_file import FILE, VARIABLE, read_project, read_small_file

# The argument that names services or tasks, by command.
_ARGUMENTS = {
    **dict.fromkeys(("logs", "exec", "history"), "task"),
    **dict.fromkeys(("run", "cp", "why", "plan", "revisions", "rollback", "pause", "retry"), "service"),
    **dict.fromkeys(("rebalance", "stats", "plot", "doctor", "volume", "port-forward"), "service"),
    "route": "route",
}
_COMPOSE_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
_READ_FILES = ("plan", "deploy")  # the Compose files may name the stack


def find_stack() -> str:
    """Return the project's stack, or "". Raises Failed.

    COMPOSE_PROJECT_NAME selects another stack for a deployment, so the other commands follow it too.
    Without a stack in the project file, they also follow the Compose file's ``name:``.
    """
    stack = read_project().stack
    has_files = not stack and ("COMPOSE_FILE" in os.environ or any(map(os.path.exists, _COMPOSE_FILES)))
    if not (has_files or may_set_variable()):
        return stack
    from swarm_agent.cli.projects import stack_name  # noqa: PLC0415 - slow to import

    if stack and VARIABLE not in os.environ and VARIABLE not in stack_name.read_env_file():
        return stack  # the file only mentions it, as in a comment
    return stack_name.find_project_name() or stack


def may_set_variable() -> bool:
    """Return whether COMPOSE_PROJECT_NAME is set, or occurs anywhere in .env."""
    with contextlib.suppress(Failed):
        return VARIABLE in os.environ or VARIABLE in read_small_file(".env")
    return False


def complete_stack(arguments: argparse.Namespace) -> None:
    """Raises Failed if the command needs a stack and there is none."""
    if arguments.command != "stack" or vars(arguments).get("stack", "") is not None:
        return
    if arguments.verb not in _READ_FILES:
        arguments.stack = find_stack()
        if not arguments.stack:
            raise Failed(f"name the stack, or write its name into {FILE} with swarmctl use --stack NAME")


def list_given_names(arguments: argparse.Namespace) -> list[str]:
    """Return the services or tasks that a command names."""
    given = vars(arguments).get(_ARGUMENTS.get(arguments.command, "")) or []
    return given if isinstance(given, list) else [given]


def complete_services(path: str, arguments: argparse.Namespace) -> None:
    """Replace short names, with at most one request. Raises Failed."""
    key = _ARGUMENTS.get(arguments.command, "")
    given = vars(arguments).get(key)
    is_url = key == "route" and "." in str(given)
    if not given or is_url or not (stack := find_stack()):
        return
    names = list_given_names(arguments)
    # The filter matches the beginnings of names, so the part before a slot finds both readings.
    short = [name.rpartition(".")[0] or name for name in names if name and not name.startswith(f"{stack}_")]
    if not short:
        return
    filters = json.dumps({"name": [*short, *(f"{stack}_{name}" for name in short)]})
    known = {one["Spec"]["Name"] for one in call(path, "GET", f"/services?{urlencode({'filters': filters})}")}
    if arguments.command == "cp":  # the other commands were released with the opposite preference
        known = {name for name in known if f"{stack}_{name}" not in known}
    full = [expand_name(name, stack, known) for name in names]
    warn_of_outsiders(
        stack, known.intersection(one if one in known else one.rpartition(".")[0] for one in full)
    )
    setattr(arguments, key, full if isinstance(given, list) else full[0])


def warn_of_outsiders(stack: str, services: Iterable[str]) -> None:
    """Name the chosen services that are not the project's, because the user may have meant its own."""
    for name in sorted(one for one in services if stack and not one.startswith(f"{stack}_")):
        advice = f"for a service of the project, write {stack}_{name}"
        print(f"warning: service {name} is not part of stack {stack}: {advice}", file=sys.stderr)


def expand_name(wanted: str, stack: str, known: Container[str]) -> str:
    """Return the full name for ``web`` or ``web.2``. A service with exactly the given name wins."""
    for service in filter(None, (wanted, wanted.rpartition(".")[0])):
        if service in known:
            break
        if f"{stack}_{service}" in known:
            return f"{stack}_{wanted}"
    return wanted
