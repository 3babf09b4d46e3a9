"""Names what a client did to a service or a stack, for the audit log. Pure.

The name follows from the rows, so it is the same for every client: ``docker service update --force`` is a
restart too. The first rule that applies gives it:

1. ``rolled back``: a stack has a new deployment that is a rollback, or a service has begun one. A job has no
   rollback status, so it counts if it has returned to its previous spec.
2. ``stopped`` or ``started``.
3. ``paused`` or ``resumed``: of a service's update, with an unchanged spec.
4. ``restarted`` or ``scaled``: only the counter of forced updates or the number of replicas has changed.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.stored.records import Service, Stack

_BY_ONLY_FIELD: Final = {"TaskTemplate.ForceUpdate": "restarted", "Mode.Replicated.Replicas": "scaled"}


def name_action(old: Record | None, new: Record | None, paths: Sequence[str]) -> str:
    """Return "" for any other change. ``paths``: of the fields in which their specs differ."""
    if isinstance(old, Stack) and isinstance(new, Stack) and old.deployments and new.deployments:
        last = new.deployments[-1]
        return "rolled back" if last.state == "rollback" and last.number != old.deployments[-1].number else ""
    if not (isinstance(old, Service) and isinstance(new, Service)):
        return ""
    if _is_rollback(old, new):
        return "rolled back"
    if bool(old.stopped_at) != bool(new.stopped_at):
        return "stopped" if new.stopped_at else "started"
    if not paths and _is_paused(old) != _is_paused(new):
        return "paused" if _is_paused(new) else "resumed"
    return _BY_ONLY_FIELD.get(paths[0], "") if len(paths) == 1 else ""


def _is_rollback(old: Service, new: Service) -> bool:
    if new.job is not None:
        return new.spec == old.previous_spec != old.spec
    before, status = old.update_status, new.update_status
    if status is None or status.state != "rollback_started":
        return False
    return before is None or before.started_at != status.started_at


def _is_paused(service: Service) -> bool:
    return service.update_status is not None and service.update_status.is_paused
