"""Stores, on the leader, what ``release_traffic`` decides about routed services and those of stacks."""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence

from msgspec.structs import replace

from swarm_agent.control.deployments import release_traffic
from swarm_agent.control.deployments.verdict import MIN_MONITOR
from swarm_agent.objects import features
from swarm_agent.objects.errors import SwarmError
from swarm_agent.objects.labels.http_routes import HOSTS_LABEL, get_service_id
from swarm_agent.objects.samples import NodeSample, RequestStreak
from swarm_agent.objects.spec.specs import STACK_LABEL
from swarm_agent.objects.stored.records import Service
from swarm_agent.store import ApplyResult, Change, Group, Put, Store
from swarm_agent.system import supervision

log = logging.getLogger(__name__)

INTERVAL_S = 0.5


class ReleaseWatcher:
    """Of one term of leadership. It sleeps while no such service is being updated or has errors."""

    def __init__(
        self,
        store: Store,
        propose: Callable[[tuple[Group, ...]], Awaitable[ApplyResult]],
        get_samples: Callable[[], Mapping[str, NodeSample]],
        now: Callable[[], int],
    ) -> None:
        self._store = store
        self._propose = propose
        self._get_samples = get_samples
        self._now = now
        self._watched: dict[str, None] = {}  # ids of services
        self._needed = asyncio.Event()

    async def run(self) -> None:
        for service in self._store.services.all():
            self._follow(service)
        unwatch = self._store.watch(supervision.guard(self._on_commit), Service)
        try:
            while True:
                if not self._watched:
                    self._needed.clear()
                await self._needed.wait()
                await asyncio.sleep(INTERVAL_S)
                await self._check_all()
        finally:
            unwatch()

    def _on_commit(self, _index: int, changes: Sequence[Change]) -> None:
        for change in changes:
            if type(change.new) is Service:
                self._follow(change.new)

    def _follow(self, service: Service) -> None:
        if self._needs_watching(service):
            self._watched[service.id] = None
            self._needed.set()

    def _needs_watching(self, service: Service) -> bool:
        status = service.update_status
        if service.route_errors is not None:
            return True
        if status is None or service.spec.labels.keys().isdisjoint((HOSTS_LABEL, STACK_LABEL)):
            return False
        is_recent = status.state == "updating" or self._now() - status.completed_at < MIN_MONITOR
        return is_recent and self._store.feature_level >= features.LEVEL_11

    async def _check_all(self) -> None:
        streaks: defaultdict[str, list[RequestStreak]] = defaultdict(list)
        for sample in self._get_samples().values():
            for streak in sample.streaks:
                streaks[get_service_id(streak.route_id)].append(streak)
        for service_id in list(self._watched):
            service = self._store.services.get(service_id)
            if service is None or not self._needs_watching(service):
                del self._watched[service_id]
                continue
            with supervision.contain():
                await self._check(service, streaks)

    async def _check(self, service: Service, streaks: release_traffic.Streaks) -> None:
        errors = release_traffic.decide(self._store, service, streaks, self._now())
        if errors == service.route_errors:
            return
        write = Put(replace(service, route_errors=errors), service.version)
        try:
            await self._propose((Group(service.id, (write,)),))
        except SwarmError as error:  # the next round decides again
            log.warning("cannot store the errors of the release of service %s: %s", service.spec.name, error)
