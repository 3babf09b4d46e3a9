"""Plans, deploys, rolls back and removes a stack."""

from __future__ import annotations

import argparse
import json
import sys

from swarm_agent.cli.client import Failed, call
from swarm_agent.cli.progress import (
    wait_for_change,
    wait_for_deployment,
    wait_for_rollback,
    wait_for_services,
)
from swarm_agent.cli.services import hide_in_change
from swarm_agent.cli.stacks.changes import print_backups, print_changes
from swarm_agent.cli.stacks.files import STACK_PATIENCE_S, load_project
from swarm_agent.cli.stacks.paths import to_stack_path
from swarm_agent.objects.json_types import Json


def plan(path: str, arguments: argparse.Namespace) -> None:
    """Show what deploying the files would change, and where tasks would run, without changing anything."""
    project = load_project(path, arguments)
    answer = call(
        path, "POST", to_stack_path(project["Name"], "plan"), _body(project, arguments), STACK_PATIENCE_S
    )
    if arguments.json:
        if not arguments.show_values:
            answer["Changes"] = [hide_in_change(change) for change in answer["Changes"]]
        print(json.dumps(answer, indent=2))
        return
    print_changes(answer, would=True, show_values=arguments.show_values, known=project["Warnings"])
    print_backups(answer)


def deploy(path: str, arguments: argparse.Namespace) -> None:
    """Create or change a stack at once, and wait for the result."""
    project = load_project(path, arguments)
    name = project["Name"]
    body = {**_body(project, arguments), "RollbackOnFailure": arguments.rollback_on_failure}
    # An older agent would ignore the option.
    if arguments.rollback_on_failure and call(path, "GET", "/info")["Swarm"].get("FeatureLevel", 1) < 8:
        raise Failed("--rollback-on-failure needs feature level 8: upgrade all managers")
    answer = call(path, "POST", to_stack_path(name, "deploy"), body, STACK_PATIENCE_S)
    print_changes(answer, would=False, show_values=arguments.show_values, known=project["Warnings"])
    is_watched = arguments.rollback_on_failure and answer["Deployment"]
    done = f"stack {name} is as declared"
    if arguments.detach or _wait(path, name, answer, "" if is_watched else done, arguments.timeout):
        return
    if is_watched:
        wait_for_deployment(
            lambda: call(path, "GET", to_stack_path(name)), answer["Deployment"], arguments.timeout
        )
    else:
        changed = {change["Name"] for change in answer["Changes"] if change["Kind"] == "service"}
        wait_for_services(
            lambda: call(path, "GET", to_stack_path(name))["Services"],
            done=done,
            timeout=arguments.timeout,
            changed=changed,
        )


def rollback(path: str, arguments: argparse.Namespace) -> None:
    """Return all services of a stack to an earlier deployment at once.

    Jobs do not run again, and volumes stay as they are.
    """
    name, target = arguments.stack, to_stack_path(arguments.stack, "rollback")
    planned = call(path, "POST", target, {"To": arguments.to or 0, "DryRun": True}, STACK_PATIENCE_S)
    print(f"rollback of stack {name} to deployment {planned['To']}:")
    print_changes(planned, would=True, show_values=arguments.show_values)
    done = f"stack {name} is back at deployment {planned['To']}"
    if arguments.dry_run or not planned["Changes"]:
        if not (arguments.dry_run or arguments.detach):  # an earlier try may still be pending, or have failed
            _wait(path, name, planned, done, arguments.timeout)
        return
    if not arguments.yes and sys.stdin.isatty() and not _confirm("roll back? [y/N] "):
        raise Failed("nothing was changed")
    answer = call(
        path,
        "POST",
        target,
        {key: planned[key] for key in ("To", "Fingerprint") if key in planned},
        STACK_PATIENCE_S,
    )
    print_changes(
        {**answer, "Changes": [{**c, "Changes": ()} for c in answer["Changes"]], "Warnings": ()}, would=False
    )
    if not arguments.detach and not _wait(path, name, answer, done, arguments.timeout):
        changed = {change["Name"] for change in answer["Changes"]}
        wait_for_rollback(lambda: call(path, "GET", to_stack_path(name)), changed, done, arguments.timeout)


def _wait(path: str, name: str, response: Json, done: str, timeout: float) -> bool:
    """Wait for the outcome of a request. Return False if the swarm names none, as older agents do."""
    target = f"{to_stack_path(name)}?change={response.get('Change')}"
    return "Change" in response and wait_for_change(
        lambda more: call(path, "GET", target + more),
        done=done,
        timeout=timeout,
        known=response.get("Warnings", ()),
    )


def _confirm(question: str) -> bool:
    try:
        return input(question).strip().lower() in ("y", "yes")
    except (EOFError, KeyboardInterrupt):
        return False


def _body(project: Json, arguments: argparse.Namespace) -> Json:
    return {"Spec": project["Spec"], "RegistryAuth": project["RegistryAuth"], "Prune": arguments.prune}


def remove(path: str, arguments: argparse.Namespace) -> None:
    """Remove a stack with its services, networks, secrets and configs; volumes stay."""
    answer = call(path, "DELETE", to_stack_path(arguments.stack))
    for line in answer["Removed"]:
        print(f"{line} removed")
    for warning in answer["Warnings"]:
        print(f"warning: {warning}", file=sys.stderr)
