"""``swarmctl volume``: the named volumes of all nodes, their copies, and operations on them."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Iterator
from typing import Any
from urllib.parse import quote, urlencode

from swarm_agent.cli.backups import print_status
from swarm_agent.cli.client import add_command, call
from swarm_agent.cli.terminal import print_table
from swarm_agent.cli.volumes import backup_files, backups, groups, replacement
from swarm_agent.cli.volumes.operations import (
    add_operation_arguments,
    add_operation_options,
    check_all,
    run_operation,
)
from swarm_agent.core.objects.units import format_bytes

_TARGET = "/swarm-agent/volumes"


def list_(path: str, arguments: argparse.Namespace) -> None:
    """List every copy of each named volume."""
    query = {"size": "1"} | ({"node": arguments.node} if arguments.node else {})
    volumes = call(path, "GET", f"{_TARGET}?{urlencode(query)}")
    if arguments.unmounted:
        volumes = [volume for volume in volumes if volume.get("Unmounted")]
    if arguments.json:
        print(json.dumps(volumes, indent=2))
        return
    kept = {(copy["Name"], copy["NodeID"]): copy["Reason"] for v in volumes for copy in v["Kept"]}
    rows = (row for volume in volumes for row in _list_rows(volume, kept))
    print_table(("VOLUME", "NODE", "STATE", "SERVICES", "SIZE", "LAST BACKUP", "VERIFIED", "DETAILS"), rows)
    print_status(path)
    for volume in volumes:
        for warning in volume["Warnings"]:
            print(f"warning: {warning}", file=sys.stderr)
        backups.warn_of_damage(volume)


def _list_rows(volume: dict[str, Any], kept: dict[tuple[str, str], str]) -> Iterator[tuple[str, ...]]:
    name, backup = volume["Name"], volume["LastBackup"]
    operation = volume["Operation"] or volume.get("Verification")
    verified = _format_verified(volume.get("BackupHealth") or {})
    last_backup = f"{backup['At'][:19]}Z" if backup else "-"
    activity = f"{operation['Kind']} ({operation['Node']}): {operation['Step']}" if operation else ""
    for copy in volume["Copies"]:
        reason = kept.get((name, copy["NodeID"]), "")
        state = "kept" if reason and copy["State"] == "unused" else copy["State"]
        details = (
            (last_backup, verified, activity) if copy["NodeID"] == volume["OwnerID"] else ("-", "-", reason)
        )
        if (origin := copy.get("Origin")) and not details[2]:
            state = "set aside" if origin["SetAside"] else state
            details = (*details[:2], f"was {origin['Path']} of {origin['Service']}")
        yield (
            name,
            copy["Node"],
            state,
            ", ".join(copy["Services"]) or "-",
            format_bytes(copy.get("Size")),
            *details,
        )
    nodes = {copy["NodeID"] for copy in volume["Copies"]}
    lost = (claim for claim in volume["Claims"] if claim["NodeID"] not in nodes)
    missing = [(claim["Node"], "-" if claim.get("Former") else claim["Service"]) for claim in lost]
    if not missing and volume["OwnerID"] and volume["OwnerID"] not in nodes:
        missing = [(volume["Owner"], "-")]
    absence = "new" if volume.get("Lookup") and not volume["Epoch"] else "missing"
    absence = "anonymous" if any(claim.get("Anonymous") for claim in volume["Claims"]) else absence
    for node, service in dict.fromkeys(missing):  # each replica has a claim
        yield name, node, absence, service, "-", last_backup, verified, activity
    for standby in volume["Standbys"]:
        lag = "no snapshot yet" if standby["LagSeconds"] is None else f"{standby['LagSeconds']:.0f} s behind"
        yield (
            name,
            standby["Node"],
            "standby",
            "-",
            "-",
            "-",
            "-",
            "; ".join(filter(None, (lag, standby["Error"]))),
        )
    for copy in volume["Kept"]:
        if not copy["Name"]:
            snapshot = f": snapshot {copy['ID']} of {at[:19]}Z" if (at := copy.get("SnapshotAt")) else ""
            yield name, copy["Node"], "kept", "-", "-", "-", "-", copy["Reason"] + snapshot


def _format_verified(health: dict[str, Any]) -> str:
    """Return the time of the last verified backup."""
    if health.get("Damage"):
        return "damaged"
    if health.get("Error") or health.get("FailedLoad"):  # after an error, the repository may be gone
        return "failed"
    if health.get("Load", {}).get("State") == "skipped":  # the backup was read, but its dump is unproven
        return "not loaded"
    return f"{health['Verified']['At'][:19]}Z" if health.get("Verified") else "-"


def inspect(path: str, arguments: argparse.Namespace) -> None:
    """Show the copies of a volume and the slots that use them, as JSON."""
    print(json.dumps(call(path, "GET", f"{_TARGET}/{quote(arguments.volume, safe='')}?size=1"), indent=2))


def use(path: str, arguments: argparse.Namespace) -> None:
    """Restart a task on the copy that a node has. No data is copied or deleted."""
    groups.check_use(path, arguments)
    _select(path, arguments, "use", {"Node": arguments.node, "AllowEmpty": arguments.allow_empty})


def accept(path: str, arguments: argparse.Namespace) -> None:
    """Keep the copy that is in use, and clear the warning."""
    _select(path, arguments, "accept", {})


def _select(path: str, arguments: argparse.Namespace, verb: str, body: dict[str, Any]) -> None:
    target = f"{_TARGET}/{quote(arguments.volume, safe='')}/{verb}"
    claims = call(path, "POST", target, {**body, "Service": arguments.service, "Slot": arguments.slot})
    for claim in claims:
        action = "will start with" if claim["Pending"] else "has lost" if claim["Deleted"] else "keeps"
        text = (
            f"{claim['Service']}.{claim['Slot']} {action} the copy of {arguments.volume} on {claim['Node']}"
        )
        print(text + (", or empty if there is none" if claim["Pending"] and body.get("AllowEmpty") else ""))
    if not claims:
        print(f"volume {arguments.volume} has no warning to clear")


def move(path: str, arguments: argparse.Namespace) -> None:
    if finished := run_operation(path, arguments, "move", {"Node": arguments.node, "From": arguments.source}):
        options = " --group" if finished.volumes[arguments.volume].get("Group") else ""
        print(f"the previous copy is kept until: swarmctl volume prune {arguments.volume}{options}")


def fail_over(path: str, arguments: argparse.Namespace) -> None:
    body = {"Node": arguments.node, "AcceptLoss": arguments.accept_loss, "Force": arguments.force}
    run_operation(path, arguments, "failover", body)


def prune(path: str, arguments: argparse.Namespace) -> None:
    body = {"Node": arguments.node, "Force": arguments.force}
    names = groups.list_pruned(path, arguments)
    for name in names:
        finished = run_operation(
            path, argparse.Namespace(**vars(arguments) | {"volume": name}), "prune", body
        )
        for copy in finished.volumes[name]["Kept"] if finished else ():
            print(f"still kept: {groups.describe_copy(copy)}")


def remove(path: str, arguments: argparse.Namespace) -> None:
    body, names = {"Force": arguments.force, "From": arguments.source}, list(dict.fromkeys(arguments.volumes))
    check_all(path, names, "remove", body)
    for name in names:
        run_operation(path, argparse.Namespace(**vars(arguments), volume=name), "remove", body)


def cancel(path: str, arguments: argparse.Namespace) -> None:
    target = f"{_TARGET}/{quote(arguments.volume, safe='')}/cancel"
    changed = call(path, "POST", target, {"Force": arguments.force})["Changed"]
    print(f"{arguments.volume}: {'cancelled' if changed else 'no operation is in progress'}")


def _register_operations(verbs: Any) -> None:
    verb = add_command(verbs, "move", "move a volume and its task to another node", move)
    add_operation_arguments(verb)
    verb.add_argument("node", metavar="NODE", help="id or host name of the new owner")
    verb.add_argument(
        "--from", dest="source", metavar="NODE", help="which copy, if an unused volume has several"
    )
    verb = add_command(verbs, "failover", "continue on a standby after the owner was lost", fail_over)
    add_operation_arguments(verb)
    verb.add_argument("--node", metavar="NODE", help="the standby; by default the most recent one")
    verb.add_argument(
        "--accept-loss", metavar="DURATION", help="the period of writes that may be lost, such as 90s"
    )
    verb.add_argument("--force", action="store_true", help="confirm that the unreachable owner is off")
    verb = add_command(verbs, "prune", "delete the copies that moves, failovers and restores kept", prune)
    add_operation_arguments(verb)
    verb.add_argument("--node", metavar="NODE", help="only the copies on this node")
    verb.add_argument("--group", action="store_true", help="also those of the other volumes of its group")
    replacement.add_consent(verb)
    verb.add_argument(
        "--force", action="store_true", help="also delete copies with data that the owner lacks"
    )
    verb = add_command(verbs, "rm", "delete unused volumes with their standbys and kept copies", remove)
    verb.add_argument("volumes", nargs="+", metavar="VOLUME", help="names of the volumes")
    add_operation_options(verb)
    verb.add_argument("--from", dest="source", metavar="NODE", help="which copy, if a volume has several")
    verb.add_argument("--force", action="store_true", help="confirm the deletion; backups are not deleted")
    verb = add_command(verbs, "cancel", "cancel the operation on a volume; its owner stays", cancel)
    verb.add_argument("volume", metavar="VOLUME", help="name of the volume")
    verb.add_argument(
        "--force", action="store_true", help="even if the owner went down while replacing its data"
    )


def register(commands: Any) -> None:
    group = add_command(commands, "volume", "list, move, back up and recover the volumes of all nodes")
    verbs = group.add_subparsers(dest="verb", required=True, metavar="COMMAND", title="commands")
    verb = add_command(verbs, "ls", "list every copy of each named volume", list_)
    verb.add_argument("--node", metavar="NODE", help="only volumes that have a copy on this node")
    verb.add_argument("--unmounted", action="store_true", help="only volumes that no service mounts any more")
    verb.add_argument("--json", action="store_true", help="print the response as JSON")
    verb = add_command(verbs, "inspect", "show the copies of a volume and the slots that use them", inspect)
    verb.add_argument("volume", metavar="VOLUME", help="name of the volume")
    _register_operations(verbs)
    backups.register(verbs)
    backup_files.register(verbs)
    verb = add_command(verbs, "use", "restart a task on a node's copy; no data is copied or deleted", use)
    _add_selection(verb)
    verb.add_argument("node", metavar="NODE", help="id or host name of the node that has the copy")
    verb.add_argument(
        "--allow-empty",
        action="store_true",
        help="let each of the task's volumes start empty if the node has no copy",
    )
    replacement.add_consent(verb)
    _add_selection(add_command(verbs, "accept", "keep the copy in use, and clear the warning", accept))


def _add_selection(verb: argparse.ArgumentParser) -> None:
    verb.add_argument("volume", metavar="VOLUME", help="name of the volume")
    verb.add_argument("--service", metavar="NAME", help="only this service, if several use the volume")
    verb.add_argument("--slot", type=int, metavar="NUMBER", help="only this replica")
