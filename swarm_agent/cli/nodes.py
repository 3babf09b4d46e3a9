"""``swarmctl node``: takes nodes out of the swarm, after their data."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Container
from typing import Any

from swarm_agent.cli.client import EXIT_TIMED_OUT, CommandClient, Failed, add_command, call
from swarm_agent.cli.terminal import ProgressRow, confirm, plain
from swarm_agent.cli.watching import Sight, watch
from swarm_agent.shared.client import departures

TIMEOUT_S = 3600.0
PAUSE_S = 10.0  # a node that reconnects after a change of leader is an obstacle only for a moment
_STEPS = {"drain": "draining", "demote": "demoting", "remove": "removing"}
_GOES_ON = "the removal continues; see swarmctl node status"

Json = dict[str, Any]


def remove(path: str, arguments: argparse.Namespace) -> None:
    """Show the plan, ask, and follow the removal, which the swarm carries out."""
    body = {"Lost" if arguments.lost else "Absent": arguments.nodes, "LeaveData": arguments.leave_data}
    client = CommandClient(path)
    departures.wait_for_known_states(client, arguments.nodes if arguments.lost else (), arguments.timeout)
    plan = departures.plan(client, body)
    _print_plan(plan)
    gone = set(arguments.nodes) - {node["Hostname"] for node in plan["Nodes"]}
    removed = {loss["Node"]: loss["NodeID"] for loss in plan["Losses"] if loss["Node"] in gone}
    _print_losses(plan, {*gone, *removed.values(), *(node["ID"] for node in plan["Nodes"])})
    lost = [node["ID"] for node in plan["Nodes"] if node["Mode"] == "lost"] if arguments.lost else None
    _refuse(departures.list_obstacles(plan, lost), "no node was removed")
    if arguments.dry_run or not plan["Nodes"]:
        return
    hosts = ", ".join(node["Hostname"] for node in plan["Nodes"])
    asks = plan["Changed"] and not arguments.yes and sys.stdin and sys.stdin.isatty()
    if asks and not confirm(plain(f"remove {hosts} from the swarm? [y/N] ")):
        raise Failed("no node was removed")
    own = client.get("/info")["Swarm"]["NodeID"]
    started = departures.start(client, body)
    if arguments.detach:
        print(_GOES_ON)
    else:
        _follow(client, started, own, arguments.timeout, is_lost=arguments.lost)


def _print_plan(plan: Json) -> None:
    for note in plan["Notes"]:
        print(plain(f"warning: {note}"), file=sys.stderr)
    for transfer in plan["Transfers"]:
        print(plain(transfer["Text"]))
    for node in plan["Nodes"]:
        print(plain(f"remove node {node['Hostname']}"))


def _print_losses(progress: Json, node_ids: Container[str]) -> None:
    """A plan's transfers already state their losses."""
    for loss in progress["Losses"]:
        if loss["NodeID"] in node_ids and loss["Done"]:
            print(plain(loss["Text"]))


def _refuse(obstacles: list[Json], what: str) -> None:
    if obstacles:
        raise Failed("\n".join([f"{what}:", *(plain(one["Text"]) for one in obstacles)]))


def _follow(client: CommandClient, started: Json, own: str, timeout: float, *, is_lost: bool) -> None:
    """``own``: the id of the node that answers. If it leaves too, it sees the others until its demotion."""
    hosts = {
        node["ID"]: node["Hostname"] for node in started["Nodes"] if not is_lost or node["Mode"] == "lost"
    }
    last, unpaused_at = started, 0.0

    def look(elapsed: float) -> Sight:
        nonlocal last, unpaused_at
        try:
            last, leaving, cancelled = departures.fetch_progress(client, hosts)
        except Failed:
            if own in hosts and _is_demoted(swarm := client.get("/info")["Swarm"]):
                return _see_own_removal(swarm, last, own, hosts)
            raise
        obstacles = departures.list_obstacles(last, hosts if is_lost else None) if leaving else []
        unpaused_at = unpaused_at if obstacles else elapsed
        if elapsed >= min(unpaused_at + PAUSE_S, timeout):
            _refuse(obstacles, "the removal is paused, and continues once these are resolved")
        if cancelled:
            raise Failed(plain(f"the removal of {', '.join(cancelled)} was cancelled"))
        if leaving:
            steps = _list_steps(last)
            return Sight([ProgressRow(text) for text in steps.values()], steps, hint=_GOES_ON)
        return Sight((), {}, ended=plain(f"removed {', '.join(hosts.values())}"))

    watch(look, timeout=timeout, goal="removed", goes_on=_GOES_ON)
    _print_losses(last, hosts)


def _see_own_removal(swarm: Json, last: Json, own: str, hosts: dict[str, str]) -> Sight:
    """``last``: the progress before the demotion. The host leaves the swarm once its node is removed."""
    if swarm["LocalNodeState"] != "inactive":
        text = f"removing {hosts[own]}"
        return Sight([ProgressRow(text)], {own: text}, hint=f"{_GOES_ON} on a manager")
    is_last = any(node["ID"] == own and node["Last"] for node in last["Nodes"])
    unseen = {
        one["ID"] for one in last["Nodes"] if one["ID"] != own and not (is_last and one["Mode"] == "absent")
    }
    removed = f"removed {', '.join(host for id_, host in hosts.items() if id_ not in unseen)}"
    if others := [host for id_, host in hosts.items() if id_ in unseen]:
        text = (
            f"{removed}, so this host cannot show the progress of {', '.join(others)}: {_GOES_ON} on a "
            "manager"
        )
        return Sight((), {}, ended=plain(text), code=EXIT_TIMED_OUT)
    return Sight((), {}, ended=plain(removed))


def _is_demoted(swarm: Json) -> bool:
    return not swarm["ControlAvailable"] and swarm["LocalNodeState"] in ("active", "inactive")


def _list_steps(progress: Json) -> dict[str, str]:
    """Return a line for each transfer and node, by its subject."""
    steps = {}
    for one in progress["Transfers"]:
        error = f": {one['Error']}; it is retried" if one["State"] == "failed" else ""
        steps[f"{one['Method']} {one['SourceID']} {one['Volumes']}"] = f"{one['State']}: {one['Text']}{error}"
    for node in progress["Nodes"]:
        waiting = f": {node['Waiting']}" if node["Waiting"] else ""
        steps[node["ID"]] = f"{_STEPS.get(node['Step'], 'emptying')} {node['Hostname']}{waiting}"
    return steps


def show_status(path: str, arguments: argparse.Namespace) -> None:
    progress = call(path, "GET", departures.PATH)
    if arguments.json:
        print(json.dumps(progress, indent=2))
        return
    obstacles = (f"obstacle: {one['Text']}" for one in progress["Obstacles"])
    for line in [*_list_steps(progress).values(), *obstacles] or ["no node is leaving"]:
        print(plain(line))
    _print_losses(progress, {loss["NodeID"] for loss in progress["Losses"]})


def cancel(path: str, arguments: argparse.Namespace) -> None:
    has_changed = departures.cancel(CommandClient(path), arguments.nodes)
    print("cancelled; data that has moved stays where it is" if has_changed else "nothing to cancel")


def register(commands: Any) -> None:
    group = add_command(commands, "node", "move the data off nodes, and remove them from the swarm")
    verbs = group.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    text = "move the data of nodes to the others, then drain, demote and remove them"
    command = add_command(verbs, "remove", text, remove, alias="rm")
    command.add_argument(
        "nodes", nargs="+", metavar="NODE", help="name or id; name all leaving nodes in one command"
    )
    command.add_argument(
        "--lost",
        action="store_true",
        help="the hosts are off for good; recover their data from standbys, or else from backups",
    )
    command.add_argument(
        "--leave-data",
        action="store_true",
        help="leave data that cannot move on its host, unless tasks would wait for it",
    )
    command.add_argument("--dry-run", action="store_true", help="show the plan and its obstacles")
    command.add_argument("-y", "--yes", action="store_true", help="do not ask for confirmation")
    command.add_argument("-d", "--detach", action="store_true", help="do not wait for the removal")
    command.add_argument(
        "--timeout",
        type=float,
        default=TIMEOUT_S,
        metavar="SECONDS",
        help=f"how long to wait (default {TIMEOUT_S:g})",
    )
    command = add_command(verbs, "status", "show the progress of the nodes that are leaving", show_status)
    command.add_argument("--json", action="store_true", help="print the result as JSON")
    command = add_command(verbs, "cancel", "cancel the removal of nodes", cancel)
    command.add_argument("nodes", nargs="*", metavar="NODE", help="name or id; by default, all leaving nodes")
