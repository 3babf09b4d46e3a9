"""Refuses a service that would start empty in place of one with data, or write beside it. Pure.

The name of a kept volume depends on the service's name and mode, so a change of either loses track of it.
Whether a new service continues a dropped one is unknown, and only the user can decide that.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

from swarm_agent.objects import kept_volumes
from swarm_agent.objects.errors import FailedPrecondition
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.specs import ServiceSpec
from swarm_agent.objects.volumes import list_binds, list_mounts
from swarm_agent.recommended.choice import is_recommended
from swarm_agent.recommended.digests import get_image

_PER_SERVICE = (".Service.", ".Task.ID", ".Task.Name")  # in templates


def check_successors(deployed: Collection[ServiceSpec], wanted: Sequence[ServiceSpec]) -> None:
    """Raise if a service would get a new kept volume at the path of one that its stack stops mounting."""
    names = {(spec.name or "").lower() for spec in wanted}
    existing = {(spec.name or "").lower() for spec in deployed}
    for old in deployed:
        old_name = (old.name or "").lower()
        successors = {old_name} if old_name in names else names - existing
        unmounted = kept_volumes.list_unmounted(old, wanted)
        for spec in (one for one in wanted if unmounted and (one.name or "").lower() in successors):
            if paths := sorted(unmounted.keys() & _list_needed(spec, old)):
                is_global = defaults.is_global(spec)
                volumes = {
                    path: kept_volumes.get_first_volume(mount) if is_global else mount.source or ""
                    for path, mount in unmounted.items()
                    if path in paths
                }
                raise FailedPrecondition(_describe_refusal(spec, old, volumes))


def check_second_writers(dropped: Collection[ServiceSpec], added: Sequence[ServiceSpec]) -> list[str]:
    """Raise if a new service would write to the data of a dropped one that keeps running.

    With Docker's defaults, a service with another repository's image is no rename, so it gets a warning.
    """
    warnings = []
    for old in filter(_is_running, dropped):
        for spec in filter(_is_running, added):
            if shared := _list_shared_data(spec, old):
                warnings.append(
                    f"service {spec.name} would be a second writer: {', '.join(shared)} is already in use by "
                    f"service '{old.name}', which is no longer in the stack's files. Remove it with --prune, "
                    "or add it to the files again"
                )
                if is_recommended(spec) or _get_repository(spec) == _get_repository(old):
                    raise FailedPrecondition(warnings[-1])
    return warnings


def _is_running(spec: ServiceSpec) -> bool:
    return defaults.is_global(spec) or (defaults.is_replicated(spec) and defaults.replicas(spec) > 0)


def _list_shared_data(spec: ServiceSpec, old: ServiceSpec) -> list[str]:
    """Host paths count only for the same program, because unrelated services share sockets and the like."""
    counts_binds = _get_repository(spec) == _get_repository(old)

    def list_written(one: ServiceSpec) -> set[str]:
        mounts = [*list_mounts(one.task_template), *(list_binds(one.task_template) if counts_binds else ())]
        return {kept_volumes.get_first_volume(mount) for mount in mounts if not mount.read_only}

    shared = list_written(spec) & list_written(old)
    return sorted(name for name in shared if not any(field in name for field in _PER_SERVICE))


def _list_needed(spec: ServiceSpec, old: ServiceSpec) -> set[str]:
    """An image that cannot be read is assumed to have the volumes of another tag of its repository."""
    paths = set(kept_volumes.list_kept(spec.name, spec.task_template))
    if kept_volumes.UNREAD_IMAGE in spec.labels and _get_repository(spec) == _get_repository(old):
        assumed = kept_volumes.list_kept(old.name, old.task_template)
        paths.update(kept_volumes.list_unkept(spec.labels, spec.task_template, assumed))
    return paths


def _get_repository(spec: ServiceSpec) -> tuple[str, str]:
    folder, _, name = get_image(spec).partition("@")[0].rpartition("/")
    return folder, name.partition(":")[0]


def _describe_refusal(spec: ServiceSpec, old: ServiceSpec, volumes: dict[str, str]) -> str:
    mounts = ", ".join(f'a volume with name: "{name}" at {path}' for path, name in volumes.items())
    if spec.name == old.name:
        return (
            f"service {spec.name} would start without its data in {', '.join(volumes)}. To keep the data, "
            f"mount {mounts}. To start empty or to change its mode, first run docker service rm {old.name}"
        )
    return (
        f"service {spec.name} would start without the data that {old.name}, which is no longer in the "
        f"stack's files, has in {', '.join(volumes)}. To keep the data, mount {mounts}, and deploy with "
        f"--prune. To start empty, mount a new named volume there, or first run docker service rm {old.name}"
    )
