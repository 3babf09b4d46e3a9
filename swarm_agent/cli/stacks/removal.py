"""Removes a stack and, on request, its volumes."""

from __future__ import annotations

import argparse
import sys

from swarm_agent.cli.client import Failed, call
from swarm_agent.cli.shared_options import add_force
from swarm_agent.cli.stacks.paths import to_stack_path
from swarm_agent.cli.terminal import confirm, plain
from swarm_agent.cli.watching import TIMEOUT_S, WaitingClient
from swarm_agent.shared.client.volume_removal import VolumeRemoval


def add_options(command: argparse.ArgumentParser) -> None:
    command.add_argument("stack", metavar="STACK", help="name of the stack")
    command.add_argument(
        "-v",
        "--volumes",
        action="store_true",
        help="also delete its volumes; backups, host paths, external volumes and other stacks' volumes "
        "are kept",
    )
    command.add_argument("-y", "--yes", action="store_true", help="delete the volumes without asking")
    add_force(command)
    command.add_argument(
        "--timeout",
        type=float,
        default=TIMEOUT_S,
        metavar="SECONDS",
        help="with --volumes, how long to wait for their deletion (default %(default)g)",
    )


def remove(path: str, arguments: argparse.Namespace) -> None:
    """Remove a stack with its services, networks, secrets and configs."""
    if not arguments.volumes:
        _remove_stack(path, arguments)
        return

    removal = VolumeRemoval(WaitingClient(path), arguments.stack, arguments.timeout)
    _confirm(removal, arguments)
    _remove_stack(path, arguments)
    for name in removal.delete():
        print(plain(f"volume {name} deleted"), flush=True)
    if note := removal.describe_backups():
        print(plain(f"note: {note}"), file=sys.stderr)


def _confirm(removal: VolumeRemoval, arguments: argparse.Namespace) -> None:
    for text in removal.describe_kept():
        print(plain(f"note: {text}"), file=sys.stderr)
    removal.check()
    if not removal.volumes or arguments.yes:
        return
    print(f"this deletes the data of stack {plain(arguments.stack)}:", file=sys.stderr)
    for one in removal.volumes:
        backup = f"last backup {one['LastBackup'][:16]}Z" if one["LastBackup"] else "no backup"
        print(plain(f"  {one['Name']} on {', '.join(one['Nodes'])} ({backup})"), file=sys.stderr)
    if not (sys.stdin.isatty() and sys.stderr.isatty()):
        raise Failed("nothing was changed: without a terminal, confirm the deletion with --yes")
    if not confirm("remove the stack and delete these volumes? [y/N] "):
        raise Failed("nothing was changed")


def _remove_stack(path: str, arguments: argparse.Namespace) -> None:
    answer = call(path, "DELETE", to_stack_path(arguments.stack, force=arguments.force))
    for line in answer["Removed"]:
        print(f"{line} removed", flush=True)
    left = () if arguments.volumes else answer.get("VolumeWarnings", ())
    for warning in (*answer["Warnings"], *left):
        print(f"warning: {warning}", file=sys.stderr)
