"""``swarmctl whatif``."""

from __future__ import annotations

import argparse
import json
import sys
from typing import Any
from urllib.parse import urlencode

from swarm_agent.cli import backups
from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.terminal import print_table, wrap
from swarm_agent.core.objects.limits import WHAT_IF_S

EXIT_HARM = 3


def lose(path: str, arguments: argparse.Namespace) -> None:
    """Say what would happen if hosts were lost: which tasks would run where, which would find no place, and what would be down. Exits with 3 if something would stay down."""
    if arguments.hosts and arguments.each:
        raise Failed("name either hosts or a label with --each, but not both")
    if arguments.hosts and arguments.pairs:
        raise Failed("either name the hosts that fail together or pass --pairs, but not both")
    query = (
        {"lose": ",".join(arguments.hosts)}
        if arguments.hosts
        else {"each": arguments.each}
        if arguments.each
        else {}
    )
    outcomes = _ask(path, {**query, "pairs": "1"} if arguments.pairs else query)
    harmful = [outcome for outcome in outcomes if outcome["Harm"]]
    if arguments.json:
        print(json.dumps(outcomes, indent=2))
    elif arguments.hosts:
        print(wrap("\n".join(told(outcomes[0])), "  "))
    elif arguments.pairs:
        _pairs([one for one in _ask(path, query) if one["Harm"]], harmful, len(outcomes))
    else:
        _table(outcomes)
        print(f"{len(outcomes) - len(harmful)} of {len(outcomes)} failures would be tolerated")
    if not arguments.json:
        backups.print_status(path)
    if harmful:
        sys.exit(EXIT_HARM)


def add(path: str, arguments: argparse.Namespace) -> None:
    """Say which waiting tasks would run if there were another host like this one."""
    (outcome,) = _ask(path, {"add": arguments.template})
    if arguments.json:
        print(json.dumps(outcome, indent=2))
        return
    for placed in outcome["Placed"]:
        print(f"starts  {_slot(placed)} on {placed['After']}")
    print(
        f"{_count(len(outcome['Placed']), 'pending task')} would run. To spread running tasks: swarmctl rebalance"
    )


def _ask(path: str, query: dict[str, str]) -> Any:
    return call(path, "GET", f"/swarm-agent/what-if?{urlencode(query)}", patience_s=WHAT_IF_S + 5)


def told(outcome: dict[str, Any]) -> list[str]:
    """An outcome in lines for people."""
    lines = [
        f"moves   {_slot(one)} from {one['Before']} to {one['After']}"
        for one in outcome["Placed"]
        if one["Before"]
    ]
    lines += [
        f"waits   {_slot(one)}: {'; '.join(one['Reasons']) or 'no suitable node'}"
        for one in outcome["Stranded"]
    ]
    lines += [f"data    {one['Text']}" for one in outcome.get("Volumes", ())]
    for one in outcome["Interrupted"]:
        how_long = (
            "until a failed node recovers" if one["Seconds"] is None else f"for about {one['Seconds']:g} s"
        )
        lines.append(f"down    {one['Service']} {how_long}")
    if unrouted := outcome.get("Unrouted"):
        lines.append(f"down    the routes of {', '.join(unrouted)}, because no other proxy host is up")
    can = (
        "keeps quorum"
        if outcome["Quorum"]
        else "loses quorum; tasks are not rescheduled, and those with automatic failover are killed"
    )
    lines.append(f"managers: {outcome['Managers']} of {outcome['ManagersOf']} available, so the swarm {can}")
    return lines


def _pairs(alone: list[dict[str, Any]], harmful: list[dict[str, Any]], number: int) -> None:
    """Print the losses that do harm ``alone``, and of the ``harmful`` pairs only those without any of them: the others say nothing new."""
    known = [set(one["Lost"]) for one in alone]
    together = [one for one in harmful if not any(lost <= set(one["Lost"]) for lost in known)]
    if alone or together:
        _table([*alone, *together])
    said = f"{number - len(harmful)} of {number} double failures would be tolerated"
    if known:
        said += f"; in {len(harmful) - len(together)} of the others, a single failure is already harmful"
    print(said)


def _table(outcomes: list[dict[str, Any]]) -> None:
    rows = [("LOST", "MOVE", "WAIT", "DOWN FOR A TIME", "DOWN", "QUORUM")]
    for one in outcomes:
        ends = [service["Service"] for service in one["Interrupted"] if service["Seconds"] is None]
        ends += ["all routes"] if one.get("Unrouted") else []
        short = [service["Service"] for service in one["Interrupted"] if service["Seconds"] is not None]
        moves = sum(1 for placed in one["Placed"] if placed["Before"])
        rows.append(
            (
                ", ".join(one["Lost"]),
                str(moves),
                str(len(one["Stranded"])),
                ", ".join(short) or "-",
                ", ".join(ends) or "-",
                "yes" if one["Quorum"] else "no",
            )
        )
    print_table(rows[0], rows[1:])
    for text in dict.fromkeys(volume["Text"] for one in outcomes for volume in one.get("Volumes", ())):
        print(wrap(f"data at risk: {text}", "  "))
    for one in (one for one in outcomes if one.get("Unrouted")):
        print(f"routes at risk: the loss of {', '.join(one['Lost'])} leaves no proxy host")


def _slot(one: dict[str, Any]) -> str:
    return f"{one['Service']}.{one['Slot']}" if one["Slot"] else str(one["Service"])


def _count(number: int, what: str) -> str:
    return f"{number} {what}{'' if number == 1 else 's'}"


def register(commands: Any) -> None:
    group = add_command(commands, "whatif", "simulate losing or adding nodes, without changing anything")
    verbs = group.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    command = add_command(verbs, "lose", "simulate node failures; by default, of each node in turn", lose)
    command.add_argument(
        "hosts",
        nargs="*",
        metavar="HOST",
        help="name or id of a node, or label=value; several fail together",
    )
    command.add_argument(
        "--each", metavar="LABEL", help="fail each group of nodes that share a value of this label"
    )
    command.add_argument(
        "--pairs",
        action="store_true",
        help="fail two nodes or groups at a time and list the harmful pairs (about a minute for 50 nodes)",
    )
    command.add_argument("--json", action="store_true", help="print the result as JSON")
    command = add_command(verbs, "add", "show which pending tasks an additional node would run", add)
    command.add_argument("template", metavar="HOST", help="name or id of the node to use as a template")
    command.add_argument("--json", action="store_true", help="print the result as JSON")
