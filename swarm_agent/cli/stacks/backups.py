"""``swarmctl stack backup`` and ``restore``, which run the operations of all of a stack's volumes."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable
from typing import Any
from urllib.parse import quote

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.stacks.paths import add_stack_argument, to_stack_path
from swarm_agent.cli.volumes import backups, operations, restarts
from swarm_agent.objects.json_types import Json

_VOLUMES = "/swarm-agent/volumes"


def _list_volumes(path: str, stack: str, *, is_restore: bool = False) -> tuple[list[str], list[str]]:
    """Return the volumes with backups, and the data without. Prints why each of those has none."""
    stores = call(path, "GET", to_stack_path(stack)).get("Backups", ())
    if not any(store["Method"] for store in stores):
        _warn_of_uncovered(stores)
        raise Failed(f"stack {stack} has no data with backups: add x-swarm-backup: TARGET to its file")
    if is_restore:
        stores = [store for store in stores if not _is_left_alone(path, store)]
    names = list(dict.fromkeys(store["Volume"] for store in stores if store["Method"]))
    if not names:
        raise Failed(f"nothing was restored: stack {stack} has backups only of paths that it does not write")
    return names, _warn_of_uncovered(stores)


def _is_left_alone(path: str, store: Json) -> bool:
    """Read-only files belong to the user's checkout, so they are restored only if they are lost."""
    if not store.get("ReadOnly") or not store["Method"]:
        return bool(store.get("ReadOnly"))
    volume = call(path, "GET", f"{_VOLUMES}/{quote(store['Volume'], safe='')}")
    if volume["Epoch"] and not volume["OwnerAvailable"]:
        return False
    print(f"{store['Name']} is read-only and stays as it is; see swarmctl volume restore {store['Volume']}")
    return True


def _warn_of_uncovered(stores: Iterable[Json]) -> list[str]:
    uncovered = [store for store in stores if store["Problem"]]
    for store in uncovered:
        text = f"{store['Kind']} {store['Name']} has no backup, because {store['Problem']}"
        print(f"warning: {text}", file=sys.stderr)
    return [store["Name"] for store in uncovered]


def _check_complete(verb: str, errors: Iterable[str], uncovered: list[str], *, partial: bool) -> None:
    lines = list(errors)
    if uncovered and not partial:
        lines.append(f"the {verb} leaves out {', '.join(uncovered)}: pass --partial to accept that")
    if lines:
        raise Failed("\n".join(lines))


def back_up(path: str, arguments: argparse.Namespace) -> None:
    """Back up one volume after another. A failure does not keep the others from being stored."""
    names, uncovered = _list_volumes(path, arguments.stack)
    done: set[str] = set()
    errors = []
    for name in (name for name in names if name not in done):
        one = argparse.Namespace(
            volume=name, dry_run=arguments.dry_run, detach=False, new_repository=False, accept_size=False
        )
        try:
            done.update(backups.back_up_volume(path, one))
        except Failed as error:
            errors.append(str(error) if name in str(error) else f"{name}: {error}")
    _check_complete("backup", errors, uncovered, partial=arguments.partial)
    if not arguments.dry_run:
        print(f"stack {arguments.stack}: backed up {', '.join(names)}")


def restore(path: str, arguments: argparse.Namespace) -> None:
    """Check every volume, and then restore them all at once, so that old and new data meet only briefly."""
    names, uncovered = _list_volumes(path, arguments.stack, is_restore=True)
    body = {"Force": arguments.force}
    plans, errors = _plan_restores(path, names, body)
    try:
        _check_complete("restore", errors.values(), uncovered, partial=False)
    except Failed as error:
        if not (arguments.partial and plans):
            advice = "\nTo restore the other volumes, pass --partial." if errors and plans else ""
            raise Failed(f"nothing was restored:\n{error}{advice}") from None
    for text in errors.values():
        print(f"warning: not restored: {text}", file=sys.stderr)
    if arguments.dry_run:
        for plan in plans.values():
            print(f"{', '.join(plan['Volumes'])}: restore to {plan['Node']} would start")
        return
    restored = _run_restores(path, list(plans), body)
    print(f"stack {arguments.stack}: restored {', '.join(restored)}")


def _plan_restores(path: str, names: list[str], body: Json) -> tuple[dict[str, Json], dict[str, str]]:
    """Return the plan of each group of volumes, by its first one, and the errors by volume."""
    plans: dict[str, Json] = {}
    errors = {}
    for name in names:
        if any(name in plan["Volumes"] for plan in plans.values()):
            continue
        target = f"{_VOLUMES}/{quote(name, safe='')}"
        try:
            listed = call(path, "GET", f"{target}/backups")
            if not any(one["Latest"] for one in listed):
                raise Failed(_explain_no_default(name, listed))
            plans[name] = call(path, "POST", f"{target}/restore", {**body, "DryRun": True})
        except Failed as error:
            errors[name] = f"{name}: {error}"
    return plans, errors


def _explain_no_default(name: str, listed: list[Json]) -> str:
    if not listed:
        return "it has no backup yet"
    cause = "several swarms have made backups"
    if normal := listed[-1].get("ShrunkFrom"):
        cause = f"the latest backup has suddenly shrunk since backup {normal}"
    elif listed[-1].get("Empty"):
        cause = f"the latest backup is a dump of only {listed[-1]['Size']} bytes"
    return f"{cause}: choose one from swarmctl volume backups {name}, and restore it with --backup"


def _run_restores(path: str, names: list[str], body: Json) -> list[str]:
    started: dict[str, Json] = {}
    restored: dict[str, Json] = {}
    errors = []
    for name in names:
        try:
            started[name] = call(path, "POST", f"{_VOLUMES}/{quote(name, safe='')}/restore", body)
        except Failed as error:
            errors.append(f"{name}: {error}")
    for name, operation in started.items():
        try:
            finished = operations.finish_operation(path, name, "restore", operation)
        except Failed as error:
            errors.append(str(error))
        else:
            backups.print_restored(finished, name)
            restored |= {member: finished.volumes[member] for member in finished.results}
    if errors:
        others = f"\nThese volumes were restored: {', '.join(restored)}." if restored else ""
        raise Failed("\n".join(errors) + others)
    sys.stdout.flush()
    claims = [claim for volume in restored.values() for claim in volume["Claims"]]
    restarts.wait_for_services(path, {"Claims": claims})
    return list(restored)


def register(verbs: Any) -> None:
    for name, text, run in (
        ("backup", "back up all data of a stack now", back_up),
        ("restore", "restore all data of a stack from its latest backups; the present data is kept", restore),
    ):
        command = add_command(verbs, name, text, run)
        add_stack_argument(command)
        command.add_argument("--dry-run", action="store_true", help="check the request, and change nothing")
        command.add_argument(
            "--partial", action="store_true", help="succeed although some data has no backup"
        )
        if run is restore:
            command.add_argument(
                "--force", action="store_true", help="confirm that unreachable owners are off"
            )
