"""Finds the data in anonymous volumes that a planned change of a stack would discard."""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.control.revisions import same_but_placement
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.core.objects.stored.records import Revision, Service
from swarm_agent.data.api.image_facts import read_image_facts


async def list_discards(
    backend: Reader, changed: Iterable[tuple[Service, Revision]], removed: Iterable[Service]
) -> dict[str, list[str]]:
    """Return the paths by service name. The nodes have the images of their tasks, so no registry is asked."""
    store = backend.store
    ending: list[tuple[Service, set[str]]] = [(one, set()) for one in removed]  # with the paths that it keeps
    for service, revision in changed:
        stored = store.services.get(service.id)
        present = stored and store.revisions.get(stored.revision_id)
        if stored and present and not same_but_placement(present, revision):
            ending.append((stored, set(kept_volumes.list_kept(service.spec.name, revision.template))))
    ending = [
        (one, kept)
        for one, kept in ending
        if not defaults.is_job(one.spec)
        and any(t.status.started_at for t in store.tasks.by("service", one.id))
    ]
    images = await read_image_facts(backend, [one.spec for one, _ in ending], asks_registries=False)
    found = {}
    for service, kept in ending:
        spec, facts = service.spec, images.get(get_image(service.spec))
        paths = kept_volumes.list_unkept(spec.labels, spec.task_template, facts.volumes if facts else ())
        if lost := [path for path in paths if path not in kept]:
            found[spec.name or ""] = lost
    return found
