"""Stores, on the leader, what ``release_traffic`` decides about routed services and those of stacks."""

from __future__ import annotations

import logging
from collections import defaultdict
from functools import cached_property

from msgspec.structs import replace

from swarm_agent.core.control.service_loop import ServiceLoop
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.http_routes import HOSTS_LABEL, get_service_id
from swarm_agent.core.objects.samples import RequestStreak
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import Group, Put
from swarm_agent.core.system import supervision
from swarm_agent.stacks.deployments import release_traffic
from swarm_agent.stacks.deployments.history import MIN_STEADY

log = logging.getLogger(__name__)

INTERVAL_S = 0.5


class ReleaseWatcher(ServiceLoop):
    """Sleeps while no such service is being updated or has errors."""

    @cached_property
    def _watched(self) -> dict[str, None]:
        """The ids of services."""
        return {}

    def _compute_delay_s(self) -> float:
        return INTERVAL_S

    def _follow(self, service_id: str, service: Service | None) -> None:
        if service is not None and self._needs_watching(service):
            self._watched[service_id] = None
            self._needed.set()

    def _needs_watching(self, service: Service) -> bool:
        status = service.update_status
        if service.route_errors is not None:
            return True
        if status is None or service.spec.labels.keys().isdisjoint((HOSTS_LABEL, STACK_LABEL)):
            return False
        return status.state == "updating" or self._now() - status.completed_at < MIN_STEADY

    async def _run_round(self) -> None:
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
        if not self._watched:
            self._needed.clear()

    async def _check(self, service: Service, streaks: release_traffic.Streaks) -> None:
        errors = release_traffic.decide(self._store, service, streaks, self._now())
        if errors == service.route_errors:
            return
        write = Put(replace(service, route_errors=errors), service.version)
        try:
            await self._propose((Group(service.id, (write,)),))
        except SwarmError as error:  # the next round decides again
            log.warning("cannot store the errors of the release of service %s: %s", service.spec.name, error)
