"""The options that several commands have."""

from __future__ import annotations

import argparse

from swarm_agent.cli.watching import TIMEOUT_S


def add_show_values(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "--show-values",
        action="store_true",
        help="show the values of changed variables, commands and driver options, which may be secret",
    )


def add_force(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "--force", action="store_true", help="interrupt a running migration or upgrade of data"
    )


def add_waiting_options(command: argparse.ArgumentParser) -> None:
    command.add_argument("-d", "--detach", action="store_true", help="do not wait for the result")
    command.add_argument(
        "--timeout",
        type=float,
        default=TIMEOUT_S,
        metavar="SECONDS",
        help="how long to wait for the result (default %(default)g)",
    )


def add_engine_option(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "--engine",
        metavar="CONTEXT",
        help="the Docker context or URL of the engine that has or builds the images (default: your local "
        "engine, even if DOCKER_HOST or the current context names a swarm)",
    )


def add_stack_option(command: argparse.ArgumentParser) -> None:
    command.add_argument(
        "-p", "--stack", default="", metavar="STACK", help="name of the stack (default: that of the project)"
    )
