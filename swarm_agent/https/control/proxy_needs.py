"""Refuses more compressing routes than a proxy host can serve. Pure."""

from __future__ import annotations

from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.http_routes import ANY_HOST, PREFIX
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.route_responses import MAX_COMPRESSING
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View


def check_service(view: View, service: Service) -> None:
    stored = view.services.get(service.id)
    if (count := _count_compressing(service)) > (_count_compressing(stored) if stored else 0):
        others = (one for one in view.services.by("http-host", ANY_HOST) if one.id != service.id)
        if count + sum(map(_count_compressing, others)) > MAX_COMPRESSING:
            raise FailedPrecondition(f"at most {MAX_COMPRESSING} routes can have the label {PREFIX}compress")


def _count_compressing(service: Service) -> int:
    return sum(route.compress for route in options(service.spec.labels).routes)
