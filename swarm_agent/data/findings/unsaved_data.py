"""Findings and warnings about written data that has no backup. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import backups, coverage
from swarm_agent.data.map import managed
from swarm_agent.status.findings import Finding, finding


def find_problems(
    view: View, service: Service, images: Mapping[str, ImageFacts] | None = None
) -> Iterator[Finding]:
    if not coverage.uses_backups(view):
        return
    for store in coverage.list_stores(view, service, images):
        if store.problem and not store.is_read_only and managed.is_first_writer(view, service, store.volume):
            subject = f"{store.kind} {store.name}"
            what = f"{subject}, which {service.spec.name} writes, has no backup, because {store.problem}"
            yield finding(
                "DATA_NOT_BACKED_UP",
                "",
                subject,
                what,
                service=service.spec.name or "",
                name=store.name.removeprefix(f"{service.spec.name}:"),
            )


def list_warnings(view: View, service: Service) -> list[str]:
    """Describe what the backups of a service with backup labels leave out. ``volume_data`` has the rest."""
    if backups.resolve_policy(view, service) is None:
        return []
    stores = (store for store in coverage.list_stores(view, service) if store.kind != "anonymous volume")
    return [_describe(store) for store in stores if store.problem]


def list_stack_warnings(view: View, services: Sequence[Service]) -> list[str]:
    """Describe the data of the other services, in a stack of which some have backup labels."""
    others = [service for service in services if backups.resolve_policy(view, service) is None]
    if len(others) == len(services):
        return []
    return [
        f"service {service.spec.name}: {_describe(store)}"
        for service in others
        for store in coverage.list_stores(view, service)
        if store.problem
    ]


def _describe(store: coverage.DataStore) -> str:
    return f"backups leave out {store.kind} {store.name}, because {store.problem}"
