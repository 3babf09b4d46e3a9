"""Compares the services of a draft with those that it removes or that its client no longer declares. Pure."""

from __future__ import annotations

from collections.abc import Sequence

from swarm_agent.core.objects import ports
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import Conflict, FailedPrecondition
from swarm_agent.core.objects.kept_volumes import complete_spec
from swarm_agent.core.objects.remedies import DropService
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.stacks.planning import expected_volumes
from swarm_agent.stacks.planning.expected_volumes import ImagePaths
from swarm_agent.stacks.planning.second_writers import list_second_writers, list_shared_data
from swarm_agent.stacks.planning.successors import build_refusal, list_empty_starts


def takes_over(old: Service, before: Service | None, after: Service) -> bool:
    """Return whether a change makes a service use data or a port of ``old`` that it has not shared so far."""
    return bool(_list_shared(after, old) - (_list_shared(before, old) if before else set()))


def _list_shared(one: Service, other: Service) -> set[object]:
    """A port in host mode counts too: the swarm accepts it twice, but the new tasks would wait for it."""
    data = list_shared_data(complete_spec(one), complete_spec(other))
    return {*data, *(_list_stated_ports(one.spec) & _list_stated_ports(other.spec))}


def _list_stated_ports(spec: ServiceSpec) -> set[ports.PortKey]:
    stated = (spec.endpoint_spec and spec.endpoint_spec.ports) or ()
    return {(defaults.protocol(one), one.published_port) for one in stated if one.published_port}


def check_new(
    before: View,
    after: View,
    added: Sequence[Service],
    removed: Sequence[Service],
    dropped: Sequence[Service],
    paths: ImagePaths,
) -> None:
    """Raise FailedPrecondition if a new service would lack the data of one that leaves, or write beside it.

    Unlike a service that a stack's files lack, a dropped one is never a partner from another file.
    """
    staying = [complete_spec(one) for one in dropped]
    for spec, old, shared in list_second_writers(staying, [one.spec for one in added]):
        removal = DropService(old.name or "", old.labels.get(STACK_LABEL, ""))
        refusal = FailedPrecondition(
            f"service {spec.name} would write to {', '.join(shared)} at the same time as service {old.name}, "
            f"which is no longer declared. Declare that service again, let pruning remove it, or {removal}"
        )
        conflicts = (Conflict("second_writer", "data", name, old.name or "") for name in shared)
        raise refusal.with_conflicts(*conflicts).with_cause(Cause.SECOND_WRITER, removal)
    leaving = [one for one in (*removed, *dropped) if added and expected_volumes.has_kept(one)]
    if not leaving:
        return
    new = [complete_spec(expected_volumes.expect(before, one.spec, paths)) for one in added]
    ids, names = {one.id for one in (*added, *dropped)}, {one.name for one in new}
    wanted = [*new, *(complete_spec(one) for one in after.services.all() if one.id not in ids)]
    unread = {name for name in paths if paths[name] is None}
    for spec, old, volumes in list_empty_starts([complete_spec(one) for one in leaving], wanted, unread):
        if spec.name in names:
            raise build_refusal(spec, old, volumes)
