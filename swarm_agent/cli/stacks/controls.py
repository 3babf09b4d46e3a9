"""Stops, starts, restarts and scales services, and waits for the effect."""

from __future__ import annotations

import argparse
import re
import sys
from typing import Any

from swarm_agent.cli.client import EXIT_FAILED, CommandClient, Failed, add_command, call
from swarm_agent.cli.progress import wait_for_change
from swarm_agent.cli.projects.project_file import FILE
from swarm_agent.cli.projects.short_names import find_stack, warn_of_outsiders
from swarm_agent.cli.shared_options import add_force, add_stack_option, add_waiting_options
from swarm_agent.cli.terminal import ProgressRow, plain, wrap
from swarm_agent.cli.watching import Sight, watch
from swarm_agent.core.objects.json_types import Json
from swarm_agent.shared.client.controls import ControlRequests, qualify

_SUMMARIES = {
    "restart": "replace the tasks of services, in the order of an update",
    "stop": "stop services, and keep their data, logs and replica counts",
    "start": "start stopped services, or run a finished one again",
    "scale": "set the number of replicas, as in web=3",
}
_PARTICIPLES = {
    "stop": "stopped",
    "start": "started",
    "restart": "restarted",
    "scale": "scaled",
    "run": "run again",
}


def register(commands: Any, *, is_short: bool) -> None:
    """``is_short``: the commands are at the top level, where no argument names a stack."""
    for action, text in _SUMMARIES.items():
        command = add_command(commands, action, text, control)
        command.set_defaults(command="stack", verb=action, is_short=is_short)
        first = "" if is_short else "; the first may be a stack"
        if action == "scale":
            about = f"a service and its count{first}"
            command.add_argument("names", metavar="SERVICE=NUMBER", nargs="+", help=about)
        else:
            about = f"name of a service{first} (default: all services of the stack)"
            command.add_argument("names", metavar="SERVICE", nargs="*", help=about)
        if action != "start":
            add_force(command)
        add_stack_option(command)
        command.add_argument("--dry-run", action="store_true", help="show the effect, and change nothing")
        add_waiting_options(command)


def control(path: str, arguments: argparse.Namespace) -> None:
    action = arguments.verb
    stack, names = _choose_stack(path, arguments)
    force = getattr(arguments, "force", False)
    sent = ControlRequests(CommandClient(path), is_dry_run=arguments.dry_run, force=force)
    subjects = {"Replicas": _parse_counts(names)} if action == "scale" else {"Services": names}
    response = sent.send({"Action": action, "Stack": stack, **subjects})
    given = {name.partition("=")[0] for name in names}
    warn_of_outsiders(stack, given.intersection(one["Name"] for one in response["Services"]))
    for one in response["Services"]:
        print(wrap(plain(_describe(one, is_dry_run=arguments.dry_run))), flush=True)
    for warning in response["Warnings"]:
        print(plain(f"warning: {warning}"), file=sys.stderr)
    changed = [one["Name"] for one in response["Services"] if one["Effect"] != "none"]
    if arguments.dry_run or arguments.detach or not sent.awaited:
        return
    done = _summarize(response["Services"])
    if action == "scale" and changed and stack:
        print("note: the next deployment restores the count of the Compose file", file=sys.stderr)
    if action == "stop":
        watch(
            lambda _: _format_stop(sent.fetch_progress({}), done), timeout=arguments.timeout, goal="stopped"
        )
    else:
        wait_for_change(sent.fetch_progress, done=done, timeout=arguments.timeout, known=response["Warnings"])


def _choose_stack(path: str, arguments: argparse.Namespace) -> tuple[str, list[str]]:
    """Return the stack, and the other arguments. After ``swarmctl stack``, a stack's name comes first."""
    names: list[str] = arguments.names
    if arguments.stack:
        return arguments.stack, [qualify(arguments.stack, name) for name in names]
    project = find_stack()
    if names and not arguments.is_short and "=" not in names[0]:
        stacks = {one["Name"] for one in call(path, "GET", "/swarm-agent/stacks")}
        if names[0] in stacks or not project:
            return names[0], [qualify(names[0], name) for name in names[1:]]
    if not (names or project):
        raise Failed(
            f"there is no project here: name services, run swarmctl stack {arguments.verb} STACK, "
            f"or write the stack's name into {FILE} with swarmctl use --stack NAME"
        )
    return project, names


def _parse_counts(words: list[str]) -> dict[str, int]:
    matches = [re.fullmatch(r"([^=]+)=([0-9]{1,9})", word) for word in words]
    if not (words and all(matches)):
        wrong = "".join(f", not {word!r}" for word, match in zip(words, matches, strict=True) if not match)
        raise Failed(f"scale needs SERVICE=NUMBER, such as web=3{wrong}")
    return {match[1]: int(match[2]) for match in matches if match}


def _describe(service: Json, *, is_dry_run: bool) -> str:
    name, effect, message = service["Name"], service["Effect"], service["Message"]
    if effect == "none":
        return f"{name} {message}"
    reason = f", because {message}" if message else ""
    return f"{name} {'would be' if is_dry_run else 'is being'} {_PARTICIPLES[effect]}{reason}"


def _summarize(services: list[Json]) -> str:
    parts = []
    for effect, participle in _PARTICIPLES.items():
        if names := [one["Name"] for one in services if one["Effect"] == effect]:
            parts.append(f"{f'{len(names)} services' if names[3:] else ', '.join(names)} {participle}")
    return "; ".join(parts) or "nothing had to be changed"


def _format_stop(response: Json, done: str) -> Sight:
    outcome = response["Outcome"]
    rows = {one["Name"]: f"{one['Name']}  {one['Status']['State']}" for one in response["Services"]}
    steps = rows if len(rows) > 1 else {}  # the first and the last line have all about a single service
    hint = f"a task of {outcome['Service'] or 'the stack'} has not ended yet; see swarmctl ps"
    is_good = outcome["State"] in ("pending", "succeeded")
    ended = done if outcome["State"] == "succeeded" else outcome["Message"]
    return Sight(list(map(ProgressRow, rows.values())), steps, hint, ended, 0 if is_good else EXIT_FAILED)
