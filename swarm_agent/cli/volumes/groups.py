"""Warns before a command takes only a part of a volume group, and asks for consent on a terminal."""

from __future__ import annotations

import argparse
import shlex
import sys
from typing import NamedTuple

from swarm_agent.cli.client import Failed, call
from swarm_agent.cli.lookup import fetch_object
from swarm_agent.cli.terminal import confirm, plain
from swarm_agent.core.objects.json_types import Json
from swarm_agent.shared.client.requests import build_path


class ListedGroup(NamedTuple):
    """A volume and the others of its group, as the API lists them. ``volume`` is empty if it is unknown."""

    volume: Json
    others: list[Json]


def load_group(path: str, name: str) -> ListedGroup:
    volumes = {one["Name"]: one for one in call(path, "GET", "/swarm-agent/volumes")}
    volume = volumes.get(name, {})
    return ListedGroup(volume, [volumes[other] for other in volume.get("Group", ()) if other in volumes])


def list_pruned(path: str, arguments: argparse.Namespace) -> list[str]:
    """Print the copies that a command deletes, and return their volumes. Raises Failed without consent."""
    name, others = arguments.volume, load_group(path, arguments.volume).others
    names = [name, *(one["Name"] for one in others if one["Kept"] and arguments.group)]
    copies = [copy for one in names for copy in _fetch_pruned(path, one, arguments)]
    nodes = set() if arguments.group else {copy["NodeID"] for copy in copies}
    if left := [one["Name"] for one in others if any(copy["NodeID"] in nodes for copy in one["Kept"])]:
        options = f" --node {shlex.quote(arguments.node)}" if arguments.node else ""
        options += " --force" * arguments.force
        _warn(
            f"this deletes only a part of the group's kept copy, and leaves that of {', '.join(left)}",
            f"to delete all of it, run swarmctl volume prune {name} --group{options}",
        )
    for copy in copies:
        print(plain(f"to delete: {describe_copy(copy)}"))
    if not arguments.dry_run and any(copy["Reason"] == "diverged" for copy in copies):
        _ask(arguments, "delete these copies, with the writes that only they have?", "nothing was deleted")
    return names


def describe_copy(copy: Json) -> str:
    name = copy["Name"] or (f"snapshot {copy['ID']}" if copy["ID"] else "an unfinished transfer")
    since = f", kept since {copy['KeptAt'][:19]}Z" if copy.get("KeptAt") else ""
    return f"{name} on {copy['Node']} ({copy['Reason']}{since})"


def check_use(path: str, arguments: argparse.Namespace) -> None:
    """Warn if ``volume use`` leaves a part of the group on another node. Raises Failed without consent."""
    name, (volume, others) = arguments.volume, load_group(path, arguments.volume)
    services = {claim["Service"] for claim in volume.get("Claims", ())}
    # the other volumes of the same tasks change their node too
    apart = [
        o for o in others if o["OwnerAvailable"] and services.isdisjoint(c["Service"] for c in o["Claims"])
    ]
    if not apart or (node_id := _resolve_node(path, arguments.node)) == volume["OwnerID"]:
        return
    if any((copy["NodeID"], copy["Name"]) == (node_id, name) for copy in volume["Kept"]):
        options = shlex.join(("--copy", name, "--node", arguments.node))
        command = f"swarmctl volume restore {name} --group {options}"
        remedy = f"to return the whole group to its copy there, run {command}"
    else:
        command = f"swarmctl volume move {shlex.quote(name)} {shlex.quote(arguments.node)}"
        remedy = f"to move the whole group with its data, run {command}"
    left = ", ".join(one["Name"] for one in apart)
    _warn(f"this splits the group of {name}, and leaves {left} on {apart[0]['Owner']}", remedy)
    _ask(arguments, "split the group?", "nothing was changed")


def _fetch_pruned(path: str, name: str, arguments: argparse.Namespace) -> list[Json]:
    """Return the kept copies that the leader would delete, or raise its refusal."""
    body = {"Node": arguments.node, "Force": arguments.force, "DryRun": True}
    planned = call(path, "POST", build_path("volumes", name, "prune"), body)
    if "Pruned" not in planned:
        raise Failed("this needs swarm-agent 0.14: run the playbook swarm.cluster.upgrade")
    return list(planned["Pruned"])


def _resolve_node(path: str, node: str) -> str:
    return str(fetch_object(path, "node", node)["ID"])


def _warn(message: str, remedy: str) -> None:
    print(plain(f"warning: {message}; {remedy}"), file=sys.stderr)


def _ask(arguments: argparse.Namespace, question: str, refusal: str) -> None:
    is_interactive = sys.stdin and sys.stdin.isatty() and sys.stderr.isatty()
    if is_interactive and not arguments.yes and not confirm(f"{question} [y/N] "):
        raise Failed(refusal)
