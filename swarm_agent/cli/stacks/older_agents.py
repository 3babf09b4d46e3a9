"""What swarmctl does itself for older agents, which report no outcome and ignore newer keys."""

from __future__ import annotations

import base64
import re
from collections.abc import Callable, Collection, Iterable

from swarm_agent.cli.client import EXIT_FAILED, Failed
from swarm_agent.cli.progress import (
    MOVING,
    describe_delay,
    list_warnings,
    rows_of,
    step_of,
    wait_for_services,
    watch_and_warn,
)
from swarm_agent.cli.watching import EXIT_ROLLED_BACK, Sight
from swarm_agent.objects.json_types import Json

_STANDBYS = re.compile(rb"""(?m)(^[ {\x80-\xff]*'?|")x-swarm-standbys['"]? *:""")


def check_standbys(answer: Json, contents: Iterable[str | None]) -> None:
    """Refuse the key that an older agent has ignored. ``contents``: the Compose files, in base64."""
    texts = (base64.b64decode(one).replace(b"\0", b"") for one in contents if one)  # also UTF-16
    if "Standbys" not in answer and any(map(_STANDBYS.search, texts)):
        raise Failed("x-swarm-standbys needs swarm-agent 0.10.0 or later: upgrade the hosts")


def wait_for_stack(look: Callable[[], Json], response: Json, done: str, timeout: float) -> None:
    """Wait for a deployment that does not roll back on failure. ``look`` inspects the stack."""
    changed = {change["Name"] for change in response["Changes"] if change["Kind"] == "service"}
    wait_for_services(lambda: look()["Services"], done=done, timeout=timeout, changed=changed)


def wait_for_rollback(look: Callable[[], Json], changed: Collection[str], done: str, timeout: float) -> None:
    """Wait for the services that a rollback changed; a failed job may remain. ``look`` inspects the stack."""

    def list_changed() -> list[Json]:
        return [service for service in look()["Services"] if service["Name"] in changed]

    wait_for_services(list_changed, done=done, timeout=timeout, what="rollback")


def wait_for_deployment(look: Callable[[], Json], number: int, timeout: float) -> None:
    """Show progress until the leader has judged a deployment, and any rollback is over.

    Raises:
        Failed: it did not succeed, or took longer than ``timeout`` seconds.
    """
    warnings: list[str] = []

    def see(elapsed: float) -> Sight:
        stack = look()
        services = stack["Services"]
        warnings[:] = list_warnings(services)
        steps = {service["Name"]: step_of(service) for service in services}
        waiting = [service for service in services if service["State"] in MOVING]
        hint = f"{describe_delay(waiting)}; " if waiting else ""
        hint += "the swarm still rolls the deployment back if it fails"
        return Sight(rows_of(services, elapsed), steps, hint, *judge_deployment(stack, number))

    watch_and_warn(see, timeout, warnings)


def judge_deployment(stack: Json, number: int) -> tuple[str, int]:
    """Return how a deployment has ended, and the exit code; "" and 0 until it has."""
    deployments = {one["Number"]: one for one in stack["Deployments"]}
    deployment = deployments.get(number) or {"State": "superseded"}
    state, subject = deployment["State"], f"deployment {number} of stack {stack['Name']}"
    if state == "running":
        return "", 0
    if state == "succeeded":
        return f"{subject} has succeeded", 0
    if state == "superseded":
        return f"{subject} was superseded by a later one", EXIT_FAILED
    if state == "failed":
        return f"{subject} failed: {deployment['Message']}", EXIT_FAILED
    undone = {change.split()[1] for change in deployments[number + 1]["Changes"]}
    # Services that have rolled themselves back are not among the changes.
    services = [s for s in stack["Services"] if s["Name"] in undone or s["State"] == "rolling back"]
    if any(service["State"] in MOVING for service in services):
        return "", 0
    if stuck := [service["Name"] for service in services if service["State"] in ("paused", "failed")]:
        return (
            f"{subject} failed ({deployment['Message']}), and so did the rollback of {', '.join(stuck)}",
            EXIT_FAILED,
        )
    return f"{subject} was rolled back: {deployment['Message']}", EXIT_ROLLED_BACK
