"""Keeps a service's own registry credentials with the registry that they were given for. Pure.

``Service.registry_auth`` always belongs to the registry of the current image. When the image moves to another
registry, the credentials move to ``former_logins``, where the remaining tasks and a rollback find them.
Only those of the last ``MAX_FORMER_LOGINS`` registries are kept.
"""

from __future__ import annotations

import msgspec

from swarm_agent.core.objects.registries import registry_of, repository
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Service

MAX_FORMER_LOGINS = 4


def get_service_login(service: Service, image: str) -> str:
    """Return the service's X-Registry-Auth for an image, or "" if it has none for that registry."""
    registry = registry_of(repository(image))
    if registry == get_registry(service):
        return service.registry_auth
    return service.former_logins.get(registry, "")


def assign_logins(before: Service, after: Service, given: str = "") -> Service:
    """Return ``after`` with its credentials. ``given``: those that came with the change, if any."""
    old, new, current = get_registry(before), get_registry(after), before.registry_auth
    former = dict(before.former_logins)
    if old != new:
        if current:
            former[old] = current
        current = former.pop(new, "")
    kept = dict(list(former.items())[-MAX_FORMER_LOGINS:])
    return msgspec.structs.replace(after, registry_auth=given or current, former_logins=kept)


def get_registry(service: Service) -> str:
    return registry_of(repository(defaults.container(service.spec.task_template).image or ""))
