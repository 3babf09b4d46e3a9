"""How a stack is named, in the API's paths and on the command line."""

from __future__ import annotations

import argparse
from urllib.parse import quote


def to_stack_path(name: str, verb: str = "", *, force: bool = False) -> str:
    return f"/swarm-agent/stacks/{quote(name, safe='')}{verb and '/'}{verb}{'?force=1' * force}"


def add_stack_argument(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "stack", metavar="STACK", nargs="?", help="name of the stack (default: that in swarmctl.toml)"
    )
