"""Finds the changes that a partial deployment holds back, without building, resolving or reading an image.

A service with an unchanged image name is therefore assumed to have its deployed image.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from swarm_agent.core.api.leader.service_rows import with_known_digest
from swarm_agent.core.control.equivalent_specs import keep_stored_spelling
from swarm_agent.core.control.references import dealt_with
from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.errors import UserError
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec import contents
from swarm_agent.core.objects.spec.specs import STACK_LABEL, ServiceSpec, StackSpec
from swarm_agent.core.objects.stored.records import Config, Secret, Service
from swarm_agent.core.store import View
from swarm_agent.stacks.api.stack_draft import find_named, with_ids
from swarm_agent.stacks.deployments.history import with_network_names
from swarm_agent.stacks.deployments.restoration import specs_differ
from swarm_agent.stacks.planning import expected_volumes, selection


def describe_held(view: View, name: str, files: StackSpec, only: Collection[str]) -> Json:
    """Return the key ``HeldChanges`` of a partial deployment. ``view``: the store after that deployment."""
    if not only:
        return {}
    try:
        stack = expected_volumes.fill_labels(view, name, files, {})
        return {"HeldChanges": dict(sorted(_list_changes(view, name, stack, only)))}
    except UserError:  # a fault in what is held back must not fail this deployment
        return {}


def _list_changes(
    view: View, name: str, stack: StackSpec, only: Collection[str]
) -> Iterator[tuple[str, str]]:
    present = {(one.spec.name or "").lower(): one for one in list_services(view, name)}
    for spec in stack.services:
        service = present.pop((spec.name or "").lower(), None)
        if spec.name in only:
            continue
        if service is None:
            yield spec.name or "", "create"
        elif _has_other_spec(view, service, spec) or _has_other_contents(view, name, service, stack):
            yield spec.name or "", "update"
    yield from ((one.spec.name or "", "remove") for one in present.values())


def _has_other_spec(view: View, service: Service, spec: ServiceSpec) -> bool:
    spec = keep_stored_spelling(with_ids(view, with_known_digest(spec, service.spec)[0]), service.spec)
    return specs_differ(with_network_names(view, service.spec), with_network_names(view, spec))


def _has_other_contents(view: View, name: str, service: Service, stack: StackSpec) -> bool:
    """Compare the files with the versions that the service tracks, and otherwise with the newest ones."""
    revision = view.revisions.get(service.revision_id)
    tracked = {ref.owner for ref in dealt_with(view, service.spec)}
    used = {ref.owner: ref.number for ref in (revision.contents if revision else ()) if ref.owner in tracked}
    needed = selection.narrow(name, stack, (service.spec.name or "",))
    for kind, declared in ((Secret, needed.secrets), (Config, needed.configs)):
        for one in declared:
            owner = find_named(view, kind, one.name)
            if owner is None or (owner.spec.labels or {}).get(STACK_LABEL) != name:
                return True
            content = view.contents.get(f"{owner.id}.{used.get(owner.id, owner.number)}")
            if content is None or content.data != contents.decoded(one.data):
                return True
    return False
