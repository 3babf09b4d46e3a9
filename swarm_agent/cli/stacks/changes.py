"""Prints the changes of a plan or a deployment."""

from __future__ import annotations

import sys
from collections.abc import Container

from swarm_agent.cli.services import print_fields
from swarm_agent.cli.terminal import escape_controls, plain, wrap
from swarm_agent.core.objects.images import shorten_digest
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.compose_words import describe_change


def print_changes(
    answer: Json, *, would: bool, show_values: bool = False, known: Container[str] = (), brief: bool = False
) -> None:
    """``known``: warnings that were printed when the files were read. ``brief``: for people."""
    print_warnings(answer, known)
    if not answer["Changes"]:
        print("nothing would change" if would else "nothing has changed")
    done = {"create": "created", "update": "updated", "remove": "removed"}
    entries = (entry for change in answer["Changes"] for entry in change.get("Entries", ()))
    mounted = {("config", name) for entry in entries for name in entry["Configs"]} if brief else set()
    for change in (one for one in answer["Changes"] if (one["Kind"], one["Name"]) not in mounted):
        said = f"would be {done[change['Action']]}" if would else done[change["Action"]]
        tasks = ", ".join(f"{n} {action}" for action, n in sorted((change.get("Tasks") or {}).items()))
        change, build = _shorten_images(change) if brief else (change, "")  # noqa: PLW2901
        details = ", ".join(filter(None, (tasks, build)))
        print(wrap(f"{change['Kind']} {change['Name']} {said}{': ' if details else ''}{details}", "    "))
        print_details(change, show_values=show_values, brief=brief)
        if change.get("Discards"):
            paths = ", ".join(change["Discards"])
            print(wrap(f"  discards the data in {paths}, which has no named volume", "  "))
        printed = set()  # replicas have the same reasons
        for step in change.get("Placement") or ():
            if step["Action"] != "keep":
                where = " -> ".join(filter(None, (step.get("From"), step.get("To")))) or "-"
                print(f"  .{step.get('Slot', step.get('Node'))}  {step['Action']}  {where}")
                for reason in step.get("Reasons") or ():
                    if (line := f"    {reason['Code']}: {reason['Text']}") not in printed:
                        printed.add(line)
                        print(wrap(line, "  "))
    _print_held(answer)
    _print_retries(answer, would=would)


def _print_held(answer: Json) -> None:
    """Name the changes that ``--only`` leaves out, or all other services if they could not be compared."""
    others, changes = answer.get("HeldBack", ()), answer.get("HeldChanges")
    words = {"create": "new", "update": "changed", "remove": "not in the files"}
    if changes is None:
        held = [f"{name} (not compared)" for name in others]
    else:
        held = [f"{name} ({words[action]})" for name, action in changes.items()]
    if held:
        print(wrap(f"held back: {', '.join(held)}", "    "))
    if changes is not None and any(name not in changes for name in others):
        sys.stdout.flush()
        print("note: the other services were not checked for a new build or a moved tag", file=sys.stderr)


def print_details(change: Json, *, show_values: bool, brief: bool) -> None:
    """People get the words of the Compose file, and scripts the fields of Docker's API."""
    if brief:
        for line in describe_change(change, show_values=show_values):
            print(wrap(f"  {escape_controls(line)}", "  "))
    else:
        print_fields(change, show_values=show_values)


def _print_retries(answer: Json, *, would: bool) -> None:
    sys.stdout.flush()
    for name in answer.get("Retried", ()):
        print(f"service {name} has failed, and {'would be' if would else 'is'} retried", file=sys.stderr)


def print_warnings(answer: Json, known: Container[str]) -> None:
    for warning in answer["Warnings"]:
        if warning not in known:
            print(f"warning: {warning}", file=sys.stderr)


def print_files(answer: Json, *, is_verbose: bool) -> None:
    """List all live files that change, of which the warnings name only the first."""
    sys.stdout.flush()
    for one in answer.get("Files", ()) if is_verbose else ():
        print(
            escape_controls(f"{one['Action']}: {one['Path']} ({one['Volume']} on {one['Node']})"),
            file=sys.stderr,
        )


def _shorten_images(change: Json) -> tuple[Json, str]:
    """Return the change with short digests. A new digest for the same tag is returned as a phrase instead."""
    fields, build = [], ""
    for field in change.get("Changes") or ():
        before, after = field["Before"], field["After"]
        if not (field["Path"].endswith(".Image") and isinstance(before, str) and isinstance(after, str)):
            fields.append(field)
            continue
        before, after = shorten_digest(before), shorten_digest(after)
        (old_tag, _, old), (new_tag, _, new) = before.partition("@sha256:"), after.partition("@sha256:")
        if old and new and old_tag == new_tag:
            build = f"image {old} -> {new}"
        else:
            fields.append({**field, "Before": before, "After": after})
    return {**change, "Changes": fields}, build


def print_data(answer: Json) -> None:
    """Print which nodes the stack needs, to standard error, because scripts read the standard output."""
    if data := answer.get("Data"):
        sys.stdout.flush()
        print(plain(data["Text"]), file=sys.stderr)
        is_forecast = any(
            one["Action"] == "create" and "Placement" in one for one in answer.get("Changes", ())
        )
        if is_forecast and sys.stderr.isatty():
            print(
                "note: the nodes for new data are a forecast, and the deployment may choose others",
                file=sys.stderr,
            )


def print_standbys(answer: Json, *, is_plan: bool = False) -> None:
    """Print the state of each group. A plan also gets the price and the limits that were no warnings."""
    if (report := answer.get("Standbys")) is None:
        return
    lines = [group["Text"] for group in report["Groups"]]
    if is_plan:
        terms = (*report["Price"], *report["Excluded"], *report["Gaps"])
        lines += [text for text in terms if text not in answer["Warnings"]]
    sys.stdout.flush()
    for line in lines:
        text = plain(f"standbys: {line}")
        print(wrap(text, "  ") if is_plan else text, file=sys.stdout if is_plan else sys.stderr)


def print_backups(answer: Json) -> None:
    """Print how each of the stack's stores of data is backed up, if the swarm uses backups."""
    if stores := answer.get("Backups"):
        print("backups:")
        for store in stores:
            lacking = "none, as declared" if store["Excluded"] else f"NONE, because {store['Problem']}"
            print(wrap(plain(f"  {store['Kind']} {store['Name']}: {store['Method'] or lacking}"), "  "))
        print_backup_results(answer, is_plan=True)


def print_backup_results(answer: Json, *, is_plan: bool = False) -> None:
    """Print to standard error, because the ages differ between two plans of the same change."""
    sys.stdout.flush()
    for store in answer.get("Backups", ()):
        last = store.get("LastBackup")
        if last and (is_plan or last["State"] != "none"):
            prefix = "warning: " if last["State"] == "failed" else ""
            print(plain(f"{prefix}{store['Kind']} {store['Name']}: {last['Text']}"), file=sys.stderr)
