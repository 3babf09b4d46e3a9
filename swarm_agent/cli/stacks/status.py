"""Lists the stacks, and the services of one."""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
from collections.abc import Sequence
from typing import Any

import msgspec

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.progress import count_old, summarize
from swarm_agent.cli.projects.short_names import find_stack
from swarm_agent.cli.shared_options import add_stack_option
from swarm_agent.cli.stacks.history import print_failovers
from swarm_agent.cli.stacks.paths import to_stack_path
from swarm_agent.cli.tasks import build_stack_filter
from swarm_agent.cli.terminal import is_terminal, plain, print_table, wrap
from swarm_agent.core.objects.images import shorten_digest
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels.port_addresses import format_ports
from swarm_agent.core.objects.spec.specs import PortConfig
from swarm_agent.core.objects.wording import join_names

_MAX_NODES = 3
_MAX_PORTS = 4


def list_stacks(path: str, arguments: argparse.Namespace) -> None:
    stacks = call(path, "GET", "/swarm-agent/stacks")
    if arguments.json:
        print(json.dumps(stacks, indent=2))
    else:
        print_table(("NAME", "SERVICES"), ((one["Name"], one["Services"]) for one in stacks))
        for name in (one["Name"] for one in stacks if one.get("Removed")):
            print(
                plain(f"{name} was removed with the docker CLI, and only its history is left"),
                file=sys.stderr,
            )


def list_project(path: str, arguments: argparse.Namespace) -> None:
    names: list[str] = arguments.names
    arguments.stack = arguments.stack or find_stack()
    if not arguments.stack and not names:
        raise Failed(
            "there is no project here: run swarmctl ps STACK, or tie this folder to a stack with "
            "swarmctl use --stack NAME"
        )
    if not arguments.stack:
        arguments.stack, *names = names
    list_services(path, arguments, [] if names == [arguments.stack] else names, with_progress=False)


def _select(path: str, services: list[Json], stack: str, names: Sequence[str]) -> list[Json]:
    known = {one["Name"].removeprefix(f"{stack}_"): one for one in services}
    wanted = [name if name in known else name.removeprefix(f"{stack}_") for name in names]
    if unknown := [name for name in wanted if name not in known]:
        text = f"service {unknown[0]} not found: stack {stack} has {', '.join(known) or 'none'}"
        with contextlib.suppress(Failed):  # a second failure must not hide the first
            if any(one["Name"] == unknown[0] for one in call(path, "GET", "/swarm-agent/stacks")):
                text += f". For the stack {unknown[0]}, run swarmctl stack ps {unknown[0]}"
        raise Failed(text)
    return [one for name, one in known.items() if name in wanted] if names else services


def list_services(
    path: str, arguments: argparse.Namespace, names: Sequence[str] = (), *, with_progress: bool = True
) -> None:
    """Show each service's state, nodes, ports, image and URLs, and what keeps it from running."""
    stack = call(path, "GET", to_stack_path(arguments.stack))
    listed = call(path, "GET", f"/services?{build_stack_filter(arguments.stack)}")
    nodes = _find_nodes(path, arguments.stack, listed)
    shows_ports = arguments.json or is_terminal()
    ports = {one["Spec"]["Name"]: _list_ports(one) for one in listed if shows_ports}
    services = [
        {
            **one,
            "Nodes": nodes.get(one["Name"], []),
            "URLs": stack.get("URLs", {}).get(one["Name"], []),
            "Ports": ports.get(one["Name"], []),
        }
        for one in _select(path, stack["Services"], arguments.stack, names)
    ]
    if arguments.json:
        print(json.dumps(services, indent=2))
        return
    headers, rows = ["SERVICE", "STATE", "TASKS", "NODES", "URLS"], list(map(_format_row, services))
    if is_terminal():  # scripts rely on the positions of the columns
        headers[-1:-1] = ["PORTS", "IMAGE"]
        rows = [(*row[:-1], *_format_details(one), row[-1]) for row, one in zip(rows, services, strict=True)]
    elif with_progress:  # scripts search stack ps for "converged"
        headers.insert(-1, "PROGRESS")
        rows = [(*row[:-1], summarize(one)[0], row[-1]) for row, one in zip(rows, services, strict=True)]
    print_table(headers, rows)
    groups = stack.get("Standbys", {}).get("Groups", ())
    for text in (*_format_problems(services, groups), *(group["Text"] for group in groups)):
        print(wrap(plain(text), "  "))
    print_failovers(stack)


def _format_problems(services: list[Json], groups: Sequence[Json]) -> list[str]:
    """On a terminal, give each text once, and leave the wait for a failover to the line of its group."""
    if not is_terminal():
        return [f"{one['Name']}: {text}" for one in services for text in _list_problems(one)]
    waiting = {name for group in groups for name in group.get("Waiting", ())}
    names: dict[str, list[str]] = {}
    for one in services:
        for text in one["Warnings"] if one["Name"] in waiting else _list_problems(one):
            names.setdefault(text, []).append(one["Name"])
    return [f"{', '.join(own)}: {text}" for text, own in names.items()]


def _list_ports(service: Json) -> list[str]:
    """The endpoint also has the numbers that were chosen automatically."""
    ports = msgspec.convert(service.get("Endpoint", {}).get("Ports") or [], list[PortConfig])
    return format_ports(ports, service["Spec"].get("Labels") or {})


def _format_details(service: Json) -> tuple[str, str]:
    return join_names(service["Ports"], _MAX_PORTS) or "-", shorten_digest(service["Image"])


def _find_nodes(path: str, stack: str, services: list[Json]) -> dict[str, list[str]]:
    """Return the host names of the nodes that run each service, by its name."""
    query = build_stack_filter(stack)
    running = [one for one in call(path, "GET", f"/tasks?{query}") if one["Status"]["State"] == "running"]
    if not running:
        return {}
    names = {
        node["ID"]: node["Description"].get("Hostname") or node["ID"]
        for node in call(path, "GET", "/nodes")
        if node["Status"]["State"] != "down"
    }
    return {
        service["Spec"]["Name"]: sorted(
            {names[t["NodeID"]] for t in running if t["ServiceID"] == service["ID"] and t["NodeID"] in names}
        )
        for service in services
    }


def _format_row(service: Json) -> tuple[str, ...]:
    state, done, total = (service["Status"][key] for key in ("State", "Done", "Total"))
    nodes = service["Nodes"]
    where = ", ".join(nodes) if len(nodes) <= _MAX_NODES else f"{len(nodes)} nodes"
    tasks = f"{done}/{total}{count_old(service)}"
    return service["Name"], state, tasks, where or "-", " ".join(service["URLs"])


def _list_problems(service: Json) -> list[str]:
    texts = [*service["Warnings"]]
    if service["State"] != "converged":
        texts += [service["Message"], service["WaitsFor"], *(task["Why"] for task in service["Tasks"])]
    return list(dict.fromkeys(filter(None, texts)))


def register(commands: Any) -> None:
    command = add_command(
        commands, "ps", "list the project's services with their state and URLs", list_project
    )
    command.set_defaults(command="stack", verb="ps")
    command.add_argument(
        "names", metavar="SERVICE", nargs="*", help="list only these services; outside a project, a stack"
    )
    add_stack_option(command)
    command.add_argument(
        "-a", "--all", action="store_true", help="as in Compose; stopped services are always listed"
    )
    command.add_argument("--json", action="store_true", help="print JSON")
