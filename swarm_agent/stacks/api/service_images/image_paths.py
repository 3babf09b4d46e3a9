"""Reads where images have data, for the decisions that precede their first tasks."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from swarm_agent.core.api.backend import Reader
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.commands import ApplyStack
from swarm_agent.core.objects.databases.undeclared import build_layout, list_undeclared, runs_same_program
from swarm_agent.core.objects.errors import InvalidSpec
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.volume_options import PREFIX
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.stored.replica_records import ImageLayout
from swarm_agent.core.store import View
from swarm_agent.data.api.image_facts import read_image_facts
from swarm_agent.data.map.homes import wants_one_node
from swarm_agent.data.operations import admission
from swarm_agent.stacks.api.filled_services import find_stored
from swarm_agent.stacks.planning import expected_volumes
from swarm_agent.stacks.planning.expected_volumes import ImagePaths


async def read_image_paths(
    backend: Reader, specs: Sequence[ServiceSpec], logins: Mapping[str, str] | None = None, stack: str = ""
) -> ImagePaths:
    if not specs:
        return {}
    images = await read_image_facts(backend, specs, logins, stack=stack)
    found: dict[str | None, tuple[str, ...] | None] = dict.fromkeys(spec.name for spec in specs)
    for spec in specs:
        if facts := images.get(get_image(spec)):
            paths = (*facts.volumes, *list_undeclared(spec.task_template, facts.build_config(), ()))
            found[spec.name] = tuple(kept_volumes.list_unmounted_paths(spec.task_template, paths))
    return found


async def read_layouts(
    backend: Reader, specs: Sequence[ServiceSpec], logins: Mapping[str, str], stack: str
) -> dict[str | None, ImageLayout]:
    """Return by service name where the new images of services with data keep it, as far as they are read."""
    specs = [spec for spec in specs if _may_move_data(backend.store, spec)]
    images = await read_image_facts(backend, specs, logins, stack=stack) if specs else {}
    return {
        spec.name: build_layout(spec.task_template, facts.build_config())
        for spec in specs
        if (facts := images.get(get_image(spec)))
    }


def _may_move_data(view: View, spec: ServiceSpec) -> bool:
    """Return whether the stored layout cannot show where a service with data would have it."""
    stored = next(view.services.by("name", (spec.name or "").lower()), None)
    if (
        stored is None
        or stored.replica_data is None
        or (old := view.revisions.get(stored.replica_data.revision_id)) is None
    ):
        return False
    before, after = old.template, spec.task_template
    has_same_mounts = defaults.container(before).mounts == defaults.container(after).mounts
    return not runs_same_program(before, after) or not (stored.replica_data.layout or has_same_mounts)


async def read_for_stack(backend: Reader, command: ApplyStack) -> ImagePaths:
    """Read the images whose volumes get backups or standbys, choose a home, or may continue a service."""
    stack, store = command.spec, backend.store
    names = {spec.name for spec in stack.services}
    drops_data = any(
        one.spec.name not in names and expected_volumes.has_kept(one)
        for one in store.services.by("stack", command.name)
    )

    def is_needed(spec: ServiceSpec) -> bool:
        if stack.backup or stack.standbys or options(spec.labels).volume is not None:
            return True
        return find_stored(store, spec) is None and (drops_data or wants_one_node(spec))

    lasting = expected_volumes.list_lasting(store, command.name, stack.services)
    deployed = [spec for spec in lasting if not command.only or spec.name in command.only]
    specs = list(filter(is_needed, deployed))
    paths = await read_image_paths(backend, specs, command.registry_auth, command.name)
    for spec in specs:
        _check_has_data(store, spec, paths)
    return paths


async def check_volume_labels(
    backend: Reader, view: View, services: Sequence[Service], logins: Mapping[str, str]
) -> list[str]:
    """Refuse new services with volume labels for which neither their spec nor their image has a volume."""
    specs = [one.spec for one in services if admission.lacks_volume(one) and not defaults.is_job(one.spec)]
    paths = await read_image_paths(backend, specs, logins)
    for spec in specs:
        _check_has_data(view, spec, paths)
    return []


def _check_has_data(view: View, spec: ServiceSpec, paths: ImagePaths) -> None:
    if paths.get(spec.name) is not None and admission.lacks_volume(
        expected_volumes.expect(view, spec, paths)
    ):
        raise InvalidSpec(f"service {spec.name}: labels {PREFIX}*: {admission.NO_VOLUME}", "Labels")
