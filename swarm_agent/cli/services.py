"""Commands about services and nodes: plan, explain, history, revisions and rollback, running jobs again, rebalancing."""

from __future__ import annotations

import argparse
import json
import shlex
import sys
from typing import Any
from urllib.parse import quote, urlencode

from swarm_agent.cli.client import CommandClient, Failed, add_command, call
from swarm_agent.cli.doctor import format_finding
from swarm_agent.cli.input_files import read_text
from swarm_agent.cli.lookup import fetch_object, find_tasks
from swarm_agent.cli.progress import (
    format_log,
    left_on,
    progress,
    told,
    wait_for_change,
    wait_for_services,
    wait_until_empty,
)
from swarm_agent.cli.shared_options import add_force, add_show_values
from swarm_agent.cli.terminal import escape_controls, is_terminal, print_table, wrap
from swarm_agent.cli.watching import add_wait, patience
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.compose_words import format_variables
from swarm_agent.shared import hidden_values
from swarm_agent.shared.client import changes, jobs

_LONG_REASON = 80  # characters


# --- plan ----------------------------------------------------------------------------------------------------------------
def plan(path: str, arguments: argparse.Namespace) -> None:
    """Show what a change to a service would do, without making it."""
    if arguments.spec:
        try:
            spec = json.loads(read_text(arguments.spec))
        except ValueError as err:
            raise Failed(f"cannot read a ServiceSpec from {arguments.spec}: {err}") from err
        if not isinstance(spec, dict):
            raise Failed(f"{arguments.spec} is not a ServiceSpec: it must be a JSON object")
        spec["Name"] = arguments.service
    else:
        spec = fetch_object(path, "service", arguments.service)["Spec"]
    _change(spec, arguments)
    answer = call(path, "POST", "/swarm-agent/plan", spec)
    if arguments.json:
        print(json.dumps(answer if arguments.show_values else hide_in_change(answer), indent=2))
        return
    words = {"create": "would be created", "update": "would be updated", "none": "would not change"}
    counts = ", ".join(f"{n} {action}" for action, n in sorted(answer["Tasks"].items())) or "no tasks"
    print(f"{spec['Name']} {words[answer['Action']]}: {counts}")
    print_fields(answer, show_values=arguments.show_values)
    for step in answer["Placement"]:
        if step["Action"] == "keep" and not step.get("Reasons"):
            continue
        where = " -> ".join(filter(None, (step.get("From"), step.get("To")))) or "-"
        stops = "  (the present task stops)" if step.get("Stops") else ""
        print(f"  .{step.get('Slot', step.get('Node'))}  {step['Action']}  {where}{stops}")
        for line in _reasons(step):
            print(line)
    for warning in answer.get("Warnings", ()):
        print(f"warning: {warning}", file=sys.stderr)
    if answer["Index"]:
        print(f"based on version {answer['Index']} of the service")


def _change(spec: Json, arguments: argparse.Namespace) -> None:
    for part in ("TaskTemplate", "Labels"):
        if not isinstance(spec.get(part) or {}, dict):
            raise Failed(f"{part} is not a JSON object")
    template = spec["TaskTemplate"] = spec.get("TaskTemplate") or {}
    container = template["ContainerSpec"] = template.get("ContainerSpec") or {}
    if not isinstance(container, dict):
        raise Failed("TaskTemplate.ContainerSpec is not a JSON object")
    if arguments.image:
        container["Image"] = arguments.image
    if arguments.replicas is not None:
        spec["Mode"] = {"Replicated": {"Replicas": arguments.replicas}}
    if arguments.force:
        spec["TaskTemplate"]["ForceUpdate"] = spec["TaskTemplate"].get("ForceUpdate", 0) + 1
    env = {line.partition("=")[0]: line for line in container.get("Env") or ()}
    env.update((line.partition("=")[0], line) for line in arguments.env_add)
    if arguments.env_add or arguments.env_rm:
        container["Env"] = [line for name, line in env.items() if name not in arguments.env_rm]
    if arguments.constraint_add or arguments.constraint_rm:
        placement = spec["TaskTemplate"].setdefault("Placement", {})
        kept = [c for c in placement.get("Constraints") or () if c not in arguments.constraint_rm]
        placement["Constraints"] = kept + arguments.constraint_add
    labels = spec["Labels"] = spec.get("Labels") or {}
    labels.update(line.partition("=")[::2] for line in arguments.label_add)
    for key in arguments.label_rm:
        labels.pop(key, None)


def hide_in_change(change: Json) -> Json:
    """Hide the values of an object's changed fields. The client does this, so any agent version will do."""
    fields = change.get("Changes")
    return {**change, "Changes": hidden_values.hide_fields(fields)} if fields else change


def print_fields(change: Json, *, show_values: bool) -> None:
    """Print one line for each changed field of an object, and for each changed variable."""
    for field in change.get("Changes") or ():
        path, before, after = field["Path"], field["Before"], field["After"]
        if hidden_values.is_environment(path):
            lines = format_variables(path, before or [], after or [], show_values=show_values)
        else:
            if not show_values:
                before, after = hidden_values.hide_change(path, before, after)
            lines = [f"{path}: {_shown(before)} -> {_shown(after)}"]
        for line in lines:
            print(wrap(f"  {escape_controls(line)}", "  "))  # a value's line break would forge another change


def _shown(value: Any) -> str:
    return "-" if value is None else value if isinstance(value, str) else json.dumps(value)


# --- why -------------------------------------------------------------------------------------------------------------------
def why(path: str, arguments: argparse.Namespace) -> None:
    """Explain why a service is not in its desired state."""
    answer = call(path, "GET", f"/swarm-agent/services/{quote(arguments.service, safe='')}/why")
    if arguments.json:
        print(json.dumps(answer, indent=2))
        return
    text = "\n".join(explained(answer))
    print(wrap(_shorten_repeats(text, answer) if is_terminal() else text, "  "))


def _shorten_repeats(text: str, answer: Json) -> str:
    """Keep the explanation of each reason once. Its repetitions end after the fact that it explains."""
    reasons = (reason["Text"] for task in answer["Tasks"] for reason in task.get("Reasons") or ())
    for reason in dict.fromkeys(reasons):
        before, first, rest = text.partition(reason)
        if len(reason) > _LONG_REASON:
            text = before + first + rest.replace(reason, reason.partition(": ")[0])
    return text


def explained(answer: Json) -> list[str]:
    """The answer to why, in lines for people."""
    findings = [_drop_advice_to_run_why(one, answer["Service"]) for one in answer.get("Findings", ())]
    lines = [line for one in findings if not _concerns_backups(one) for line in format_finding(one)]
    lines += (note for note in answer["Notes"] if all(note != finding["What"] for finding in findings))
    for task in answer["Tasks"]:
        where = f" on {task['Node']}" if task["Node"] and task["Slot"] else ""
        runs = task["State"] == "running"
        said = task["Err"] or ("" if runs or task["Message"] == task["State"] else task["Message"])
        state = "running, but" if runs and (said or task["Reasons"]) else task["State"]
        lines.append(f".{task['Slot'] or task['Node']}  {state}{where}  {said}".rstrip())
        lines += _reasons(task)
        lines += (f"    {note}" for note in task["Notes"])
    log, first = answer.get("Log"), answer.get("FirstLog")
    if first and (first["Error"] or any(first.get(k) != (log or {}).get(k) for k in ("FirstLines", "Lines"))):
        heading, *rest = format_log(answer["Service"], first)
        lines += [f"first failure: {heading}", *rest]
    if log:
        lines += format_log(answer["Service"], log)
    lines += (line for one in findings if _concerns_backups(one) for line in format_finding(one))
    return list(map(escape_controls, lines)) or [
        f"every task of {answer['Service']} that should run is running"
    ]


def _drop_advice_to_run_why(finding: Json, service: str) -> Json:
    command = f"swarmctl why {service}"
    steps = (step for step in finding["Do"].split("; ") if step.partition(" shows ")[0] != command)
    return finding | {"Do": "; ".join(steps).removeprefix("then ") or "see the state of its tasks below"}


def _concerns_backups(finding: Json) -> bool:
    """Such a finding does not explain why a task fails, so it follows the cause."""
    code: str = finding["Code"]
    return code == "DATA_NOT_BACKED_UP" or code.startswith("VOLUME_BACKUP_")


def _reasons(task: Json) -> list[str]:
    return [
        f"    {reason['Code']}: {reason['Text']}" + (f" ({reason['Best']})" if reason.get("Best") else "")
        for reason in task.get("Reasons") or ()
    ]


def drain(path: str, arguments: argparse.Namespace) -> None:
    """Show which tasks a node still runs, and what keeps them there; with --wait, until it is empty."""
    timeout = patience(arguments)
    if timeout is not None:
        wait_until_empty(path, arguments.node, timeout)
        return
    answer = left_on(path, arguments.node)
    print(json.dumps(answer, indent=2) if arguments.json else "\n".join(told(answer)), flush=True)
    if answer["Availability"] != "drain" and not arguments.json:
        start = f"docker node update --availability drain {shlex.quote(escape_controls(answer['Node']))}"
        print(f"note: this only shows a drain. To begin one, run: {start}", file=sys.stderr)


# --- histories -------------------------------------------------------------------------------------------------------------
def history(path: str, arguments: argparse.Namespace) -> None:
    """List all kept tasks of a task's slot, oldest first."""
    task_id = find_tasks(path, arguments.task)[0]["ID"] if "." in arguments.task else arguments.task
    answer = call(path, "GET", f"/swarm-agent/tasks/{quote(task_id, safe='')}/history")
    if arguments.json:
        print(json.dumps(answer, indent=2))
        return
    rows = []
    for entry in answer:
        revision = f"r{entry['Revision']}" if entry["Revision"] else "-"
        task = entry["CreatedAt"][:19], entry["TaskID"][:12], revision
        rows.append((*task, entry["Node"] or "-", entry["State"], entry["Text"]))
    print_table(("CREATED", "TASK", "REVISION", "NODE", "STATE", "REASON"), rows, "{}  {}  {}  {}  {}  {}")


def revisions(path: str, arguments: argparse.Namespace) -> None:
    """List the revisions a service can be rolled back to."""
    answer = call(path, "GET", f"/swarm-agent/services/{quote(arguments.service, safe='')}/revisions")
    if arguments.json:
        print(json.dumps(answer, indent=2))
        return
    rows = []
    for revision in answer:
        mark = "*" if revision["Current"] else "<" if revision["Previous"] else " "
        created = revision["CreatedAt"][:19]
        rows.append((mark, revision["Number"] or "-", created, revision["Tasks"], revision["Image"]))
    print_table(("", "REVISION", "CREATED", "TASKS", "IMAGE"), rows, "{} {:>4}  {}  {:>4} tasks  {}")


def rollback(path: str, arguments: argparse.Namespace) -> None:
    """Roll a service back to a kept revision, following its rollback policy."""
    timeout = patience(arguments)
    query = urlencode({"to": arguments.to, **({"force": 1} if arguments.force else {})})
    answer = call(path, "POST", f"/swarm-agent/services/{quote(arguments.service, safe='')}/rollback?{query}")
    for warning in (answer or {}).get("Warnings") or ():  # the previous release responds with no body
        print(f"warning: {escape_controls(warning)}", file=sys.stderr)
    print(f"{arguments.service} is being rolled back to revision {arguments.to}")
    if timeout is not None:

        def look(query: Json) -> Json:
            service = changes.fetch_progress(
                CommandClient(path), arguments.service, revision=arguments.to, **query
            )
            return {"Services": [service], "Outcome": service["Outcome"]}

        done = f"{arguments.service} is at revision {arguments.to}"
        wait_for_change(look, done=done, timeout=timeout)


def pause(path: str, arguments: argparse.Namespace) -> None:
    """Have the update of a service replace no more tasks."""
    call(path, "POST", f"/swarm-agent/services/{quote(arguments.service, safe='')}/pause")
    print(
        f"the update of {arguments.service} is paused; to resume it, run docker service update "
        f"{arguments.service}"
    )


def retry(path: str, arguments: argparse.Namespace) -> None:
    """Retry the failed tasks of a service now, and leave the running ones alone."""
    name = quote(arguments.service, safe="")
    count = call(path, "POST", f"/swarm-agent/services/{name}/retry")["Retried"]
    if count:
        print(f"retrying {count} task{'' if count == 1 else 's'} of {arguments.service}")
        return
    is_job = "JobStatus" in fetch_object(path, "service", arguments.service)
    advice = "to run the job again: swarmctl run" if is_job else "see swarmctl why"
    print(f"no task of {arguments.service} waits for a restart; {advice} {arguments.service}")


def run_job(path: str, arguments: argparse.Namespace) -> None:
    """Run a job again now."""
    started = jobs.start_run(CommandClient(path), arguments.service, force=arguments.force)
    for warning in started["Warnings"]:
        print(f"warning: {escape_controls(warning)}", file=sys.stderr)
    print(f"{arguments.service} runs again")


# --- rebalancing -------------------------------------------------------------------------------------------------------------
def rebalance(path: str, arguments: argparse.Namespace) -> None:
    """Show which tasks would move to spread services evenly; --apply moves them."""
    timeout = patience(arguments)
    if timeout is not None and not arguments.apply:
        raise Failed("--wait waits until tasks have moved, so it needs --apply")
    body = {"Services": arguments.service, "Parallel": arguments.parallel, "Apply": arguments.apply}
    answer = call(path, "POST", "/swarm-agent/rebalance", body)
    if arguments.json:
        print(json.dumps(answer, indent=2))
        return
    word = "moves" if arguments.apply else "would move"
    print(f"{word} {len(answer['Moves'])} of {answer['Tasks']}")
    for move in answer["Moves"]:
        print(f"  {move['Service']}.{move['Slot']}  {move['From']} -> {move['To']}  {move['Why']}")
    for name, reason in sorted(answer["LeftOut"].items()):
        print(f"  {name} is left out: {reason}")
    if timeout is not None and answer["Moves"]:
        names = sorted({move["Service"] for move in answer["Moves"]})
        wait_for_services(
            # The flag lasts until the moved tasks run. What else is wrong with a service is not the moves' fault.
            lambda: [
                {**service, "State": "rebalancing" if service["Rebalancing"] else "converged"}
                | ({"Message": ""} if service["State"] == "rolled back" else {})
                for service in progress(path, names)
            ],
            done=f"{', '.join(names)}: nothing is left to move",
            timeout=timeout,
        )


# --- arguments -------------------------------------------------------------------------------------------------------------
def register(commands: Any) -> None:
    command = add_command(commands, "plan", "preview a change to a service (dry run)", plan)
    _service(command)
    command.add_argument(
        "--spec",
        metavar="FILE",
        help="start from this complete ServiceSpec as JSON (- reads standard input) instead of the service's own; "
        "the service need not exist yet",
    )
    command.add_argument("--image", metavar="IMAGE", help="change the image")
    command.add_argument("--replicas", type=int, metavar="NUMBER", help="change the number of replicas")
    command.add_argument(
        "--force",
        action="store_true",
        help="replace all tasks even if nothing else changes, like docker service update --force",
    )
    for name, what, value, key in (
        ("env", "an environment variable", "NAME=VALUE", "NAME"),
        ("constraint", "a placement constraint", "CONSTRAINT", "CONSTRAINT"),
        ("label", "a label of the service", "KEY=VALUE", "KEY"),
    ):
        for verb, metavar, text in (
            ("add", value, f"add {what}" if name == "constraint" else f"set {what}"),
            ("rm", key, f"remove {what}"),
        ):
            command.add_argument(
                f"--{name}-{verb}",
                action="append",
                default=[],
                metavar=metavar,
                help=f"{text}; may be repeated",
            )
    add_show_values(command)
    _json(command)
    command = add_command(commands, "why", "explain why a service is not in its desired state", why)
    _service(command)
    _json(command)
    command = add_command(
        commands,
        "drain",
        "show or wait for the progress of a node drain",
        drain,
    )
    command.add_argument("node", metavar="NODE", help="id or host name of the node")
    _json_or_wait(command)
    command = add_command(commands, "history", "show the task history of a slot", history)
    command.add_argument("task", metavar="TASK", help="a slot, such as web.2, or the id of any of its tasks")
    _json(command)
    command = add_command(commands, "revisions", "list a service's revisions", revisions)
    _service(command)
    _json(command)
    command = add_command(commands, "rollback", "roll a service back to a revision", rollback)
    _service(command)
    command.add_argument(
        "--to",
        type=int,
        required=True,
        metavar="NUMBER",
        help="the revision, as numbered by swarmctl revisions",
    )
    add_force(command)
    add_wait(command)
    command = add_command(commands, "pause", "pause a rolling update", pause)
    _service(command)
    command = add_command(commands, "retry", "retry a service's failed tasks without waiting", retry)
    _service(command)
    command = add_command(
        commands,
        "rebalance",
        "spread tasks evenly across nodes (dry run without --apply)",
        rebalance,
    )
    command.add_argument(
        "service", metavar="SERVICE", nargs="*", help="id or name of a service (default: all services)"
    )
    command.add_argument("--apply", action="store_true", help="move the tasks")
    command.add_argument(
        "--parallel",
        type=int,
        default=1,
        metavar="NUMBER",
        help="how many tasks of a service move at a time (default %(default)s)",
    )
    _json_or_wait(command)


def _service(command: argparse.ArgumentParser) -> None:
    command.add_argument("service", metavar="SERVICE", help="id or name of the service")


def _json_or_wait(command: argparse.ArgumentParser) -> None:
    either = command.add_mutually_exclusive_group()
    _json(either)
    add_wait(command, either)


def _json(command: Any) -> None:
    command.add_argument("--json", action="store_true", help="print JSON")
