"""Lists a stack's deployments."""

from __future__ import annotations

import argparse
import sys

from swarm_agent.cli.client import call
from swarm_agent.cli.stacks.paths import to_stack_path
from swarm_agent.cli.terminal import is_terminal, plain, print_table, wrap
from swarm_agent.core.objects.causes import decoder
from swarm_agent.core.objects.images import shorten_digest
from swarm_agent.core.objects.json_types import Json


def list_deployments(path: str, arguments: argparse.Namespace) -> None:
    """List the latest deployments, oldest first: who made each, what it changed, and its images."""
    stack = call(path, "GET", to_stack_path(arguments.stack))
    if is_terminal():
        rows = (_format_row(one, arguments.stack) for one in stack["Deployments"])
        print_table(("NUMBER", "DEPLOYED", "CHANGES", "BY", "IMAGES"), rows)
    else:
        for one in stack["Deployments"]:
            number, at, by = one["Number"], one["At"][:19], one.get("By", "")
            changes, images = _describe_changes(one), _describe_images(one)
            cells = (f"{number:>4}", at, changes, by and f"by {plain(by)}", images and f"images: {images}")
            print("  ".join(filter(None, cells)))
    print_failovers(stack)
    for service, urls in stack.get("URLs", {}).items():  # stdout has one line for each deployment
        print(f"{service}: {' '.join(urls)}", file=sys.stderr)


def print_failovers(stack: Json) -> None:
    """Scripts rely on the lines of the standard output, so they get the failovers on standard error."""
    sys.stdout.flush()
    for one in stack.get("Failovers", ()):
        text = plain(f"{one['Text']}; see swarmctl doctor")
        print(wrap(text, "  "), file=sys.stdout if is_terminal() else sys.stderr, flush=True)


def _format_row(deployment: Json, stack: str) -> tuple[str, ...]:
    """Name services as the Compose file does, and other objects only if no service has changed."""
    names: dict[str, list[str]] = {}
    for kind, name, action in map(decoder.decode_change, deployment["Changes"]):
        if kind == "service":
            names.setdefault(action, []).append(name.removeprefix(f"{stack}_"))
    short = [f"{', '.join(services)} {action}" for action, services in names.items()]
    changes = _describe_changes({**deployment, "Changes": short or deployment["Changes"]})
    author = deployment.get("Author") or deployment.get("By", "")  # By names only a process
    return str(deployment["Number"]), deployment["At"][:16], changes, author, _describe_images(deployment)


def _describe_changes(deployment: Json) -> str:
    changes = ", ".join(deployment["Changes"]) or "nothing had to be changed"
    state, message = deployment.get("State"), deployment.get("Message")
    result = message if state == "rollback" else ": ".join(filter(None, (state, message)))
    summary = deployment["Result"] if is_terminal() else ""  # scripts read the other form
    if summary in ("unproven", "failed") and summary not in (result or ""):
        result = f"{result}; {summary}" if result and state != "succeeded" else summary
    if warning := deployment.get("Warning"):
        result = "; ".join(filter(None, (result, f"warning: {warning}")))
    return f"{changes} ({result})" if result else changes


def _describe_images(deployment: Json) -> str:
    images = ", ".join(map(shorten_digest, deployment.get("Images", ())))
    omitted = deployment.get("OmittedImages")
    return f"{images} and {omitted} more" if omitted else images
