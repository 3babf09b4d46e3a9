"""What a stack's draft reports about a changed service, and which versions of its files it keeps. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import msgspec

from swarm_agent.core.control.references import dealt_with, references
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.diff import FieldChange, service_diff
from swarm_agent.core.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.core.objects.stored.records import Revision, Service
from swarm_agent.core.store import View
from swarm_agent.stacks.deployments.history import with_network_names
from swarm_agent.stacks.planning.entry_changes import compare_entries, format_version_path


def describe_fields(
    view: View, before: ServiceSpec, after: ServiceSpec, fields: Sequence[FieldChange]
) -> list[Json]:
    """Return the changed ``fields`` with the names of networks, unless only their ids differ."""
    if any(".Networks" in one.path for one in fields):
        named = service_diff(with_network_names(view, before), with_network_names(view, after))
        fields = named if any(".Networks" in one.path for one in named) else fields
    return list(map(msgspec.to_builtins, fields))


def describe_entries(view: View, before: ServiceSpec, after: ServiceSpec, fields: list[Json]) -> Json:
    """Return the key ``Entries`` of a change, if it has any."""
    entries = compare_entries(with_network_names(view, before), with_network_names(view, after), fields)
    return {"Entries": entries} if entries else {}


def list_version_changes(view: View, service: Service, new: Revision) -> Iterator[Json]:
    """Show the versions of secrets and configs like fields, because a spec does not have them."""
    before, after = _get_versions(view.revisions.get(service.revision_id)), _get_versions(new)
    for ref in dict.fromkeys(references(defaults.container(new.template))):
        if before.get(ref.owner, after[ref.owner]) != after[ref.owner]:
            path = format_version_path(ref.kind, ref.name)
            yield {"Path": path, "Before": before[ref.owner], "After": after[ref.owner]}


def choose_declared_versions(
    view: View, service: Service, spec: ServiceSpec, stack: StackSpec
) -> dict[str, int]:
    """Return the versions that have the stack's files, for a service that a rollback has left on older ones.

    It keeps a version with the same data, so that deploying the restored files replaces no task.
    """
    declared = {"secret": {s.name for s in stack.secrets}, "config": {c.name for c in stack.configs}}
    present, chosen = _get_versions(view.revisions.get(service.revision_id)), {}
    for ref in dealt_with(view, spec):
        owner = view.secrets.get(ref.owner) or view.configs.get(ref.owner)
        if owner is not None and owner.spec.name in declared[type(owner).__name__.lower()]:
            used, newest = (
                view.contents.get(f"{ref.owner}.{n}") for n in (present.get(ref.owner), ref.number)
            )
            chosen[ref.owner] = used.number if used and newest and used.data == newest.data else ref.number
    return chosen


def _get_versions(revision: Revision | None) -> dict[str, int]:
    return {ref.owner: ref.number for ref in revision.contents} if revision is not None else {}
