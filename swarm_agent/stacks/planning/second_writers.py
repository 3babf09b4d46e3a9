"""Checks a new service that writes to the data of one that has left the stack's files but still runs. Pure.

The new service is either the old one under another name, or its partner from another file, such as a worker.

1. Two database servers are refused, and so is the same image with the same command.
2. Any other pair gets a warning. Host paths count only for images of the same repository.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from swarm_agent.core.objects import kept_volumes
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.databases.server_data import may_be_server
from swarm_agent.core.objects.errors import Conflict, FailedPrecondition
from swarm_agent.core.objects.notices import Notice
from swarm_agent.core.objects.remedies import PRUNE
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.stacks.planning.successors import get_repository

_PER_SERVICE = (".Service.", ".Task.ID", ".Task.Name")  # in templates


def check_second_writers(
    dropped: Collection[ServiceSpec], added: Sequence[ServiceSpec]
) -> dict[str, list[Conflict]]:
    """Return the warnings, each with its conflicts. Raises FailedPrecondition."""
    warnings: dict[str, list[Conflict]] = {}
    for spec, old, found in list_second_writers(dropped, added):
        is_same_program = get_repository(spec) == get_repository(old)
        if not (names := [name for name in found if is_same_program or not name.startswith("/")]):
            continue
        shared = ", ".join(names)
        conflicts = [Conflict("second_writer", "data", name, old.name or "") for name in names]
        if _is_refused(spec, old):
            raise (
                FailedPrecondition(
                    f"service {spec.name} would be a second writer: {shared} is already in use by service "
                    f"'{old.name}', which is not in these files. {_describe_pruning(old, dropped)}. "
                    f"Otherwise give {spec.name} a volume of its own"
                )
                .with_conflicts(*conflicts)
                .with_cause(Cause.SECOND_WRITER, PRUNE)
            )
        warning = (
            f"service {spec.name} shares {shared} with service {old.name}, which is not in these files "
            f"and keeps running. {_describe_pruning(old, dropped)}"
        )
        warnings[Notice(warning, Cause.SECOND_WRITER, PRUNE)] = conflicts
    return warnings


def list_second_writers(
    dropped: Collection[ServiceSpec], added: Sequence[ServiceSpec]
) -> Iterator[tuple[ServiceSpec, ServiceSpec, list[str]]]:
    """Yield each new service that would run beside a dropped one on the same data, with both and the data."""
    for old in filter(_is_running, dropped):
        for spec in filter(_is_running, added):
            if shared := list_shared_data(spec, old):
                yield spec, old, shared


def list_shared_data(spec: ServiceSpec, old: ServiceSpec) -> list[str]:
    """Return the volumes and host paths that both write to."""
    shared = kept_volumes.list_written(spec) & kept_volumes.list_written(old)
    return sorted(name for name in shared if not any(field in name for field in _PER_SERVICE))


def _is_refused(spec: ServiceSpec, old: ServiceSpec) -> bool:
    containers = [defaults.container(one.task_template) for one in (spec, old)]
    are_servers = all(map(may_be_server, containers))
    if get_repository(spec) != get_repository(old):
        return are_servers
    return are_servers or len({(one.command or (), one.args or ()) for one in containers}) == 1


def _describe_pruning(old: ServiceSpec, dropped: Collection[ServiceSpec]) -> str:
    others = sorted(one.name or "" for one in dropped if one is not old)
    also = f", which also removes {', '.join(others)}" if others else ""
    return f"If it replaces {old.name}, {PRUNE}{also}"


def _is_running(spec: ServiceSpec) -> bool:
    return defaults.is_global(spec) or (defaults.is_replicated(spec) and defaults.replicas(spec) > 0)
