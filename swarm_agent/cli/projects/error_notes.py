"""Adds to an error what the command line does not show: which swarm was asked, and why that one.

It is imported only after a failure, so a command that succeeds pays nothing for it.
"""

from __future__ import annotations

import argparse
import contextlib
import os
from difflib import get_close_matches
from http import HTTPStatus
from pathlib import Path

from swarm_agent.cli import contexts
from swarm_agent.cli.client import AgentUnavailable, Failed, call, get_manager, is_remote
from swarm_agent.cli.links.link import LinkError
from swarm_agent.cli.projects.project_file import FILE, has_project
from swarm_agent.cli.projects.short_names import find_stack, list_given_names
from swarm_agent.cli.projects.swarm_choice import OFFLINE, format_endpoint, is_named, list_urls
from swarm_agent.cli.terminal import plain

_TIMEOUT_S = 5.0


def list_notes(error: Failed, arguments: argparse.Namespace, path: str) -> list[str]:
    """``path``: the chosen endpoint, or "" if the command failed before that."""
    if arguments.command in OFFLINE:
        return []
    notes = []
    with contextlib.suppress(Failed, OSError):  # a second failure must not hide the first
        if not is_named(arguments):
            is_from_swarm = bool(path) and _is_from_swarm(error)
            notes += [_describe_choice(arguments, path)] if is_from_swarm else []
            is_default = not is_remote(path) and "SWARM_AGENT_SOCKET" not in os.environ
            notes += _point_to_project(is_lost=is_from_swarm and is_default)
        if path and error.status == HTTPStatus.NOT_FOUND:
            notes += _offer_services(str(error), arguments, path) + _offer_deployment(arguments, path)
    return [plain(f"note: {note}") for note in notes]


def _is_from_swarm(error: BaseException | None) -> bool:
    """Return whether the error or one of its causes is a response, or the lack of one."""
    while error is not None:
        if isinstance(error, AgentUnavailable | LinkError) or getattr(error, "status", False):
            return True
        error = error.__cause__
    return False


def _describe_choice(arguments: argparse.Namespace, path: str) -> str:
    asked = f"swarmctl asked {format_endpoint(get_manager(path))}"
    if path != contexts.choose_endpoint(arguments):
        return f"{asked} (from {FILE})"
    urls: tuple[str, ...] = ()
    with contextlib.suppress(Failed):
        urls = list_urls()
    overridden = f", which takes precedence over {FILE}" if urls and path not in urls else ""
    return f"{asked} ({contexts.describe_source(arguments)}{overridden})"


def _point_to_project(*, is_lost: bool) -> list[str]:
    """``is_lost``: whether a local socket has failed, so that the user may have meant a remote swarm."""
    if has_project():
        return []
    for depth, folder in enumerate(Path.cwd().parents, 1):
        if os.path.lexists(folder / FILE):
            up = "/".join([".."] * depth)
            return [f"{up}/{FILE} applies only in its own directory: run cd {up} first"]
    if is_lost and not contexts.has_local_agent():
        return [f"there is no {FILE} here: change to the project's directory, or run swarmctl use USER@HOST"]
    return []


def _offer_services(message: str, arguments: argparse.Namespace, path: str) -> list[str]:
    """List the services of the project's stack if the error is about a name that is none of them."""
    given = [name for name in list_given_names(arguments) if name in message]
    if not given or not (stack := find_stack()):
        return []
    known = _list_services(path, stack)
    if all(name in known or name.rpartition(".")[0] in known for name in given):
        return []
    short = [one.removeprefix(f"{stack}_") for one in known]
    similar = get_close_matches(given[0].removeprefix(f"{stack}_"), short, 1)
    names = ", ".join(short) + "".join(f" (did you mean {one}?)" for one in similar)
    notes = [f"the services of stack {stack} are {names}" if known else f"stack {stack} is not deployed"]
    if arguments.command in ("run", "cp"):
        notes.insert(
            0,
            f"{arguments.command} needs a deployed service, even one that does not work yet. Run swarmctl "
            "deploy --detach, then swarmctl stop SERVICE, and repeat this command. The next deployment "
            "starts the service",
        )
    return notes


def _offer_deployment(arguments: argparse.Namespace, path: str) -> list[str]:
    stack = vars(arguments).get("stack") if vars(arguments).get("verb") == "ps" else ""
    if stack and stack == find_stack() and not _list_services(path, stack):
        return ["to deploy the project, run swarmctl deploy"]
    return []


def _list_services(path: str, stack: str) -> list[str]:
    try:
        services = call(path, "GET", f"/swarm-agent/stacks/{stack}", None, _TIMEOUT_S)["Services"]
    except Failed as error:
        if error.status != HTTPStatus.NOT_FOUND:
            raise
        return []
    return sorted(service["Name"] for service in services)
