"""Gathers what ``recommended.table`` needs from the swarm, for stacks and for single services."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.api.backend import Reader
from swarm_agent.api.identities.scoped_backend import ScopedBackend
from swarm_agent.api.service_images.facts import read_image_facts
from swarm_agent.compose.sources import Sources
from swarm_agent.objects.images import is_uploaded
from swarm_agent.objects.labels.options import DEFAULTS
from swarm_agent.objects.spec.specs import ServiceSpec, StackSpec
from swarm_agent.objects.spec.stack_errors import name_errors
from swarm_agent.objects.stored.policy_records import StackPolicy
from swarm_agent.objects.volumes import list_volume_keys
from swarm_agent.recommended import choice, table
from swarm_agent.recommended.digests import get_image
from swarm_agent.recommended.table import ServiceFacts
from swarm_agent.store import View


def find_swarm_choice(view: View) -> str:
    return choice.get_swarm_choice(view.cluster.spec.labels if view.cluster else None)


def add_swarm_state(backend: Reader, sources: Sources) -> Sources:
    """Return the sources with what the defaults of a stack depend on. Needs a manager."""
    return replace(
        sources,
        swarm_defaults=find_swarm_choice(backend.store),
        attachable={one.spec.name or "": bool(one.spec.attachable) for one in backend.store.networks.all()},
        volumes=_list_volumes(backend),
        sees_all_volumes=not isinstance(backend, ScopedBackend),
        policies=frozenset(policy.id for policy in backend.store.tables[StackPolicy].all()),
    )


def _list_volumes(backend: Reader) -> frozenset[str]:
    """Return the volumes that exist or are in use. A deployer gets its own, and those of its policies."""
    names = {volume.id for volume in backend.store.volumes.all()}
    for node in backend.store.nodes.all():
        names.update(node.description.volumes, node.description.volume_details or ())
    if isinstance(backend, ScopedBackend) and backend.identity.role == "deployer":
        listed = {name for policy in backend.store.tables[StackPolicy].all() for name in policy.spec.volumes}
        names |= listed & _list_volumes(backend.unscoped)
    return frozenset(names.union(*map(list_volume_keys, backend.store.services.all())))


def find_stored(view: View, spec: ServiceSpec) -> ServiceSpec | None:
    return next((one.spec for one in view.services.by("name", (spec.name or "").lower())), None)


async def fill_stack(backend: Reader, stack: StackSpec, *, is_plan: bool) -> StackSpec:
    """Return the stack with the defaults that the labels of its services select."""
    services = []
    for spec in stack.services:
        with name_errors("service", spec):
            has_choice = DEFAULTS in spec.labels
            services.append(await fill_service(backend, spec, is_plan=is_plan) if has_choice else spec)
    return replace(stack, services=tuple(services))


async def fill_service(backend: Reader, spec: ServiceSpec, *, is_plan: bool = False) -> ServiceSpec:
    """A plan does not upload its builds, so it assumes that they have the volumes of the previous build."""
    stored = find_stored(backend.store, spec)
    volumes = await read_image_volumes(backend, spec)
    if volumes is None and is_plan and is_uploaded(get_image(spec)):
        volumes = (stored and await read_image_volumes(backend, stored)) or ()
    return table.fill(spec, ServiceFacts(stored, volumes))


async def read_image_volumes(backend: Reader, spec: ServiceSpec) -> tuple[str, ...] | None:
    """Return the ``VOLUME`` paths of an uploaded image; None if they are unknown or no row needs them.

    An engine may know those of a registry's image, but only after a pull: a repeated deployment would then
    differ from the first.
    """
    name = get_image(spec)
    if not (choice.is_recommended(spec) and is_uploaded(name) and table.may_start_first(spec)):
        return None
    facts = (await read_image_facts(backend, [spec])).get(name)
    return None if facts is None else facts.volumes
