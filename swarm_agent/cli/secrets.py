"""``swarmctl secret`` and ``swarmctl config``: versions of secrets and configs."""

from __future__ import annotations

import argparse
import base64
import sys
from http import HTTPStatus
from typing import Any
from urllib.parse import quote

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.input_files import read_bytes
from swarm_agent.cli.terminal import print_table
from swarm_agent.shared.bounded_read import MAX_CONTENT_BYTES

_STACK_LABEL = "com.docker.stack.namespace"


def set_version(path: str, arguments: argparse.Namespace) -> None:
    """Add a version; services that track the secret or config are updated to it."""
    data = read_bytes(arguments.file, MAX_CONTENT_BYTES)
    body = {"Data": base64.b64encode(data).decode()}
    if arguments.create and _create(path, arguments.kind, {**_build_spec(path, arguments.name), **body}):
        print(f"{arguments.name}: created")
        return
    answer = call(path, "POST", _versions(arguments), body)
    for warning in answer.get("Warnings", ()):
        print(f"warning: {warning}", file=sys.stderr)
    print(f"{arguments.name}: version {answer['Number']}")


def _build_spec(path: str, name: str) -> dict[str, Any]:
    """Return a new object's spec. A name that is reserved to a restricted stack needs that stack's label."""
    stack, underscore, _ = name.partition("_")
    policies = call(path, "GET", "/swarm-agent/policies") if underscore else ()
    is_reserved = any(policy["Stack"] == stack for policy in policies)
    return {"Name": name, "Labels": {_STACK_LABEL: stack}} if is_reserved else {"Name": name}


def _create(path: str, kind: str, spec: dict[str, Any]) -> bool:
    """Return False if the name is taken."""
    try:
        call(path, "POST", f"/{kind}s/create", spec)
    except Failed as err:
        if err.status != HTTPStatus.CONFLICT:
            raise
        return False
    return True


def versions(path: str, arguments: argparse.Namespace) -> None:
    """List the kept versions, newest last, and the services that use each."""
    rows = []
    for version in call(path, "GET", _versions(arguments)):
        mark = "*" if version["Current"] else " "
        users = ", ".join(version["Services"]) or "-"
        digest = version["Digest"][:19]
        rows.append((mark, version["Number"], version["CreatedAt"], digest, version["Size"], users))
    print_table(("", "VERSION", "CREATED", "DIGEST", "SIZE", "SERVICES"), rows, "{} {:>4}  {}  {}  {:>7}  {}")


def _versions(arguments: argparse.Namespace) -> str:
    return f"/swarm-agent/{arguments.kind}s/{quote(arguments.name, safe='')}/versions"


def register(commands: Any) -> None:
    for kind in ("secret", "config"):
        command = add_command(commands, kind, f"manage the versions of a {kind}")
        verbs = command.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
        verb = add_command(
            verbs, "set", f"add a version of a {kind}; services that track it are updated", set_version
        )
        verb.add_argument("name", metavar="NAME", help=f"name or id of the {kind}")
        verb.add_argument(
            "file",
            metavar="FILE",
            nargs="?",
            default="-",
            help="the content; - (the default) reads standard input",
        )
        verb.add_argument("--create", action="store_true", help=f"create the {kind} if it does not exist")
        verb.set_defaults(kind=kind)
        verb = add_command(verbs, "versions", "list versions and the services that use them", versions)
        verb.add_argument("name", metavar="NAME", help=f"name or id of the {kind}")
        verb.set_defaults(kind=kind)
