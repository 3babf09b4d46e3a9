"""Plans, deploys and rolls back a stack."""

from __future__ import annotations

import argparse
import contextlib
import json
import sys
import time
from http import HTTPStatus

from swarm_agent.cli.client import CommandClient, Failed, call
from swarm_agent.cli.progress import wait_for_change
from swarm_agent.cli.services import hide_in_change
from swarm_agent.cli.stacks.changes import (
    print_backup_results,
    print_backups,
    print_changes,
    print_data,
    print_files,
    print_standbys,
    print_warnings,
)
from swarm_agent.cli.stacks.files import STACK_PATIENCE_S, load_project
from swarm_agent.cli.stacks.notes import print_relevant
from swarm_agent.cli.stacks.paths import to_stack_path
from swarm_agent.cli.terminal import confirm, is_terminal, plain
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.project_files import is_writable_part
from swarm_agent.shared.client import deployments

_ADVICE_PATIENCE_S = 15.0


class _StackReader:
    """Inspects a stack, and keeps the last response, so that the summary needs no request."""

    def __init__(self, path: str, name: str) -> None:
        self._path, self._name = path, name
        self._last: Json = {}
        self._services: list[str] = []

    def read(self, query: Json) -> Json:
        stack = deployments.fetch_deployed(CommandClient(self._path), self._name, query)
        self._last = stack
        self._services = [service["Name"] for service in stack.get("Services", ())]
        return stack

    def warn_of_dropped(self, project: Json) -> None:
        declared = {service["Name"].lower() for service in project["Spec"].get("Services") or ()}
        if dropped := [name for name in self._services if name.lower() not in declared]:
            sys.stdout.flush()
            warning = f"not in the files, but still in the stack: {', '.join(dropped)}; --prune removes them"
            print(plain(f"warning: {warning}"), file=sys.stderr)

    def print_next_steps(self) -> None:
        """Name the commands that follow a failed deployment, before the error, which is the last line."""
        outcome = self._last.get("Outcome") or {}
        if outcome.get("State") not in ("failed", "rolled back"):
            return
        steps = []
        if outcome["Service"] and outcome["TaskID"] and outcome["Log"]:
            steps.append(f"to read the logs, run swarmctl logs {outcome['Service']}")
        steps.append("deploy a corrected version")
        if outcome["State"] == "failed" and (target := self._describe_way_back()):
            steps.append(f"to return to {target}, run swarmctl stack rollback {self._name}")
        sys.stdout.flush()
        print(plain(f"next: {'; '.join(steps)}"), file=sys.stderr)

    def _describe_way_back(self) -> str:
        """Name a rollback's target, and the services that it removes; "" if it would not help."""
        with contextlib.suppress(Failed):
            body = {"To": 0, "DryRun": True}
            planned = call(
                self._path, "POST", to_stack_path(self._name, "rollback"), body, _ADVICE_PATIENCE_S
            )
            services = (one for one in planned["Changes"] if one["Kind"] == "service")
            removed = ", ".join(one["Name"] for one in services if one["Action"] == "remove")
            if planned["Changes"]:
                return f"deployment {planned['To']}{removed and ', without '}{removed}"
        return ""

    def print_summary(self, began: float) -> None:
        """Print to standard error, because scripts read the last line of the standard output."""
        sys.stdout.flush()
        print_data(self._last)
        if waiting := self._last.get("Outcome", {}).get("Waiting"):
            print(plain(f"note: {waiting}"), file=sys.stderr)
        print_standbys(self._last)
        for service, urls in self._last.get("URLs", {}).items():
            print(plain(f"{service}: {' '.join(urls)}"), file=sys.stderr)
        print(f"finished in {time.monotonic() - began:.1f} s", file=sys.stderr)


def plan(path: str, arguments: argparse.Namespace) -> None:
    """Show what deploying the files would change, and where tasks would run, without changing anything."""
    project = load_project(path, arguments)
    target = to_stack_path(project["Name"], "plan", force=arguments.force)
    answer = call(path, "POST", target, _body(project, arguments), STACK_PATIENCE_S)
    if arguments.json:
        if not arguments.show_values:
            answer["Changes"] = [hide_in_change(change) for change in answer["Changes"]]
        print(json.dumps(answer, indent=2))
        return
    brief = is_terminal() and not arguments.verbose
    print_relevant(project["Notes"], answer)
    print_changes(
        answer, would=True, show_values=arguments.show_values, known=project["Warnings"], brief=brief
    )
    print_files(answer, is_verbose=arguments.verbose)
    print_backups(answer)
    print_standbys(answer, is_plan=True)
    print_data(answer)


def deploy(path: str, arguments: argparse.Namespace) -> None:
    """Create or change a stack at once, and wait for the result."""
    began = time.monotonic()
    project = load_project(path, arguments)
    name = project["Name"]
    body = {**_body(project, arguments), "RollbackOnFailure": arguments.rollback_on_failure}
    known = list(project["Warnings"])
    confirmed: list[str] = []
    if not arguments.yes and sys.stdin.isatty() and sys.stderr.isatty():
        asked = time.monotonic()
        confirmed = _confirm_files(path, project, arguments) if _has_writable_files(project) else []
        began += time.monotonic() - asked
    known += confirmed
    body["KeepLiveFiles"] = not (arguments.yes or confirmed)
    answer = call(path, "POST", to_stack_path(name, "deploy", force=arguments.force), body, STACK_PATIENCE_S)
    brief = is_terminal() and not arguments.verbose
    print_relevant(project["Notes"], answer)
    print_changes(answer, would=False, show_values=arguments.show_values, known=known, brief=brief)
    print_files(answer, is_verbose=arguments.verbose)
    print_backup_results(answer)
    if arguments.detach:
        print_data(answer)
        print_standbys(answer)
        return
    reader = _StackReader(path, name)
    is_watched = arguments.rollback_on_failure and answer["Deployment"]
    done = f"stack {name} is as declared"
    if answer.get("HeldBack"):
        done = f"stack {name} has {', '.join(project['Only'])} as declared"
    try:
        _wait(reader, answer, "" if is_watched else done, arguments.timeout)
    except Failed:
        reader.print_next_steps()
        raise
    reader.warn_of_dropped(project)
    reader.print_summary(began)


def _has_writable_files(project: Json) -> bool:
    containers = (one["TaskTemplate"]["ContainerSpec"] for one in project["Spec"].get("Services") or ())
    targets = (
        one.get("File", {}).get("Name", "") for each in containers for one in each.get("Configs") or ()
    )
    return any(map(is_writable_part, targets))


def _confirm_files(path: str, project: Json, arguments: argparse.Namespace) -> list[str]:
    """Ask before live files are replaced or deleted. Return the warnings that the user has accepted."""
    target = to_stack_path(project["Name"], "plan", force=arguments.force)
    try:
        planned = call(path, "POST", target, _body(project, arguments), STACK_PATIENCE_S)
    except Failed as error:
        if error.status != HTTPStatus.BAD_REQUEST:
            raise
        return []  # the deployment is refused too, unless the stack is only too large for a plan
    if not planned.get("Files"):
        return []
    print_warnings(planned, project["Warnings"])
    print_files(planned, is_verbose=arguments.verbose)
    if not confirm("replace or delete these files? [y/N] "):
        raise Failed("nothing was changed")
    return list(planned["Warnings"])


def rollback(path: str, arguments: argparse.Namespace) -> None:
    """Return all services of a stack to an earlier deployment at once.

    Jobs do not run again. Volumes stay as they are, except for the project's files in writable mounts.
    """
    name, target = arguments.stack, to_stack_path(arguments.stack, "rollback", force=arguments.force)
    planned = call(path, "POST", target, {"To": arguments.to or 0, "DryRun": True}, STACK_PATIENCE_S)
    print(f"rollback of stack {name} to deployment {planned['To']}:")
    print_changes(planned, would=True, show_values=arguments.show_values, brief=is_terminal())
    print_files(planned, is_verbose=arguments.verbose)
    reader = _StackReader(path, name)
    done = f"stack {name} is back at deployment {planned['To']}"
    if arguments.dry_run or not planned["Changes"]:
        if not (arguments.dry_run or arguments.detach):  # an earlier try may still be pending, or have failed
            _wait(reader, planned, done, arguments.timeout)
        return
    if not arguments.yes and sys.stdin.isatty() and not confirm("roll back? [y/N] "):
        raise Failed("nothing was changed")
    began = time.monotonic()  # without the time at the question
    answer = call(
        path,
        "POST",
        target,
        {key: planned[key] for key in ("To", "Fingerprint")},
        STACK_PATIENCE_S,
    )
    print_changes(
        {**answer, "Changes": [{**c, "Changes": ()} for c in answer["Changes"]], "Warnings": ()}, would=False
    )
    if arguments.detach:
        return
    _wait(reader, answer, done, arguments.timeout)
    reader.print_summary(began)


def _wait(reader: _StackReader, response: Json, done: str, timeout: float) -> None:
    """Wait for the outcome of a request. A rollback that changes nothing may have none."""
    if change := response.get("Change"):
        wait_for_change(
            lambda query: reader.read({"change": change, **query}),
            done=done,
            timeout=timeout,
            known=response["Warnings"],
        )


def _body(project: Json, arguments: argparse.Namespace) -> Json:
    return deployments.build_request(project, prune=arguments.prune, is_partial=bool(arguments.only))
