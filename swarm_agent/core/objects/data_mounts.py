"""Lists the mounts with data of a service or a revision, including the volumes of its images. Pure.

``volumes.judge_mount`` decides for each mount. The leader stores the result in ``Revision.data``, where
tasks, nodes and the store's indexes find it.
"""

from __future__ import annotations

from collections.abc import Iterable

from msgspec.structs import replace

from swarm_agent.core.objects import kept_volumes, volumes
from swarm_agent.core.objects.held_services import as_run
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.project_files import FILE_SUFFIX
from swarm_agent.core.objects.spec.specs import Labels, Mount, TaskTemplate
from swarm_agent.core.objects.stored.mount_records import DataMount
from swarm_agent.core.objects.stored.records import Revision, Service


def classify(template: TaskTemplate, kept: Iterable[Mount] = ()) -> tuple[DataMount, ...]:
    """Return the template's mounts with data, followed by the volumes that nodes add to it."""
    stated = (*volumes.list_mounts(template), *volumes.list_binds(template))
    mounts = [*((one, False) for one in stated), *((one, True) for one in kept)]
    return tuple(
        DataMount(
            target=kept_volumes.normalize(one.target), source=one.source or "", kind=kind, is_kept=is_kept
        )
        for one, is_kept in mounts
        if (kind := volumes.judge_mount(one))
    )


def list_of_service(service: Service) -> tuple[DataMount, ...]:
    """Return the data of a service's present spec, which need not have a stored revision."""
    template = as_run(service).spec.task_template
    if service.kept_paths:
        return classify(template, kept_volumes.build_kept(service, template).values())
    return classify(template) if defaults.container(template).mounts else ()


def list_of_revision(service: Service | None, revision: Revision) -> tuple[DataMount, ...]:
    """Return the data of a revision's tasks. Below feature level 16, no revision has a stored list."""
    if revision.data:
        return revision.data
    if service is not None and service.kept_paths:
        return classify(revision.template, kept_volumes.build_kept(service, revision.template).values())
    return classify(revision.template) if defaults.container(revision.template).mounts else ()


def complete_revision(service: Service | None, revision: Revision) -> TaskTemplate:
    """Return the revision's template with the volumes that nodes add to it."""
    if not (revision.data or (service and service.kept_paths)):
        return revision.template
    labels: Labels = service.spec.labels if service else {}
    kept = {one.target: one.source for one in list_of_revision(service, revision) if one.is_kept}
    mounts = kept_volumes.build_named(labels, revision.template, kept)
    return kept_volumes.add_mounts(revision.template, mounts) if mounts else revision.template


def record(service: Service, revision: Revision, *, keeps_volumes: bool) -> Revision:
    """Return the revision with its present classification, which a newly found volume of an image changes."""
    kept = kept_volumes.build_kept(service, revision.template).values() if keeps_volumes else ()
    data = classify(revision.template, kept)
    return revision if data == revision.data else replace(revision, data=data)


def list_index_keys(revision: Revision) -> set[str]:
    """Return the sources under which the store finds a revision. A kept volume is never shared storage."""
    return {one.source for one in revision.data if not one.is_kept}


def has_state(data: Iterable[DataMount]) -> bool:
    """Return whether tasks keep their host names, and get time to start and to upgrade their data.

    A single file of a project is configuration, which needs neither.
    """
    return any(not one.source.endswith(FILE_SUFFIX) for one in data)
