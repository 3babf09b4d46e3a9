"""Applies ``release_rules`` to the writes of a deployer that has services instead of stacks.

The permission names a service, and each write is judged against the service as it is stored then. So it also
holds for a service that is created later, or again, and ends for one that gains access to its host.

An identity has stacks or services, never both, because the routes for commands in tasks, uploads and backups
rely on a stack's policy. It lists services by name, because an inventory declares identities before its roles
create the services. Only an admin, or the deployer of a stack with that prefix, can create a service of such
a name.
"""

from __future__ import annotations

from collections.abc import Iterator

from swarm_agent.access.policy import release_rules
from swarm_agent.access.policy.host_access import list_host_access
from swarm_agent.core.control.changes import AcceptedService
from swarm_agent.core.control.slot_volumes import find_service
from swarm_agent.core.objects.base import Record
from swarm_agent.core.objects.labels.options import wants_discovery
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.identity_records import Identity
from swarm_agent.core.objects.stored.records import Revision, Service, Task, VolumeClaim
from swarm_agent.core.store import View


def describe_refusal(identity: Identity) -> str:
    return f"identity {identity.id} can only release, scale, restart and roll back its services"


def list_violations(before: View, after: View, identity: Identity, rows: list[Record]) -> list[str]:
    """Return why the identity may not make a change. ``rows``: those that it writes or deletes."""
    reasons = []
    for id_ in dict.fromkeys(_find_service_id(before, row) for row in rows):
        old, new = before.services.get(id_), after.services.get(id_)
        if old is None or new is None or old.spec.name not in identity.services:
            return ["this would also change something else, such as a stopped service that one depends on"]
        found = _list_changes(before, after, old, new) or _list_risks(before, after, identity, old, new)
        reasons += [f"service {old.spec.name}: {reason}" for reason in found]
    return reasons


def list_identity_warnings(view: View, identity: Identity) -> Iterator[str]:
    """Warn about each of a deployer's services that it cannot give a new image."""
    for spec in _list_specs(view, identity):
        if settings := _describe_access(view, identity, spec):
            yield (
                f"identity {identity.id} cannot give service {spec.name} a new image, because that would be "
                f"root on the host through {settings}. To allow it, list the service in privileged_services"
            )


def list_service_warnings(view: View, accepted: AcceptedService) -> list[str]:
    """Warn an admin who gives access to the host to a service whose image a deployer may have chosen."""
    spec, previous = accepted.service.spec, accepted.service.previous_spec
    return [
        f"identity {identity.id} can no longer give service {spec.name} a new image, because of {settings}. "
        "Make sure that you trust the present image, which that identity may have chosen"
        for identity in view.tables[Identity].all()
        if previous is not None
        and spec.name in identity.services
        and (settings := _describe_access(view, identity, spec))
        and not _describe_access(view, identity, previous)
    ]


def _find_service_id(view: View, row: Record) -> str:
    if isinstance(row, Revision | Task):
        return row.service_id
    service = find_service(view, row) if isinstance(row, VolumeClaim) else row
    return service.id if isinstance(service, Service) else ""


def _list_changes(before: View, after: View, old: Service, new: Service) -> list[str]:
    reasons = release_rules.list_spec_violations(old.spec, new.spec)
    if reasons or old.revision_id == new.revision_id:
        return reasons
    was, now = before.revisions.get(old.revision_id), after.revisions.get(new.revision_id)
    if was is None or now is None:
        return ["its revision is missing, so only an admin can change it"]
    return release_rules.list_revision_violations(was, now, new.tracked)


def _list_risks(before: View, after: View, identity: Identity, old: Service, new: Service) -> list[str]:
    """After a rollback, the revision may have privileges that the spec's labels lack."""
    settings = _describe_access(before, identity, old.spec, before.revisions.get(old.revision_id))
    revision = after.revisions.get(new.revision_id)
    specs = [new.spec, *([release_rules.to_spec(revision)] if revision else [])]
    causes = filter(None, (release_rules.find_new_code(old.spec, spec) for spec in specs))
    if not settings or not (cause := next(causes, "")):
        return []
    remedy = "An admin can allow that in the identity's privileged_services"
    return [f"{cause} would be root on the host through {settings}. {remedy}"]


def _describe_access(
    view: View, identity: Identity, spec: ServiceSpec, revision: Revision | None = None
) -> str:
    """Return the settings that give a service access to its host, unless an admin has accepted that."""
    if identity.role != "deployer" or spec.name in identity.privileged_services:
        return ""
    found = list_host_access(view, spec, _list_specs(view, identity))
    if not found and revision is not None:
        is_privileged = revision.privileged or revision.host_pid or revision.devices
        lacks_discovery = wants_discovery(spec.labels) and not revision.discovery
        found = ["the settings of its present revision"] if is_privileged or lacks_discovery else []
    return ", ".join(found)


def _list_specs(view: View, identity: Identity) -> list[ServiceSpec]:
    named = (one.spec for name in identity.services for one in view.services.by("name", name.lower()))
    return [spec for spec in named if spec.name in identity.services]
