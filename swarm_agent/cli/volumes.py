"""``swarmctl volume``: the named volumes of all nodes, and the choice between their copies."""

from __future__ import annotations

import argparse
import json
import sys
from typing import Any
from urllib.parse import quote, urlencode

from swarm_agent.cli.client import add_command, call
from swarm_agent.cli.terminal import print_table

_TARGET = "/swarm-agent/volumes"


def list_(path: str, arguments: argparse.Namespace) -> None:
    """List every copy of each named volume."""
    query = f"?{urlencode({'node': arguments.node})}" if arguments.node else ""
    volumes = call(path, "GET", _TARGET + query)
    if arguments.json:
        print(json.dumps(volumes, indent=2))
        return
    rows = [("VOLUME", "NODE", "STATE", "SERVICES")]
    for volume in volumes:
        name, copies = volume["Name"], volume["Copies"]
        rows += [(name, c["Node"], c["State"], ", ".join(c["Services"]) or "-") for c in copies]
        nodes = {copy["NodeID"] for copy in copies}
        rows += [
            (name, c["Node"], "missing", c["Service"]) for c in volume["Claims"] if c["NodeID"] not in nodes
        ]
    print_table(rows[0], rows[1:])
    for volume in volumes:
        for warning in volume["Warnings"]:
            print(f"warning: {warning}", file=sys.stderr)


def inspect(path: str, arguments: argparse.Namespace) -> None:
    """Show the copies of a volume and the slots that use them, as JSON."""
    print(json.dumps(call(path, "GET", f"{_TARGET}/{quote(arguments.volume, safe='')}"), indent=2))


def use(path: str, arguments: argparse.Namespace) -> None:
    """Restart a task on the copy that a node has. No data is copied or deleted."""
    _select(path, arguments, "use", {"Node": arguments.node, "AllowEmpty": arguments.allow_empty})


def accept(path: str, arguments: argparse.Namespace) -> None:
    """Keep the copy that is in use, and clear the warning."""
    _select(path, arguments, "accept", {})


def _select(path: str, arguments: argparse.Namespace, verb: str, body: dict[str, Any]) -> None:
    target = f"{_TARGET}/{quote(arguments.volume, safe='')}/{verb}"
    claims = call(path, "POST", target, {**body, "Service": arguments.service, "Slot": arguments.slot})
    for claim in claims:
        action = "will start with" if claim["Pending"] else "has lost" if claim["Deleted"] else "keeps"
        print(
            f"{claim['Service']}.{claim['Slot']} {action} the copy of {arguments.volume} on {claim['Node']}"
        )
    if not claims:
        print(f"volume {arguments.volume} has no warning to clear")


def register(commands: Any) -> None:
    group = add_command(commands, "volume", "list the volumes of all nodes, and choose between their copies")
    verbs = group.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    verb = add_command(verbs, "ls", "list every copy of each named volume", list_)
    verb.add_argument("--node", metavar="NODE", help="only volumes that have a copy on this node")
    verb.add_argument("--json", action="store_true", help="print the response as JSON")
    verb = add_command(verbs, "inspect", "show the copies of a volume and the slots that use them", inspect)
    verb.add_argument("volume", metavar="VOLUME", help="name of the volume")
    verb = add_command(verbs, "use", "restart a task on a node's copy; no data is copied or deleted", use)
    _add_selection(verb)
    verb.add_argument("node", metavar="NODE", help="id or host name of the node that has the copy")
    verb.add_argument(
        "--allow-empty", action="store_true", help="start with an empty volume if the node has no copy"
    )
    _add_selection(add_command(verbs, "accept", "keep the copy in use, and clear the warning", accept))


def _add_selection(verb: argparse.ArgumentParser) -> None:
    verb.add_argument("volume", metavar="VOLUME", help="name of the volume")
    verb.add_argument("--service", metavar="NAME", help="only this service, if several use the volume")
    verb.add_argument("--slot", type=int, metavar="NUMBER", help="only this replica")
