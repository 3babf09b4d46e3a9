"""Gathers the facts about the swarm that the reading of a Compose project depends on."""

from __future__ import annotations

from msgspec.structs import replace

from swarm_agent.access.api.scoped_backend import ScopedBackend
from swarm_agent.core.api.backend import Reader
from swarm_agent.core.objects.labels.options import RECOMMENDED_DEFAULTS, swarm_label
from swarm_agent.core.objects.labels.recommended import DOCKER, RECOMMENDED
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.volumes import list_volume_keys
from swarm_agent.stacks.compose.sources import Sources


def add_swarm_state(backend: Reader, sources: Sources) -> Sources:
    """Needs a manager."""
    cluster = backend.store.cluster
    is_recommended = swarm_label(cluster.spec.labels if cluster else None, RECOMMENDED_DEFAULTS)
    return replace(
        sources,
        swarm_defaults=RECOMMENDED if is_recommended else DOCKER,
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
