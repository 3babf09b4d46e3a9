"""``swarmctl stack backup`` and ``restore``, which run the operations of all of a stack's volumes."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable
from typing import Any, NamedTuple
from urllib.parse import quote

from swarm_agent.cli.client import Failed, add_command, call
from swarm_agent.cli.stacks.paths import add_stack_argument, to_stack_path
from swarm_agent.cli.volumes import backups, operations, replacement, restarts
from swarm_agent.cli.volumes.replacement import PresentData
from swarm_agent.objects.json_types import Json

_VOLUMES = "/swarm-agent/volumes"
_JOINT_LEVEL = 12  # the feature level that restores several groups of volumes in one operation


class _RestorePlan(NamedTuple):
    """A group of volumes that are restored together, with the backup of each."""

    node: str
    backups: dict[str, Json]


def _list_stores(path: str, stack: str) -> list[Json]:
    stores: list[Json] = call(path, "GET", to_stack_path(stack)).get("Backups", [])
    if not any(store["Method"] for store in stores):
        _warn_of_uncovered(stores)
        raise Failed(f"stack {stack} has no data with backups: add x-swarm-backup: TARGET to its file")
    return stores


def _read_present(path: str) -> PresentData:
    return replacement.read_present_data(lambda target: call(path, "GET", target))


def _list_covered(stores: Iterable[Json]) -> list[str]:
    return list(dict.fromkeys(store["Volume"] for store in stores if store["Method"]))


def _is_left_alone(present: PresentData, store: Json) -> bool:
    """Read-only files belong to the user's checkout, so they are restored only if they are lost."""
    if not store.get("ReadOnly") or not store["Method"]:
        return bool(store.get("ReadOnly"))
    volume = present.volumes.get(store["Volume"])
    if volume and volume["Epoch"] and not volume["OwnerAvailable"]:
        return False
    print(f"{store['Name']} is read-only and stays as it is; see swarmctl volume restore {store['Volume']}")
    return True


def _is_lost(present: PresentData, store: Json) -> bool:
    """Of data without backups, only a task's claim shows where it is."""
    volume = present.volumes.get(store["Volume"])
    if store["Method"] and (not store.get("ReadOnly") or (volume and volume["Epoch"])):
        return present.is_lost(store["Volume"])
    claims = volume["Claims"] if volume and not store["Method"] else ()
    return any(claim["Deleted"] or claim["NodeID"] not in present.up for claim in claims)


def _warn_of_uncovered(stores: Iterable[Json]) -> list[str]:
    uncovered = [store for store in stores if store["Problem"]]
    for store in uncovered:
        text = f"{store['Kind']} {store['Name']} has no backup, because {store['Problem']}"
        print(f"warning: {text}", file=sys.stderr)
    return [store["Name"] for store in uncovered]


def _list_undumped(path: str, stack: str, stores: list[Json]) -> list[str]:
    """Return the volumes whose method is a dump, but whose services are stopped."""
    dumped = [store for store in stores if store["Method"].startswith("a dump of")]
    services = call(path, "GET", to_stack_path(stack))["Services"] if dumped else ()
    stopped = {one["Name"] for one in services if one.get("Reason") == "stopped"}
    return _list_covered(one for one in dumped if one["Services"] and stopped.issuperset(one["Services"]))


def _put_databases_first(path: str, names: list[str]) -> list[str]:
    """A later backup of the files has the uploads that the database's rows refer to."""
    volumes = call(path, "GET", _VOLUMES) if len(names) > 1 else ()
    databases = {one["Name"] for one in volumes if (one.get("Backup") or {}).get("Database")}
    return sorted(names, key=lambda name: name not in databases)


def back_up(path: str, arguments: argparse.Namespace) -> None:
    """Back up one volume after another. A failure does not keep the others from being stored."""
    stores = _list_stores(path, arguments.stack)
    names, uncovered = _list_covered(stores), _warn_of_uncovered(stores)
    undumped = _list_undumped(path, arguments.stack, stores)
    done: set[str] = set()
    errors = []
    for name in (name for name in _put_databases_first(path, names) if name not in done):
        one = argparse.Namespace(
            volume=name, dry_run=arguments.dry_run, detach=False, new_repository=False, accept_size=False
        )
        try:
            done.update(backups.back_up_volume(path, one))
        except Failed as error:
            errors.append(str(error) if name in str(error) else f"{name}: {error}")
    for name in (name for name in undumped if name in done):
        text = f"the database of {name} is stopped, so the backup has its files instead of a dump"
        print(f"note: {text}", file=sys.stderr)
    if uncovered and not arguments.partial:
        errors.append(f"the backup leaves out {', '.join(uncovered)}: pass --partial to accept that")
    if errors:
        raise Failed("\n".join(errors))
    if not arguments.dry_run:
        print(f"stack {arguments.stack}: backed up {', '.join(names)}")


def restore(path: str, arguments: argparse.Namespace) -> None:
    """Check every volume, and then restore them all at once, so that old and new data meet only briefly."""
    stack, stores = arguments.stack, _list_stores(path, arguments.stack)
    present = _read_present(path)
    lost = [store for store in stores if _is_lost(present, store)]
    if not arguments.lost and not arguments.all and (kept := _list_spared(present, stores, lost)):
        arguments = argparse.Namespace(**{**vars(arguments), "lost": True})
        text = f"a node is lost, so the healthy data of {', '.join(kept)} stays; --all replaces it too"
        print(f"note: {text}", file=sys.stderr)
    stores = lost if arguments.lost else [store for store in stores if not _is_left_alone(present, store)]
    names, uncovered = _list_covered(stores), _warn_of_uncovered(stores)
    if not names and not arguments.lost:
        raise Failed(f"nothing was restored: stack {stack} has backups only of paths that it does not write")
    _warn_of_waiting(present, lost)
    if not names and not uncovered:
        print(f"stack {stack}: no data with backups is lost")
        return
    plans, errors = _plan_restores(path, arguments, present, names)
    if (errors or uncovered) and not (arguments.partial and plans):
        is_mixed = bool(_list_covered(lost)) and any(map(present.is_healthy, names))
        lines = (
            _advise_lost(stack, present, names, errors, uncovered)
            if is_mixed
            else _advise_partial(arguments, plans, errors, uncovered)
        )
        raise Failed("\n".join(("nothing was restored:", *lines)))
    for text in errors.values():
        print(f"warning: not restored: {text}", file=sys.stderr)
    _print_plans(arguments, present, plans, warns=bool(arguments.force or lost))
    if not arguments.dry_run:
        restored = _run_restores(path, arguments, _confirm_requests(path, arguments, present, plans))
        print(f"stack {stack}: restored {', '.join(restored)}")


def _list_spared(present: PresentData, stores: list[Json], lost: list[Json]) -> list[str]:
    """Return the healthy volumes if others are on a lost node, which is then the reason for the restore."""
    volumes = filter(None, map(present.volumes.get, _list_covered(lost)))
    if not any(volume["Epoch"] and volume["OwnerID"] not in present.up for volume in volumes):
        return []
    written = _list_covered(store for store in stores if not store.get("ReadOnly"))
    return list(filter(present.is_healthy, written))


def _warn_of_waiting(present: PresentData, lost: Iterable[Json]) -> None:
    for store in lost:
        if store["Excluded"]:
            print(
                f"warning: {store['Name']} was on {present.locate(store['Volume'])} and has no backup, as "
                f"declared; if its tasks wait for it, see swarmctl why {store['Services'][0]}",
                file=sys.stderr,
            )


def _advise_partial(
    arguments: argparse.Namespace,
    plans: dict[str, _RestorePlan],
    errors: dict[str, str],
    uncovered: list[str],
) -> list[str]:
    lines = list(errors.values())
    if uncovered:
        advice = ": pass --partial to accept that" if plans else ""
        lines.append(f"the restore leaves out {', '.join(uncovered)}{advice}")
    if errors and plans:
        others = ", ".join(name for plan in plans.values() for name in plan.backups)
        advice = "pass --partial"
        if arguments.lost:
            advice = (
                f"run swarmctl stack restore {arguments.stack} --lost{' --force' * arguments.force} --partial"
            )
        lines.append(f"To restore the other volumes, {advice}. That replaces the data of {others}.")
    return lines


def _advise_lost(
    stack: str, present: PresentData, names: list[str], errors: dict[str, str], uncovered: list[str]
) -> list[str]:
    """With healthy volumes beside the lost ones, ``--force`` or ``--partial`` alone would replace those."""
    lost, healthy = (", ".join(filter(test, names)) for test in (present.is_lost, present.is_healthy))
    return [
        f"To restore only {lost}, and keep the data of {healthy}, run swarmctl stack restore {stack} --lost",
        *errors.values(),
        *([f"a restore of all data leaves out {', '.join(uncovered)}"] if uncovered else []),
    ]


def _print_plans(
    arguments: argparse.Namespace, present: PresentData, plans: dict[str, _RestorePlan], *, warns: bool
) -> None:
    sys.stdout.flush()
    for plan in plans.values():
        for name, backup in plan.backups.items():
            replacement.print_replacement(present, name, replacement.describe_backup(backup))
    names = [name for plan in plans.values() for name in plan.backups]
    replacement.warn_of_newer(present, names)
    if warns:
        replacement.warn_of_healthy(present, names, "; --lost restores only what is lost")
    for plan in plans.values() if arguments.dry_run else ():
        print(f"{', '.join(plan.backups)}: restore to {plan.node} would start")


def _confirm_requests(
    path: str, arguments: argparse.Namespace, present: PresentData, plans: dict[str, _RestorePlan]
) -> dict[str, Json]:
    """Return the request for each group. A question can stay open while hosts return and backups are made."""
    names = [name for plan in plans.values() for name in plan.backups]
    was_asked = replacement.ask(arguments, present, names)
    if arguments.lost:
        is_healthy = _read_present(path).is_healthy
        if back := ", ".join(filter(is_healthy, names)):
            raise Failed(f"nothing was restored: the data of {back} is available again")
    requests: dict[str, Json] = {}
    for name, plan in plans.items():
        shown = plan.backups[name]
        requests[name] = {
            "Force": arguments.force,
            **({"Backup": shown["ID"]} if was_asked and shown else {}),
        }
    return requests


def _plan_restores(
    path: str, arguments: argparse.Namespace, present: PresentData, names: list[str]
) -> tuple[dict[str, _RestorePlan], dict[str, str]]:
    """Return the plan of each group of volumes, by its first one, and the errors by volume."""
    plans: dict[str, _RestorePlan] = {}
    errors = {}
    for name in names:
        if any(name in plan.backups for plan in plans.values()):
            continue
        try:
            if arguments.lost:
                _check_no_newer_copy(present, name)
            plan = _plan_restore(path, name, force=arguments.force)
            if arguments.lost:
                _check_companions(present, name, plan)
            plans[name] = plan
        except Failed as error:
            errors[name] = f"{name}: {error}".replace("pass --force", "pass --lost --force")
            if present.volumes.get(name, {}).get("Lookup") == "unmounted":
                errors[name] += f"; the backup directory is not mounted on {present.locate(name)}"
    return plans, errors


def _plan_restore(path: str, name: str, *, force: bool) -> _RestorePlan:
    listed = call(path, "GET", f"{_build_target(name)}/backups")
    if not any(one["Latest"] for one in listed):
        raise Failed(_explain_no_default(name, listed))
    plan = call(path, "POST", f"{_build_target(name)}/restore", {"Force": force, "DryRun": True})
    found = {}
    for member in plan["Volumes"]:
        own = listed if member == name else call(path, "GET", f"{_build_target(member)}/backups")
        found[member] = replacement.find_backup(own, plan.get("Backups", {}).get(member))
    return _RestorePlan(plan["Node"], found)


def _build_target(name: str) -> str:
    return f"{_VOLUMES}/{quote(name, safe='')}"


def _check_no_newer_copy(present: PresentData, name: str) -> None:
    if newer := present.describe_newer_copy(name):
        advice = present.volumes[name].get("NewerCopy", {}).get("BackupAdvice")  # released agents send none
        advice = advice or f"make sure that its host is off, and run swarmctl volume restore {name} --force"
        raise Failed(f"{newer}; to continue from the last backup, {advice}")


def _check_companions(present: PresentData, name: str, plan: _RestorePlan) -> None:
    if healthy := ", ".join(filter(present.is_healthy, plan.backups)):
        raise Failed(
            f"it is backed up together with {healthy}, which is not lost: swarmctl volume restore {name} "
            "--alone restores only the lost volume, and without --alone it replaces both"
        )
    for other in filter(present.describe_newer_copy, plan.backups):
        raise Failed(f"it is backed up together with {other}, which may have a newer copy")


def _explain_no_default(name: str, listed: list[Json]) -> str:
    if not listed:
        return "it has no backup yet"
    cause = "several swarms have made backups"
    if normal := listed[-1].get("ShrunkFrom"):
        cause = f"the latest backup has suddenly shrunk since backup {normal}"
    elif listed[-1].get("Empty"):
        cause = f"the latest backup is a dump of only {listed[-1]['Size']} bytes"
    return f"{cause}: choose one from swarmctl volume backups {name}, and restore it with --backup"


def _start_restores(
    path: str, arguments: argparse.Namespace, requests: dict[str, Json]
) -> tuple[dict[str, Json], list[str]]:
    """Return the operation of each group, and the errors. In one operation, a failure ends all restores."""
    level = call(path, "GET", "/info")["Swarm"].get("FeatureLevel", 1)
    if len(requests) > 1 and not arguments.partial and level >= _JOINT_LEVEL:
        wanted = {name: body.get("Backup", "latest") for name, body in requests.items()}
        body = {"Volumes": wanted, "Force": arguments.force}
        joint = call(path, "POST", to_stack_path(arguments.stack, "restore"), body)
        return {one["Volumes"][0]: one for one in joint}, []
    started, errors = {}, []
    for name, body in requests.items():
        try:
            started[name] = call(path, "POST", f"{_build_target(name)}/restore", body)
        except Failed as error:
            errors.append(f"{name}: {error}")
    return started, errors


def _explain_abandoned(arguments: argparse.Namespace, cause: str) -> str:
    advice = "\nTo restore the other lost volumes, repeat the command with --lost --partial."
    return f"nothing was restored: {cause}{advice if arguments.lost else ''}"


def _run_restores(path: str, arguments: argparse.Namespace, requests: dict[str, Json]) -> list[str]:
    started, errors = _start_restores(path, arguments, requests)
    is_joint = len({one["ID"] for one in started.values()}) < len(started)
    restored: dict[str, Json] = {}
    for name, operation in started.items():
        try:
            finished = operations.finish_operation(path, name, "restore", operation)
        except operations.OperationFailed as error:
            if is_joint and error.result["Step"] != "activate":
                raise Failed(_explain_abandoned(arguments, error.result["Error"])) from None
            errors.append(str(error))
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
        ("restore", "restore a stack from its latest backups, which replaces its data", restore),
    ):
        command = add_command(verbs, name, text, run)
        add_stack_argument(command)
        command.add_argument("--dry-run", action="store_true", help="check the request, and change nothing")
        more = ", and restore each volume even if another fails" if run is restore else ""
        command.add_argument(
            "--partial", action="store_true", help=f"succeed although some data has no backup{more}"
        )
        if run is restore:
            scope = command.add_mutually_exclusive_group()
            scope.add_argument(
                "--lost",
                action="store_true",
                help="restore only the data that is missing or on a lost node (default if a node is lost)",
            )
            scope.add_argument(
                "--all", action="store_true", help="also replace the healthy data while a node is lost"
            )
            command.add_argument(
                "--force", action="store_true", help="confirm that unreachable owners are off"
            )
            replacement.add_consent(command)
