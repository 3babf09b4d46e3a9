"""Finds where an image keeps data, including a recognized server's directory without a volume. Pure."""

from __future__ import annotations

from collections.abc import Iterable

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.databases import servers
from swarm_agent.core.objects.databases.catalogue import PRODUCTS
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ContainerSpec, TaskTemplate
from swarm_agent.core.objects.stored.records import Task
from swarm_agent.core.objects.stored.replica_records import ImageLayout


def list_undeclared(
    template: TaskTemplate, image: servers.ImageConfig | None, kept: Iterable[str]
) -> list[str]:
    """Return where the server would write into its container's own files. ``kept``: paths with volumes.

    Unless its settings name the directory, those are all usual directories of the product.
    """
    spec = defaults.container(template)
    server = servers.recognize(spec, image)
    if server is None:
        return []
    settings, product = servers.combine_settings(spec, image or {}), PRODUCTS[server.product]
    mounted = {*settings.mounts, *map(servers.normalize, (*kept, *kept_volumes.list_covered(template)))}
    if server.is_standard and product.option:
        directory = servers.find_directory(server, settings)
        is_variable = not set("$`").isdisjoint(str(directory))
        return [] if is_variable or any(map(directory.is_relative_to, mounted)) else [str(directory)]
    usual = list(map(servers.normalize, product.paths.split()))
    is_stored = any(a.is_relative_to(b) or b.is_relative_to(a) for a in usual for b in mounted)
    return [] if is_stored else list(map(str, usual))


def build_layout(template: TaskTemplate, image: servers.ImageConfig | None) -> ImageLayout:
    """Return the image's volumes, and the data directory of the server that the template runs with it.

    Unless its settings name the directory, that is each usual one, or those with a volume if there are any.
    ``image`` is None if it is unknown. Its name then stands for the official image.
    """
    spec = defaults.container(template)
    server = servers.recognize(spec, image)
    declared = sorted(map(servers.normalize, (image or {}).get("Volumes") or ()))
    if server is None:
        return ImageLayout(volumes=tuple(map(str, declared)))
    product = PRODUCTS[server.product]
    if server.is_standard and product.option:
        directory = servers.find_directory(server, servers.combine_settings(spec, image or {}))
        found = [directory] if set("$`").isdisjoint(str(directory)) else []
    else:
        usual = list(map(servers.normalize, product.paths.split() or product.directory.split()))
        found = [one for one in declared if any(map(one.is_relative_to, usual))] or usual
    return ImageLayout(volumes=tuple(map(str, declared)), directories=tuple(map(str, found)))


def runs_same_program(one: TaskTemplate, other: TaskTemplate) -> bool:
    """Return whether two templates are the same in all that ``build_layout`` reads."""

    def select(spec: ContainerSpec) -> tuple[object, ...]:
        variables = [line for line in spec.env or () if line.startswith("PGDATA=")]
        return spec.image, spec.command or None, spec.args or None, spec.dir or None, variables

    return select(defaults.container(one)) == select(defaults.container(other))


def list_container_paths(
    task: Task, template: TaskTemplate, inspection: Json
) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return ``image_paths`` and ``anonymous_paths`` of a task's status."""
    mounted = [one["Destination"] for one in inspection.get("Mounts") or ()]
    own = list_undeclared(template, inspection["Config"], mounted)
    of_image = {*kept_volumes.list_image_paths(task, template, inspection), *own}
    unnamed = {*kept_volumes.list_anonymous(task, template, inspection)}
    if own:
        unnamed.update(set(own).intersection(kept_volumes.list_unkept(task.service_labels, template, own)))
    return tuple(kept_volumes.list_unmounted_paths(template, of_image)), tuple(sorted(unnamed))
