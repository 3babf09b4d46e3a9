"""``swarmctl plot``: the dashboard's plots as files."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import Any
from urllib.parse import quote

from swarm_agent.cli.client import Failed, add_command, fetch


def plot(path: str, arguments: argparse.Namespace) -> None:
    """Write an SVG picture."""
    service = f"/services/{quote(arguments.service, safe='')}" if arguments.service else ""
    picture = fetch(path, f"/swarm-agent{service}/plot{f'?of={arguments.of}' if arguments.of else ''}")
    if arguments.output == "-":
        print(picture)
        return
    try:
        Path(arguments.output).write_text(f"{picture}\n", encoding="utf-8")
    except OSError as err:
        raise Failed(f"cannot write {arguments.output}: {err.strerror}") from err


def register(commands: Any) -> None:
    command = add_command(
        commands, "plot", "plot task states over the last day, or a service's last update, as SVG", plot
    )
    what = command.add_mutually_exclusive_group()
    what.add_argument("service", metavar="SERVICE", nargs="?", default="", help="id or name of a service")
    for of, text in (
        ("commits", "Raft commit latency"),
        ("paths", "network latency between nodes"),
    ):
        what.add_argument(f"--{of}", dest="of", action="store_const", const=of, help=f"plot {text}")
    command.add_argument(
        "--output", "-o", metavar="FILE", default="-", help="output file (default: standard output)"
    )
