"""Refuses a service that would start empty in place of one with data. Pure.

The name of a kept volume depends on the service's name and mode, so a change of either loses track of it.
Whether a new service continues a dropped one is unknown, and only the user can decide that.
All specs have the mounts that nodes add. ``unread`` has the names of services whose images are unknown.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterator, Sequence

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import Conflict, FailedPrecondition
from swarm_agent.core.objects.remedies import PRUNE, AnyRemedy, DropService, MountVolume
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import get_image
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec


def check_successors(
    deployed: Collection[ServiceSpec], wanted: Sequence[ServiceSpec], unread: Container[str | None]
) -> None:
    """Raise if a service would get a new kept volume at the path of one that its stack stops mounting."""
    for spec, old, volumes in list_empty_starts(deployed, wanted, unread):
        raise build_refusal(spec, old, volumes)


def list_empty_starts(
    deployed: Collection[ServiceSpec], wanted: Sequence[ServiceSpec], unread: Container[str | None]
) -> Iterator[tuple[ServiceSpec, ServiceSpec, dict[str, str]]]:
    """Yield each such service, the one that has the data, and the volumes that it should mount, by path."""
    names = {(spec.name or "").lower() for spec in wanted}
    existing = {(spec.name or "").lower() for spec in deployed}
    for old in deployed:
        old_name = (old.name or "").lower()
        successors = {old_name} if old_name in names else names - existing
        unmounted = kept_volumes.list_unmounted(old, wanted)
        for spec in (one for one in wanted if unmounted and (one.name or "").lower() in successors):
            if paths := sorted(unmounted.keys() & _list_needed(spec, old, unread)):
                is_global = defaults.is_global(spec)
                volumes = {
                    path: kept_volumes.get_first_volume(mount) if is_global else mount.source or ""
                    for path, mount in unmounted.items()
                    if path in paths
                }
                yield spec, old, volumes


def _list_needed(spec: ServiceSpec, old: ServiceSpec, unread: Container[str | None]) -> set[str]:
    """An image that cannot be read is assumed to have the volumes of another tag of its repository."""
    paths = set(kept_volumes.list_kept(spec.name, spec.task_template))
    if spec.name in unread and get_repository(spec) == get_repository(old):
        assumed = kept_volumes.list_kept(old.name, old.task_template)
        paths.update(kept_volumes.list_unkept(spec.labels, spec.task_template, assumed))
    return paths


def get_repository(spec: ServiceSpec) -> tuple[str, str]:
    folder, _, name = get_image(spec).partition("@")[0].rpartition("/")
    return folder, name.partition(":")[0]


def build_refusal(spec: ServiceSpec, old: ServiceSpec, volumes: dict[str, str]) -> FailedPrecondition:
    """``volumes``: those that ``spec`` should mount, by path."""
    stack, paths = spec.labels.get(STACK_LABEL, ""), ", ".join(volumes)
    keeping: list[AnyRemedy] = [
        MountVolume(spec.name or "", one, path, stack) for path, one in volumes.items()
    ]
    removal = DropService(old.name or "", old.labels.get(STACK_LABEL, ""))
    if spec.name == old.name:
        cause, empty = f"its data in {paths}", f" or to change its mode, {removal}"
    else:
        gone = "no longer in the stack's files" if stack else "being removed"
        cause = f"the data in {paths}. That data belongs to {old.name}, which is {gone}"
        empty = f", mount a new named volume there, or {removal}"
        keeping += [PRUNE] if stack else []
    refusal = FailedPrecondition(
        f"service {spec.name} would start without {cause}. To keep the data, "
        f"{', and '.join(map(str, keeping))}. To start empty{empty}"
    )
    conflicts = (Conflict("empty_start", "data", path, old.name or "") for path in sorted(volumes))
    return refusal.with_conflicts(*conflicts).with_cause(Cause.EMPTY_START, *keeping, removal)
