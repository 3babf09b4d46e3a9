"""Plans changes of services that take several requests, as the inventory's lists do. Pure.

A stack changes in one write, and ``stack_plan`` refuses what conflicts within it. Here the same checks decide
what has to go before each entry. Another service is in an entry's way if it has a port, route or certificate
that the entry needs, or if it leaves and the entry begins to write to its data. The first rule decides:

1. It is removed anyway, or another entry gives up what is needed: the entry follows.
2. It may be pruned, and is in the way of several entries: it stops before any of them.
3. It may be pruned: the entry's own write replaces it. A stack also replaces its other prunable services.
4. The entry's dry run reports it.

The plan has a conflict if two entries want the same port, route or certificate, if entries would have to
follow each other, and if a new service would start without the kept volume of a dropped one, or write to
the data of a dropped one that stays.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator

import msgspec

from swarm_agent.core.objects import ports
from swarm_agent.core.objects.commands import PlanServices
from swarm_agent.core.objects.errors import Conflict
from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import PendingView, Store, View
from swarm_agent.core.store.uniqueness import list_taken_ports, list_taken_routes
from swarm_agent.https.control import http_admission
from swarm_agent.stacks.planning import expected_volumes
from swarm_agent.stacks.planning.expected_volumes import ImagePaths
from swarm_agent.stacks.planning.second_writers import list_second_writers, list_shared_data
from swarm_agent.stacks.planning.successors import list_empty_starts


class ServiceConflict(Conflict, frozen=True):
    """A conflict of the declared Service. For empty_start, Volume is the one that has the data."""

    service: str = ""
    volume: str = ""


class EntryStep(msgspec.Struct, rename="pascal"):
    """The entry's request removes the services in Replaces. Those in Follows have made room by then."""

    entry: str
    replaces: list[str]
    follows: list[str]


class ServicesPlan(msgspec.Struct, rename="pascal"):
    """The services in Stops are removed first, and their tasks have to end. Then the Steps run in order."""

    stops: list[str]
    steps: list[EntryStep]
    conflicts: list[ServiceConflict]


def _get_name(service: Service) -> str:
    return service.spec.name or ""


def _list_stated_ports(spec: ServiceSpec) -> set[ports.PortKey]:
    stated = (spec.endpoint_spec and spec.endpoint_spec.ports) or ()
    return {(defaults.protocol(one), one.published_port) for one in stated if one.published_port}


class SuccessionPlanner:
    """Lives for one request. Stored services are identified by their names as stored."""

    def __init__(self, store: Store, request: PlanServices, image_paths: ImagePaths) -> None:
        self._image_paths = image_paths
        self._store, self._entries = store, request.entries
        self._rows = [[self._build_row(spec) for spec in entry.services] for entry in request.entries]
        self._specs = [spec for entry in request.entries for spec in entry.services]
        self._owners = {_get_name(row): index for index, rows in enumerate(self._rows) for row in rows}
        self._prunable = self._find_all(request.prunable)
        self._leaving = self._find_all(request.removed) | self._prunable
        self._dropped = self._find_all(request.dropped) | self._leaving

    def plan(self) -> ServicesPlan:
        obstacles = [set(self._list_obstacles(index)) for index in range(len(self._entries))]
        counts = Counter(name for names in obstacles for name in names & self._prunable.keys())
        steps = []
        for entry, names in zip(self._entries, obstacles, strict=True):
            own = (name for name, one in self._prunable.items() if one.labels.get(STACK_LABEL) == entry.stack)
            replaces = {name for name in names if counts[name] == 1}
            replaces.update(name for name in own if entry.stack and not counts[name])
            steps.append(EntryStep(entry.name, sorted(replaces), sorted(names - replaces)))
        ordered, stuck = self._sort(steps)
        rivals = list(self._list_rivals()) or self._list_exchanges(stuck)
        return ServicesPlan(
            stops=sorted(name for name, count in counts.items() if count > 1),
            steps=[*ordered, *stuck.values()],
            conflicts=[*rivals, *self._list_second_writers(), *self._list_empty_starts()],
        )

    def _find(self, name: str | None) -> Service | None:
        return next(iter(self._store.services.by("name", (name or "").lower())), None)

    def _find_all(self, names: Iterable[str | None]) -> dict[str, ServiceSpec]:
        return {_get_name(one): complete_spec(one) for one in map(self._find, names) if one is not None}

    def _build_row(self, spec: ServiceSpec) -> Service:
        """Return as much of the future service as conflicts depend on. Its networks need not exist yet."""
        stored = self._find(spec.name)
        endpoint = ports.still_published(stored.endpoint, spec.endpoint_spec) if stored else None
        id_ = stored.id if stored else f"planned/{spec.name}"
        return Service(id=id_, spec=spec, revision_id="", endpoint=endpoint)

    def _list_obstacles(self, index: int) -> Iterator[str]:
        for row in self._rows[index]:
            for _kind, _name, holder in _list_holders(self._store, row):
                if _get_name(holder) in self._leaving or self._owners.get(_get_name(holder), index) != index:
                    yield _get_name(holder)
            stored = self._store.services.get(row.id)
            for name, old in self._leaving.items():
                if _list_shared(row.spec, old) - (
                    _list_shared(complete_spec(stored), old) if stored else set()
                ):
                    yield name

    def _sort(self, steps: list[EntryStep]) -> tuple[list[EntryStep], dict[int, EntryStep]]:
        """Put each entry after those that it follows. Also return those that no order suits, by index."""
        waiting = dict(enumerate(steps))
        ordered: list[EntryStep] = []
        while ready := [
            index
            for index, step in waiting.items()
            if all(self._owners.get(name) not in waiting for name in step.follows)
        ]:
            ordered += map(waiting.pop, ready)
        return ordered, waiting

    def _list_exchanges(self, stuck: dict[int, EntryStep]) -> list[ServiceConflict]:
        return [
            ServiceConflict("exchange", "service", name, name, _get_name(row))
            for index in stuck
            for row in self._rows[index]
            for name in sorted({_get_name(one) for _kind, _name, one in _list_holders(self._store, row)})
            if self._owners.get(name) in stuck.keys() - {index}
        ]

    def _list_rivals(self) -> Iterator[ServiceConflict]:
        """Yield what a service wants although one of an earlier entry has it in the end."""
        view = PendingView(self._store)
        for rows in self._rows:
            for row in rows:
                for kind, name, other in _list_holders(view, row):
                    if other.id in view.services.local:
                        yield ServiceConflict("in_use", kind, name, _get_name(other), _get_name(row))
            for row in rows:
                view.put(row)

    def _list_second_writers(self) -> Iterator[ServiceConflict]:
        """Unlike a service that a stack's files lack, a dropped one is never a partner from another file."""
        staying = [old for name, old in self._dropped.items() if name not in self._leaving]
        added = [spec for spec in self._specs if self._find(spec.name) is None]
        for spec, old, shared in list_second_writers(staying, added):
            for name in shared:
                yield ServiceConflict("second_writer", "data", name, old.name or "", spec.name or "")

    def _list_empty_starts(self) -> Iterator[ServiceConflict]:
        deployed, paths = self._find_all(spec.name for spec in self._specs) | self._dropped, self._image_paths
        wanted = [complete_spec(expected_volumes.expect(self._store, spec, paths)) for spec in self._specs]
        for spec, old, volumes in list_empty_starts(
            deployed.values(), wanted, {n for n in paths if paths[n] is None}
        ):
            for path, volume in volumes.items() if old.name in self._dropped else ():
                yield ServiceConflict("empty_start", "data", path, old.name or "", spec.name or "", volume)


def _list_shared(spec: ServiceSpec, old: ServiceSpec) -> set[object]:
    """A port in host mode counts too: the swarm accepts it twice, but the new tasks would wait for it."""
    return {*list_shared_data(spec, old), *(_list_stated_ports(spec) & _list_stated_ports(old))}


def _list_holders(view: View, service: Service) -> Iterator[tuple[str, str, Service]]:
    """Yield the kind, name and holder of everything that admission would find in use."""
    for route, other in list_taken_routes(view.services, service, None):
        yield "route", route, other
    for host, other, _value in http_admission.list_other_certificates(view, service):
        yield "certificate", host, other
    for taken in list_taken_ports(view.services, service, None):
        yield "port", str(taken.port[1]), taken.holder
