"""Gives a service whose update is held the template that its tasks still run. Pure."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.core.objects.registries import registry_of, repository
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.core.objects.stored.records import Service


def as_run(service: Service) -> Service:
    """Return the service without its held change, so that its data keeps its backups and its standbys.

    The result is for decisions and must not be stored.
    """
    data = service.replica_data
    if data is None or data.held_template is None:
        return service
    spec = replace(service.spec, task_template=data.held_template)
    old, new = (registry_of(repository(get_image(one))) for one in (spec, service.spec))
    auth = service.registry_auth if old == new else service.former_logins.get(old, "")
    return replace(service, spec=spec, revision_id=data.revision_id, registry_auth=auth)
