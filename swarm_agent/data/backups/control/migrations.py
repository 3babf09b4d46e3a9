"""Relates migrations to the volumes that they change. Pure.

A migration is a job without a schedule, or a service that another one waits for to complete.

1. It *depends on* the volumes that it writes, and on those of its direct and indirect dependencies.
2. If it declares no dependency, it may also change any other volume of its stack. Without a stack, those are
   the volumes of the services on its overlay networks.
3. A restore has undone it if it completed within one of the volume's ``gaps``.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from swarm_agent.core.control.names import named_service
from swarm_agent.core.control.orchestrator import dependencies
from swarm_agent.core.control.orchestrator.restart import ended_at
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.data.map import data_map, homes, managed


class UndoneMigration(NamedTuple):
    service: Service
    volume: str
    completed_at: int
    data_at: int
    is_dependent: bool

    @property
    def is_repeated(self) -> bool:
        """Whether declaring it again runs it again."""
        return self.is_dependent or STACK_LABEL not in self.service.spec.labels

    @property
    def command(self) -> str:
        verb = "swarmctl run" if defaults.is_job(self.service.spec) else "docker service update --force"
        return f"{verb} {self.service.spec.name}"

    @property
    def text(self) -> str:
        return (
            f"migration {self.service.spec.name} completed at {format_time(self.completed_at)}, "
            f'but volume "{self.volume}" was restored to {format_time(self.data_at)}'
        )

    @property
    def advice(self) -> str:
        if STACK_LABEL in self.service.spec.labels:
            other = ", or deploy its stack again" * self.is_dependent
        else:
            other = ", or run the play that declares it" * defaults.is_job(self.service.spec)
        return f"{self.text}: repeat it with {self.command}{other}"


def format_time(at: int) -> str:
    return f"{datetime.fromtimestamp(at // defaults.SECOND, UTC):%FT%TZ}"


def _list_written(view: View, services: Iterable[Service]) -> set[str]:
    users = (user for service in services for user in data_map.list_slots(view, service))
    names = {name for user in users for name, mount in user.mounts.items() if not mount.read_only}
    return {name for name in names if not managed.is_only_read(view, name)}


def list_dependent_volumes(view: View, service: Service) -> set[str]:
    """Apply rule 1."""
    found, ids = [service], {service.id}
    for one in found:
        for wanted in options(one.spec.labels).depends_on:
            if (other := named_service(view, one, wanted.service)) and other.id not in ids:
                ids.add(other.id)
                found.append(other)
    return _list_written(view, found)


def list_changed_volumes(view: View, service: Service) -> set[str]:
    """Apply rules 1 and 2."""
    stack = service.spec.labels.get(STACK_LABEL)
    if options(service.spec.labels).depends_on:
        return list_dependent_volumes(view, service)
    if stack:
        return _list_written(view, view.services.by("stack", stack))
    networks = homes.get_networks(view, service)
    others = (one for one in view.services.all() if networks & homes.get_networks(view, one))
    return _list_written(view, (service, *others))


def _find_completion(view: View, service: Service) -> int:
    """Return when a migration's current run completed; 0 if it has not, or the service is no migration."""
    is_job = defaults.is_job(service.spec)
    if service.one_off is not None or options(service.spec.labels).schedule is not None:
        return 0
    if not (is_job or dependencies.is_awaited(view, service)) or not dependencies.completed(view, service):
        return 0
    tasks = view.tasks.by("service", service.id)
    return max((ended_at(task) for task in tasks if task.status.state == TaskState.COMPLETE), default=0)


def list_undone(view: View, service: Service) -> list[UndoneMigration]:
    """Return an entry for each volume whose restore has undone this service's run."""
    if not len(view.volumes) or not (at := _find_completion(view, service)):
        return []
    starts = {v.id: start for v in view.volumes.all() for start, end in v.gaps if start < at < end}
    if not starts:
        return []
    dependent = list_dependent_volumes(view, service)
    names = sorted(list_changed_volumes(view, service) & starts.keys())
    return [UndoneMigration(service, name, at, starts[name], name in dependent) for name in names]


def _list_completed(view: View) -> list[tuple[int, Service]]:
    """Return the migrations with their completion, in that order, in which they have to be repeated."""
    found = ((at, service) for service in view.services.all() if (at := _find_completion(view, service)))
    return sorted(found, key=lambda one: (one[0], one[1].spec.name or ""))


def list_all_undone(view: View) -> Iterator[UndoneMigration]:
    if any(volume.gaps for volume in view.volumes.all()):
        for _at, service in _list_completed(view):
            yield from list_undone(view, service)


def list_later(view: View, volume: str, data_at: int) -> list[str]:
    """Return the names of the migrations that a restore of a volume to this time would undo."""
    return [
        service.spec.name or ""
        for at, service in _list_completed(view)
        if at > data_at and volume in list_changed_volumes(view, service)
    ]
