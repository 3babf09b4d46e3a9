"""Refuses labels of routes that a proxy host could not apply. Pure."""

from __future__ import annotations

from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import FailedPrecondition
from swarm_agent.core.objects.labels.http_routes import ANY_HOST, PREFIX, is_proxy
from swarm_agent.core.objects.labels.options import find_new_label, options
from swarm_agent.core.objects.labels.route_responses import MAX_COMPRESSING
from swarm_agent.core.objects.stored.records import Node, Service
from swarm_agent.core.store import View


def check_service(view: View, service: Service) -> None:
    stored = view.services.get(service.id)
    if not (label := _find_new_label(service, stored)):
        return
    for node in filter(_is_older_proxy, view.nodes.all()):
        raise _build_refusal(node, label)
    if (count := _count_compressing(service)) > (_count_compressing(stored) if stored else 0):
        others = (one for one in view.services.by("http-host", ANY_HOST) if one.id != service.id)
        if count + sum(map(_count_compressing, others)) > MAX_COMPRESSING:
            raise FailedPrecondition(f"at most {MAX_COMPRESSING} routes can have the label {PREFIX}compress")


def check_node(view: View, node: Node) -> None:
    stored = view.nodes.get(node.id)
    if _is_older_proxy(node) and not (stored and _is_older_proxy(stored)):
        for label in filter(None, map(_find_new_label, view.services.by("http-host", ANY_HOST))):
            raise _build_refusal(node, label)


def _find_new_label(service: Service, stored: Service | None = None) -> str:
    """Return an added or changed label that a proxy host of the previous release would ignore."""
    before, labels = stored.spec.labels if stored else {}, service.spec.labels.items()
    return find_new_label(
        {key: one for key, one in labels if key.startswith(PREFIX) and before.get(key) != one}
    )


def _is_older_proxy(node: Node) -> bool:
    level = node.feature_level
    return is_proxy(node.spec.labels) and bool(level) and not features.is_upgraded(level)


def _build_refusal(node: Node, label: str) -> FailedPrecondition:
    name = node.description.hostname or node.id
    return FailedPrecondition(
        f"label {label} needs feature level {features.CURRENT} on every proxy host: upgrade {name}"
    )


def _count_compressing(service: Service) -> int:
    return sum(route.compress for route in options(service.spec.labels).routes)
