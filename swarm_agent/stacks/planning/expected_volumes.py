"""Predicts which volumes nodes will keep for the services of a deployment. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec.structs import replace

from swarm_agent.core.control import kept_paths
from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.data.backups.control import stack_labels
from swarm_agent.data.failover import stack_standbys
from swarm_agent.stacks.deployments.history import list_awaited

ImagePaths = Mapping[str | None, tuple[str, ...] | None]
"""Where images have data, by service name; None if one could not be read."""

_UNREAD = ("/unread",)


def has_kept(service: Service) -> bool:
    return bool(service.kept_paths or kept_volumes.list_kept(service.spec.name, service.spec.task_template))


def _find(view: View, spec: ServiceSpec) -> Service | None:
    return next(view.services.by("name", (spec.name or "").lower()), None)


def _has_started(view: View, spec: ServiceSpec) -> bool:
    stored = _find(view, spec)
    return stored is not None and any(task.status.started_at for task in view.tasks.by("service", stored.id))


def list_lasting(view: View, stack: str, specs: Sequence[ServiceSpec]) -> list[ServiceSpec]:
    """Return the services that keep volumes, as ``kept_paths`` will decide once all of them exist."""
    awaited = list_awaited(stack, specs)

    def is_migration(spec: ServiceSpec) -> bool:
        may_end, stored = defaults.restart(spec.task_template).condition != "any", _find(view, spec)
        return may_end and (spec.name or "").lower() in awaited and not (stored and stored.image_paths)

    return [spec for spec in specs if not (defaults.is_job(spec) or is_migration(spec))]


def expect(view: View, spec: ServiceSpec, paths: ImagePaths) -> Service:
    """Return as much of the future service as its kept volumes depend on."""
    stored, found = _find(view, spec), paths.get(spec.name) or ()
    if stored is None:
        return kept_paths.record(view, Service(id="", spec=spec), found)
    return kept_paths.record_change(view, stored, replace(stored, spec=spec), found)


def complete(view: View, name: str, stack: StackSpec, paths: ImagePaths) -> StackSpec:
    """Return the stack with the mounts that nodes will add."""
    lasting = {spec.name for spec in list_lasting(view, name, stack.services)}
    services = (
        kept_volumes.complete_spec(expect(view, spec, paths)) if spec.name in lasting else spec
        for spec in stack.services
    )
    return replace(stack, services=tuple(services))


def fill_labels(view: View, name: str, stack: StackSpec, paths: ImagePaths) -> StackSpec:
    """Return the stack with the labels that its backups and standbys stand for. Raises InvalidSpec.

    So that no volume lacks them, a service also gets them while its first image cannot be read.
    """
    unread = [spec for spec in stack.services if paths.get(spec.name, ()) is None]
    assumed = {**paths, **{spec.name: _UNREAD for spec in unread if not _has_started(view, spec)}}
    labelled = stack_standbys.fill_labels(
        name, stack_labels.fill_labels(complete(view, name, stack, assumed))
    )
    pairs = zip(stack.services, labelled.services, strict=True)
    return replace(labelled, services=tuple(replace(spec, labels=one.labels) for spec, one in pairs))
