"""``swarmctl stack move``, which moves all of a stack's data to one node."""

from __future__ import annotations

import argparse
import shlex
import sys
from typing import Any

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.projects.short_names import find_stack
from swarm_agent.cli.stacks.files import STACK_PATIENCE_S
from swarm_agent.cli.stacks.paths import add_stack_argument
from swarm_agent.cli.terminal import plain
from swarm_agent.cli.volumes.operations import ShownOperations


def move(path: str, arguments: argparse.Namespace) -> None:
    """Move the volumes of a stack and their tasks to one node. The tasks stop once, for all volumes."""
    stack, node = _read_arguments(path, arguments)
    operations = ShownOperations(path, is_dry_run=arguments.dry_run, patience_s=STACK_PATIENCE_S)
    started = operations.start(stack, "move", {"Node": node}, "stacks")
    for text in started["Left"]:
        print(plain(f"note: {text}"), file=sys.stderr)
    volumes = started["Volumes"]
    if not volumes:
        where = f"its data is already on {started['Node']}" if started["Node"] else "it has no data to move"
        print(f"stack {stack}: {where}")
    elif arguments.dry_run or arguments.detach:
        state = "is running" if not started["Changed"] else "would start" if arguments.dry_run else "started"
        print(f"{', '.join(volumes)}: move to {started['Node']} {state}")
    else:
        operations.finish(volumes[0], "move", started)
        print("the previous copies are kept: see swarmctl volume ls")


def _read_arguments(path: str, arguments: argparse.Namespace) -> tuple[str, str | None]:
    """Return the stack and the node. In a project, a single argument may name either."""
    given: str = arguments.stack
    if arguments.node == "":
        raise Failed("the name of the node is empty")
    if arguments.node or (project := find_stack()) in ("", given):
        return given, arguments.node
    if all(one["Name"] != given for one in call(path, "GET", "/swarm-agent/stacks")):
        return project, given
    if any(one["Description"]["Hostname"] == given for one in call(path, "GET", "/nodes")):
        command = f"swarmctl stack move {shlex.join((project, given))}"
        raise Failed(f"{given} is a stack and a node: name both, as in {command}")
    return given, None


def register(verbs: Any) -> None:
    command = add_command(verbs, "move", "move the data of a stack, with its tasks, to one node", move)
    add_stack_argument(command)
    command.add_argument(
        "node", metavar="NODE", nargs="?", help="id or host name (default: the node with most of the data)"
    )
    command.add_argument("-d", "--detach", action="store_true", help="do not wait for the result")
    command.add_argument("--dry-run", action="store_true", help="check the request, and change nothing")
