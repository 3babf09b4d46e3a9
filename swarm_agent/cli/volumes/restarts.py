"""Waits until a volume's services run again after an operation that may have stopped them.

A service that stays down causes only a warning. The operation has taken effect and must not be repeated,
and the service may need another volume that a script restores next.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Callable

from swarm_agent.cli.client import Failed
from swarm_agent.cli.progress import progress, step_of
from swarm_agent.cli.terminal import plain
from swarm_agent.cli.watching import EVERY_S
from swarm_agent.core.objects.json_types import Json
from swarm_agent.shared.client import restart_wait


def wait_for_services(path: str, volume: Json) -> None:
    for name in sorted({claim["Service"] for claim in volume["Claims"]}):
        try:
            problem = _wait_for_service(path, name)
        except Failed as err:
            problem = f"cannot check whether {name} runs: {err}"
        if problem:
            print(f"warning: {plain(problem)}", file=sys.stderr)


def warn_of_others(read_stack: Callable[[], Json], volume: Json) -> None:
    """Name the stack's other services that are down, such as one whose health check needs the database."""
    try:
        services = read_stack()["Services"]
    except Failed as err:
        print(plain(f"warning: cannot check whether the other services run: {err}"), file=sys.stderr)
        return
    awaited = {claim["Service"] for claim in volume["Claims"]}
    for service in services:
        if service["Name"] not in awaited and not restart_wait.is_running(service):
            print(plain(f"warning: {_describe_absence(service)}"), file=sys.stderr)


def _describe_absence(service: Json) -> str:
    return f"the service does not run yet ({step_of(service)}); see swarmctl why {service['Name']}"


def _wait_for_service(path: str, name: str) -> str:
    """Return why it does not run, or an empty string."""
    began, is_announced = time.monotonic(), False
    while True:
        (service,) = progress(path, [name])
        if restart_wait.is_running(service):
            return ""
        if restart_wait.is_overdue(service, time.monotonic() - began):
            return _describe_absence(service)
        if not is_announced:
            is_announced = True
            print(f"waiting for {name} to run", file=sys.stderr)
        time.sleep(EVERY_S)
