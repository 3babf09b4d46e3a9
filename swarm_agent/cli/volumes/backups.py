"""``swarmctl volume backup``, ``backups``, ``verify``, ``rekey``, ``restore`` and ``default-target``."""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Iterator
from itertools import pairwise
from typing import Any
from urllib.parse import quote, urlencode

from swarm_agent.cli import backups as state
from swarm_agent.cli.client import EXIT_FAILED, Failed, add_command, call
from swarm_agent.cli.terminal import is_terminal, plain, print_table, wrap
from swarm_agent.cli.volumes import replacement
from swarm_agent.cli.volumes.operations import add_operation_arguments, run_operation
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.units import format_bytes, format_shrinking
from swarm_agent.shared.client.backups import describe_damage, describe_failed_load
from swarm_agent.shared.client.volumes import FinishedOperation

_NOTES = {"Latest": "default", "OtherSwarm": "other-swarm", "ShrunkFrom": "shrunk", "Empty": "empty"}
_LOAD_NOTES = {"loaded": "loaded", "failed": "load-failed", "skipped": "load-skipped"}


def _build_target(arguments: argparse.Namespace) -> str:
    return f"/swarm-agent/volumes/{quote(arguments.volume, safe='')}"


def choose_default(path: str, arguments: argparse.Namespace) -> None:
    """Print the default backup target, after changing it if requested. Raises Failed."""
    from swarm_agent.core.objects.labels import volume_options  # noqa: PLC0415 - slow to import

    swarm = call(path, "GET", "/swarm")
    labels = swarm["Spec"].get("Labels") or {}
    present, targets = volume_options.find_default_target(labels), volume_options.list_targets(labels)
    if arguments.target is not None and arguments.target not in targets:
        raise Failed(volume_options.describe_unknown_target(plain(arguments.target), targets))
    wanted = "" if arguments.unset else arguments.target or present
    if wanted != present:
        label = f"{volume_options.TARGET_PREFIX}{{}}.{volume_options.DEFAULT}"
        labels.pop(label.format(present), None)
        labels |= {label.format(wanted): "true"} if wanted else {}
        spec = swarm["Spec"] | {"Labels": labels}
        call(path, "POST", f"/swarm/update?version={swarm['Version']['Index']}", spec)
    print(f"the default backup target is {wanted}" if wanted else "there is no default backup target")


def back_up(path: str, arguments: argparse.Namespace) -> None:
    back_up_volume(path, arguments)


def back_up_volume(path: str, arguments: argparse.Namespace) -> list[str]:
    """Return the volumes that were stored together."""
    body = {"NewRepository": True} if arguments.new_repository else {}
    body |= {"AcceptSize": True} if arguments.accept_size else {}
    if finished := run_operation(path, arguments, "backup", body):
        volume = finished.volumes[arguments.volume]
        _print_stored(finished, arguments.volume)
        for line in _describe_deleted(finished.results):
            print(line)
        for warning in volume["Warnings"]:  # such as data beside the volume, which no backup has
            print(f"warning: {warning}", file=sys.stderr)
        warn_of_damage(volume)
        for member in finished.volumes.values():
            _warn_of_shrinking(member)
    return list(finished.results) if finished else []


def _print_stored(finished: FinishedOperation, volume: str) -> None:
    """Scripts read the one line without a name, so only a terminal gets a line for each volume."""
    is_named = is_terminal()
    for name in finished.results if is_named else (volume,):
        backup, prefix = finished.volumes[name]["LastBackup"], f"{name}: " if is_named else ""
        print(f"{prefix}stored as {backup['ID']} ({format_bytes(backup['Size'])})")
        instant = backup.get("Instant")
        if instant and instant.get("Skipped"):
            print(plain(f"warning: {name} was read while in use: {instant['Reason']}"), file=sys.stderr)
        elif instant:
            reason = f", because {instant['Reason']}" if instant.get("Reason") else ""
            print(plain(f"{name}: {_describe_instant(instant)}{reason}"), file=sys.stderr)


def _describe_instant(instant: Json) -> str:
    if instant["Snapshot"]:
        return "read from a snapshot, without a pause"
    pause = f"a pause of {instant['PauseSeconds']:.2f} s" if instant["PauseSeconds"] else "no pause"
    return f"copied {format_bytes(instant['Size'])} from one instant, with {pause}"


def verify(path: str, arguments: argparse.Namespace) -> None:
    body = {"Backup": arguments.backup} | ({"Load": True} if arguments.load else {})
    if finished := run_operation(path, arguments, "verify", body):
        result = finished.results[arguments.volume]
        print(f"all data of backup {result['Backup']} was read, and is intact")
        warn_of_damage(finished.volumes[arguments.volume])
        _warn_of_shrinking(finished.volumes[arguments.volume])
        if arguments.load:
            _print_load(result["Load"])


def _print_load(load: Json) -> None:
    if load["State"] == "loaded":
        print(f"its dump was loaded in a scratch container, whose server {load['Detail']}")
    else:
        print(f"warning: no dump was loaded: {load['Detail']}", file=sys.stderr)


def _warn_of_shrinking(volume: dict[str, Any]) -> None:
    backup = volume.get("LastBackup") or {}
    if backup.get("ShrunkFrom"):
        change = format_shrinking(backup["ID"], backup["Size"], backup["ShrunkFrom"], backup["FormerSize"])
        print(
            f"warning: {volume['Name']}: {change}, so retention is suspended. If the size is right, "
            f"run: swarmctl volume backup {volume['Name']} --accept-size",
            file=sys.stderr,
        )


def warn_of_damage(volume: dict[str, Any]) -> None:
    for text in describe_damage(volume):
        print(f"warning: {text}", file=sys.stderr)


def _describe_deleted(results: dict[str, Any]) -> Iterator[str]:
    """Name what retention deleted after the backup of each volume."""
    for member, result in results.items():
        deleted = result.get("DeletedBackups", ())
        if more := result.get("DeletedCount", 0) - len(deleted):
            yield f"{member}: deleted {more} earlier backups, which the log of {result['Node']} names"
        for one in deleted:
            yield f"{member}: deleted backup {one['ID']} of {one['At'][:19]}Z"


def rekey(path: str, arguments: argparse.Namespace) -> None:
    if arguments.remove_old and not arguments.dry_run and state.find_status(path):
        call(path, "POST", f"{_build_target(arguments)}/rekey", {"RemoveOld": True, "DryRun": True})
        try:
            state.store_in_target(path)
        except Failed as err:  # the leader refuses the removal unless an earlier backup has the password
            if err.code != EXIT_FAILED:
                raise
            print(f"warning: {err}", file=sys.stderr)
    finished = run_operation(path, arguments, "rekey", {"RemoveOld": arguments.remove_old})
    if finished and arguments.remove_old:
        print(_describe_removal(finished.results[arguments.volume]["RemovedKeys"]))


def _describe_removal(count: int) -> str:
    if not count:
        return "removed no key: none of the secret's earlier versions opens the repository"
    return f"removed {count} key{'' if count == 1 else 's'} of the secret's earlier versions"


def build_repository_query(arguments: argparse.Namespace) -> dict[str, str | bytes]:
    given = {
        "repository": arguments.repository,
        "secret": arguments.secret,
        "env-secret": arguments.env_secret,
    }
    return {key: value for key, value in given.items() if value}


def _list_notes(backup: Json) -> Iterator[str]:
    yield from (note for key, note in _NOTES.items() if backup.get(key))
    if fallback := backup.get("Fallback"):
        yield f"fallback-{fallback}"
    if note := _LOAD_NOTES.get(backup.get("Load", "")):
        yield note


def _warn_of_health(name: str, health: Json) -> None:
    if health.get("Damage"):
        print(f"warning: {health['Damage']}", file=sys.stderr)
    for text in describe_failed_load(name, health):
        print(f"warning: {text}", file=sys.stderr)
    if (load := health.get("Load")) and load["State"] == "skipped":
        print(f"warning: {name}: the last load of a dump was skipped: {load['Detail']}", file=sys.stderr)


def list_backups(path: str, arguments: argparse.Namespace) -> None:
    query = urlencode(build_repository_query(arguments))
    backups = call(path, "GET", f"{_build_target(arguments)}/backups?{query}")
    if arguments.json:
        print(json.dumps(backups, indent=2))
    else:
        rows = (
            (
                one["ID"],
                f"{one['At'][:19]}Z",
                format_bytes(one["Size"]),
                one.get("History") or "-",
                one.get("Host") or "-",
                ",".join(_list_notes(one)) or "-",
            )
            for one in backups
        )
        print_table(("ID", "CREATED", "SIZE", "HISTORY", "HOST", "NOTE"), rows)
    for volume in () if query else call(path, "GET", "/swarm-agent/volumes"):
        if volume["Name"] == arguments.volume:
            _warn_of_health(arguments.volume, volume.get("BackupHealth") or {})
    for one in backups:
        if one.get("Damaged"):
            print(f"warning: {one['ID']} lacks data, and cannot be restored completely", file=sys.stderr)
    for earlier, later in pairwise(backups):
        if earlier["At"][:19] > later["At"][:19]:
            print(
                f"warning: {later['ID']} was made after {earlier['ID']}; one has the time of a wrong clock",
                file=sys.stderr,
            )


def restore(path: str, arguments: argparse.Namespace) -> None:
    body = {
        "Node": arguments.node,
        "Backup": arguments.backup if arguments.copy is None else f"copy:{arguments.copy}",
        "BackupOf": arguments.backup_of,
        "Repository": arguments.repository,
        "Secret": arguments.secret,
        "EnvSecret": arguments.env_secret,
        "Force": arguments.force,
    } | ({"Alone": True} if arguments.alone else {"Group": True} if arguments.group else {})
    plan = replacement.fetch_plan(path, arguments.volume, body)
    split = plan.get("Split")
    replacement.print_replacements(plan["Volumes"], is_copy=arguments.copy is not None)
    others = ", ".join(one["Name"] for one in plan["Volumes"] if one["Name"] != arguments.volume)
    if others and arguments.copy is not None and not arguments.group:
        cause = f"a task uses {arguments.volume} together with {others}, so they are restored together"
        print(f"note: {cause}", file=sys.stderr)
    replacement.print_warnings([*plan["Warnings"], *filter(None, [split])])
    has_asked = replacement.ask(arguments, plan["Volumes"], is_split=bool(split))
    if has_asked and (backup := plan["Volumes"][0].get("Backup")):
        body["Backup"] = backup["ID"]  # not one that was made while the question was open
    if finished := run_operation(path, arguments, "restore", body):
        print_restored(finished, arguments.volume)


def print_restored(finished: FinishedOperation, volume: str) -> None:
    for name, result in finished.results.items():
        if backup := result.get("Restored"):
            host = f" from host {backup['Host']}" if backup["Host"] else ""
            print(f"{name}: restored backup {backup['ID']} of {backup['At'][:19]}Z{host}")
    for name in finished.results:
        for migration in finished.volumes[name].get("UndoneMigrations", ()):
            print(f"warning: {migration['Message']}", file=sys.stderr)
    copies = finished.volumes[volume]["Kept"]
    if kept := ", ".join(f"{copy['Name']} on {copy['Node']}" for copy in copies if copy["Name"]):
        print(wrap(f"earlier data is kept in {kept}; nothing deletes it automatically"))


def register(verbs: Any) -> None:
    verb = add_command(verbs, "backup", "back up a volume now, as its service's labels configure", back_up)
    add_operation_arguments(verb)
    verb.add_argument(
        "--new-repository", action="store_true", help="create the repository again if it no longer exists"
    )
    verb.add_argument(
        "--accept-size", action="store_true", help="the data has really shrunk, or the dump is really tiny"
    )
    verb = add_command(verbs, "backups", "list the backups in a volume's repository", list_backups)
    verb.add_argument("volume", metavar="VOLUME", help="name of the volume")
    verb.add_argument("--json", action="store_true", help="print the response as JSON")
    add_repository_arguments(verb)
    verb = add_command(
        verbs, "verify", "read a whole backup from the storage; the service keeps running", verify
    )
    add_operation_arguments(verb)
    verb.add_argument("--backup", metavar="ID", help="the backup to read; by default the latest")
    verb.add_argument(
        "--load", action="store_true", help="also load a database's dump in a scratch container, and query it"
    )
    verb = add_command(verbs, "rekey", "add the newest password to a volume's repository", rekey)
    add_operation_arguments(verb)
    verb.add_argument(
        "--remove-old", action="store_true", help="also remove the keys of the secret's earlier versions"
    )
    verb = add_command(
        verbs, "restore", "restore a backup or a kept copy, which replaces the volume's data", restore
    )
    add_operation_arguments(verb)
    verb.add_argument("--node", metavar="NODE", help="the target; by default the owner, if it is available")
    source = verb.add_mutually_exclusive_group()
    source.add_argument(
        "--backup", metavar="ID", help="the backup to restore; by default this swarm's latest"
    )
    replacement.add_before(source)
    source.add_argument("--copy", metavar="ID", help="a kept copy's name or snapshot number, from volume ls")
    verb.add_argument("--backup-of", metavar="NAME", help="restore this other volume's backup as VOLUME")
    scope = verb.add_mutually_exclusive_group()
    scope.add_argument("--alone", action="store_true", help="not with the task's other volumes")
    scope.add_argument("--group", action="store_true", help="with --copy: all volumes of its group")
    verb.add_argument(
        "--force",
        action="store_true",
        help="confirm that the unreachable owner is off",
    )
    replacement.add_consent(verb)
    add_repository_arguments(verb)
    verb = add_command(
        verbs, "default-target", "show or choose the backup target that covers all services", choose_default
    )
    choice = verb.add_mutually_exclusive_group()
    choice.add_argument("target", nargs="?", metavar="TARGET", help="name of a declared backup target")
    choice.add_argument("--unset", action="store_true", help="back up only the services that name a target")


def add_repository_arguments(verb: argparse.ArgumentParser) -> None:
    verb.add_argument("--repository", metavar="LOCATION", help="overrides the label backup.repository")
    verb.add_argument("--secret", metavar="NAME", help="the swarm secret with the repository's password")
    verb.add_argument("--env-secret", metavar="NAME", help="the swarm secret with the backend's variables")
