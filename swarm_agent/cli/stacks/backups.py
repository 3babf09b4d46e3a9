"""``swarmctl stack backup`` and ``restore``, which run the operations of all of a stack's volumes."""

from __future__ import annotations

import argparse
import sys
from collections.abc import Iterable
from typing import Any

from swarm_agent.cli.client import CommandClient, Failed, add_command, call
from swarm_agent.cli.stacks.paths import add_stack_argument, to_stack_path
from swarm_agent.cli.volumes import replacement
from swarm_agent.cli.volumes.backups import back_up_volume, print_restored
from swarm_agent.cli.volumes.operations import ShownOperations
from swarm_agent.core.objects.json_types import Json
from swarm_agent.shared.client import backups, volumes
from swarm_agent.shared.client.requests import ApiError


def _warn_of_uncovered(stores: Iterable[Json]) -> list[str]:
    uncovered = backups.describe_uncovered(stores)
    for text in uncovered.values():
        print(f"warning: {text}", file=sys.stderr)
    return list(uncovered)


def _describe_undumped(path: str, stack: str, stores: list[Json]) -> dict[str, str]:
    """Return a line for each volume whose method is a dump, but whose services are stopped or down."""
    dumped = [store for store in stores if store.get("Dumped")]
    services = call(path, "GET", to_stack_path(stack))["Services"] if dumped else ()
    stopped = {one["Name"] for one in services if one.get("Reason") == "stopped"}
    down = {one["Name"] for one in services if _is_down(one)}
    lines = {}
    for store in (one for one in dumped if one["Services"]):
        name, result = store["Volume"], "its files instead of a dump"
        if stopped.issuperset(store["Services"]):
            lines[name] = f"note: the database of {name} is stopped, so the backup has {result}"
        elif down.issuperset(store["Services"]):  # it can start before its backup does
            lines[name] = f"warning: the database of {name} was down, so the backup may have {result}"
    return lines


def _is_down(service: Json) -> bool:
    return service.get("Reason") == "crash_loop" or not (service["Running"] or service.get("Outdated"))


def back_up(path: str, arguments: argparse.Namespace) -> None:
    """Back up one volume after another. A failure does not keep the others from being stored."""
    client = CommandClient(path)
    stores = backups.fetch_stores(client, arguments.stack)
    uncovered, names = _warn_of_uncovered(stores), backups.list_covered(arguments.stack, stores)
    undumped = _describe_undumped(path, arguments.stack, stores)
    done: set[str] = set()
    options = {"dry_run": arguments.dry_run, "detach": False, "new_repository": False, "accept_size": False}
    failed = volumes.apply_each(
        backups.put_databases_first(names, client.get(volumes.PATH) if names[1:] else ()),
        lambda name: done.update(back_up_volume(path, argparse.Namespace(volume=name, **options))),
        done,
    )
    errors = [str(error) if name in str(error) else f"{name}: {error}" for name, error in failed.items()]
    for name in (name for name in undumped if name in done):
        print(undumped[name], file=sys.stderr)
    if uncovered and not arguments.partial:
        errors.append(f"the backup leaves out {', '.join(uncovered)}: pass --partial to accept that")
    if errors:
        raise Failed("\n".join(errors))
    if not arguments.dry_run:
        print(f"stack {arguments.stack}: backed up {', '.join(names)}")


def restore(path: str, arguments: argparse.Namespace) -> None:
    """Check every volume, and then restore them all at once, so that old and new data meet only briefly."""
    stack, scope = arguments.stack, "lost" if arguments.lost else "all" if arguments.all else "auto"
    operations = ShownOperations(path, is_dry_run=False)
    stores = backups.fetch_stores(operations.client, stack)
    if not any(store["Method"] for store in stores):
        _warn_of_uncovered(stores)
    backups.list_covered(stack, stores)  # refuses a stack without backups
    selection = backups.fetch_selection(operations.client, stack, scope)
    _print_selection(arguments, selection)
    arguments = argparse.Namespace(**{**vars(arguments), "lost": selection["OnlyLost"]})
    names, uncovered = selection["Volumes"], [one["Name"] for one in selection["Uncovered"]]
    if not names and not arguments.lost:
        raise Failed(f"nothing was restored, because stack {stack} has backups only of read-only paths")
    if not names and not uncovered:
        print(f"stack {stack}: none of its backed-up data is lost")
        return
    plans, errors = _plan_restores(path, arguments, names)
    if (errors or uncovered) and not (arguments.partial and plans):
        lines = (
            _advise_lost(stack, selection, errors, uncovered)
            if selection["Lost"] and selection["Healthy"] and not arguments.lost
            else _advise_partial(arguments, plans, errors, uncovered)
        )
        raise Failed("\n".join(("nothing was restored:", *lines)))
    for text in errors.values():
        print(f"warning: not restored: {text}", file=sys.stderr)
    _print_plans(arguments, selection, plans)
    if not arguments.dry_run:
        restored = _finish_restores(operations, arguments, *_start_restores(operations, arguments, plans))
        print(f"stack {stack}: restored {', '.join(restored)}")


def _print_selection(arguments: argparse.Namespace, selection: Json) -> None:
    if selection["OnlyLost"] and not arguments.lost:
        kept = ", ".join(selection["Healthy"])
        text = f"a node is lost, so the healthy data of {kept} is not replaced. To replace it too, pass --all"
        print(f"note: {text}", file=sys.stderr)
    for remark in selection["Skipped"]:
        print(replacement.format_remark(remark))
    excluded = [one for one in selection["Warnings"] if one["Code"] == "excluded"]
    replacement.print_warnings([*selection["Uncovered"], *excluded])


def _list_planned(plans: Iterable[Json]) -> list[str]:
    return [volume["Name"] for plan in plans for volume in plan["Volumes"]]


def _advise_partial(
    arguments: argparse.Namespace,
    plans: dict[str, Json],
    errors: dict[str, str],
    uncovered: list[str],
) -> list[str]:
    lines = list(errors.values())
    if uncovered:
        advice = ": pass --partial to accept that" if plans else ""
        lines.append(f"the restore leaves out {', '.join(uncovered)}{advice}")
    if errors and plans:
        others = ", ".join(_list_planned(plans.values()))
        advice = "pass --partial"
        if arguments.lost:
            advice = (
                f"run swarmctl stack restore {arguments.stack} --lost{' --force' * arguments.force} --partial"
            )
        lines.append(f"To restore the other volumes, {advice}. That replaces the data of {others}.")
    return lines


def _advise_lost(stack: str, selection: Json, errors: dict[str, str], uncovered: list[str]) -> list[str]:
    """With healthy volumes beside the lost ones, ``--force`` or ``--partial`` alone would replace those."""
    lost, healthy = ", ".join(selection["Lost"]), ", ".join(selection["Healthy"])
    return [
        f"To restore only {lost}, and keep the data of {healthy}, run swarmctl stack restore {stack} --lost",
        *errors.values(),
        *([f"a restore of all data leaves out {', '.join(uncovered)}"] if uncovered else []),
    ]


def _print_plans(arguments: argparse.Namespace, selection: Json, plans: dict[str, Json]) -> None:
    sys.stdout.flush()
    replacement.print_replacements(volume for plan in plans.values() for volume in plan["Volumes"])
    names = _list_planned(plans.values())
    warnings = (
        one for part in (*plans.values(), selection) for one in part["Warnings"] if one["Name"] in names
    )
    replacement.print_warnings(warnings, "--lost restores only what is lost")
    for plan in plans.values() if arguments.dry_run else ():
        print(f"{', '.join(_list_planned([plan]))}: restore to {plan['Node']} would start")


def _plan_restores(
    path: str, arguments: argparse.Namespace, names: list[str]
) -> tuple[dict[str, Json], dict[str, str]]:
    """Return the plan of each group of volumes, by its first one, and the errors by volume."""
    plans: dict[str, Json] = {}
    errors = {}
    body = {"Force": arguments.force} | ({"Backup": arguments.backup} if arguments.backup else {})
    for name in (name for name in names if name not in _list_planned(plans.values())):
        try:
            plan = replacement.fetch_plan(path, name, body, only_lost=arguments.lost)
        except Failed as error:
            errors[name] = f"{name}: {error}"
            if error.offers("force") and not arguments.lost:  # force alone replaces the healthy volumes too
                errors[name] = errors[name].replace("pass --force", "pass --lost --force")
            continue
        if plan["BackupProblem"]:
            errors[name] = f"{name}: {replacement.format_remark(plan['BackupProblem'])}"
        else:
            plans[name] = plan
    return plans, errors


def _start_restores(
    operations: ShownOperations, arguments: argparse.Namespace, plans: dict[str, Json]
) -> tuple[dict[str, Json], list[str]]:
    """Ask for consent, and return the operation of each group and the errors.

    The question can stay open while hosts return and backups are made, so the requests rule out both.
    """
    was_asked = replacement.ask(arguments, [volume for plan in plans.values() for volume in plan["Volumes"]])
    is_fixed = was_asked or arguments.backup
    wanted = {n: plan["Volumes"][0]["Backup"]["ID"] if is_fixed else "latest" for n, plan in plans.items()}
    body = {"Force": arguments.force}
    if arguments.lost:
        body["OnlyLost"] = True  # refuses data that has returned since the plan
    if len(plans) > 1 and not arguments.partial:
        return backups.start_joint_restore(operations.client, arguments.stack, wanted, body), []
    started: dict[str, Json] = {}

    def start(name: str) -> None:
        started[name] = operations.start(name, "restore", {**body, "Backup": wanted[name]})

    return started, [f"{name}: {error}" for name, error in volumes.apply_each(wanted, start).items()]


def _explain_abandoned(arguments: argparse.Namespace, cause: str) -> str:
    advice = "\nTo restore the other lost volumes, repeat the command with --lost --partial."
    return f"nothing was restored: {cause}{advice if arguments.lost else ''}"


def _finish_restores(
    operations: ShownOperations, arguments: argparse.Namespace, started: dict[str, Json], errors: list[str]
) -> list[str]:
    is_joint = len({one["ID"] for one in started.values()}) < len(started)
    restored: dict[str, Json] = {}
    for name, operation in started.items():
        try:
            finished = operations.finish(name, "restore", operation)
        except volumes.OperationFailed as error:
            if is_joint and error.result.get("Outcome") == "abandoned":
                raise Failed(_explain_abandoned(arguments, error.result["Error"])) from None
            errors.append(str(error))
        except ApiError as error:
            errors.append(str(error))
        else:
            print_restored(finished, name)
            restored |= {member: finished.volumes[member] for member in finished.results}
    if errors:
        others = f"\nThese volumes were restored: {', '.join(restored)}." if restored else ""
        raise Failed("\n".join(errors) + others)
    _warn_of_others(operations, arguments.stack, operations.wait_for_services(restored.values(), "restore"))
    return list(restored)


def _warn_of_others(operations: ShownOperations, stack: str, awaited: set[str]) -> None:
    """Name the stack's other services that are down, such as one whose health check needs the database."""
    try:
        services = operations.client.get(to_stack_path(stack))["Services"]
    except ApiError as error:
        operations.warn(f"cannot check whether the other services run: {error}")
        return
    for service in services:
        if service["Name"] not in awaited and not volumes.is_running(service):
            operations.warn(operations.describe_absence(service, "restore"))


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
                "--force",
                action="store_true",
                help="confirm that unreachable nodes with the data are off, and discard anonymous "
                "volumes that are mounted inside the restored ones",
            )
            replacement.add_before(command)
            replacement.add_consent(command)
