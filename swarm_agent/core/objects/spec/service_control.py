"""The command that stops, starts, restarts or scales services."""

from __future__ import annotations

from typing import Literal

from swarm_agent.core.objects.base import Command

ControlAction = Literal["stop", "start", "restart", "scale"]


class ControlServices(Command, frozen=True):
    """Apply an action to services, all or none of them.

    ``services``: full names, or short ones of ``stack``. Without any, all services of the stack are meant.
    ``replicas``: for scaling, the count of each entry of ``services``.
    ``version``: refuse if a service's spec has changed since this index of the store; 0 for any.
    ``force``: it may interrupt protected work.
    """

    action: ControlAction
    stack: str = ""
    services: tuple[str, ...] = ()
    replicas: tuple[int, ...] = ()
    dry_run: bool = False
    force: bool = False
    version: int = 0
