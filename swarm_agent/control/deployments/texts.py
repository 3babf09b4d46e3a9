"""Writes and reads the texts that a deployment stores. Released managers wrote them, so they are fixed."""

from __future__ import annotations

from swarm_agent.objects.stored.deployment_records import Deployment

_DONE = {"create": "created", "update": "updated", "remove": "removed"}
_OF_SERVICES = ("service", "credentials")


def format_change(kind: str, name: str, action: str) -> str:
    """Return an entry of ``Deployment.changes``. ``action``: create, update or remove."""
    return f"{kind} {name} {_DONE[action]}"


def list_changed(deployment: Deployment) -> list[str]:
    """Return the names of the services that a deployment created, updated, removed or gave credentials."""
    changes = (change.split() for change in deployment.changes)
    return [words[1] for words in changes if words[0] in _OF_SERVICES]


def has_change(deployment: Deployment, service: str, action: str) -> bool:
    return format_change("service", service, action) in deployment.changes


def format_failure(service: str, cause: str, *, is_job: bool = False) -> str:
    return f"{'job' if is_job else 'service'} {service}: {cause}"


def parse_failed_service(failure: str) -> str:
    """Return the name in a result of ``format_failure``, whose cause may name other services; "" for ""."""
    return failure.partition(": ")[0].partition(" ")[2]
