"""The named volumes of all nodes, as the API shows them."""

from __future__ import annotations

from collections import defaultdict
from typing import Literal

import msgspec

from swarm_agent.api.answers import ApiAnswer
from swarm_agent.control.volumes import claims
from swarm_agent.objects.records import VolumeClaim
from swarm_agent.objects.volumes import is_shared, list_mounts
from swarm_agent.store import Store

CopyState = Literal["current", "previous", "unused", "shared"]


class VolumeCopyView(ApiAnswer, frozen=True, kw_only=True):
    """A volume on one node. ``Services`` use it, used it last, or left it behind."""

    node_id: str = msgspec.field(name="NodeID")
    node: str
    state: CopyState
    services: list[str]


class VolumeClaimView(ApiAnswer, frozen=True, kw_only=True):
    """The copy that a slot uses. ``Pending``: it was chosen, and no task has run on it yet."""

    service: str
    slot: int
    node_id: str = msgspec.field(name="NodeID")
    node: str
    pending: bool
    deleted: bool
    previous: list[str]


class SwarmVolumeView(ApiAnswer, frozen=True, kw_only=True):
    name: str
    copies: list[VolumeCopyView]
    claims: list[VolumeClaimView]
    warnings: list[str]


def show_claim(claim: VolumeClaim) -> VolumeClaimView:
    return VolumeClaimView(
        service=claim.service,
        slot=claim.slot,
        node_id=claim.current.node_id,
        node=claim.current.hostname,
        pending=claim.pending,
        deleted=claim.current.deleted,
        previous=[copy.hostname for copy in claim.previous],
    )


def list_volumes(store: Store) -> list[SwarmVolumeView]:
    copies = _list_copies(store)
    found = []
    for name in sorted({*copies, *store.volume_claims.keys("volume")}):
        rows = sorted(store.volume_claims.by("volume", name), key=lambda c: (c.service, c.slot))
        warnings = [f"{c.service}.{c.slot}: {claims.format_warning([c])}" for c in rows if c.previous]
        shown = [show_claim(claim) for claim in rows]
        found.append(SwarmVolumeView(name=name, copies=copies[name], claims=shown, warnings=warnings))
    return found


def _list_copies(store: Store) -> defaultdict[str, list[VolumeCopyView]]:
    current = _list_running(store)
    previous: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for claim in store.volume_claims.all():
        current[claim.volume, claim.current.node_id].add(claim.service)
        for copy in claim.previous:
            previous[claim.volume, copy.node_id].add(claim.service)
    found: defaultdict[str, list[VolumeCopyView]] = defaultdict(list)
    for node in sorted(store.nodes.all(), key=lambda n: (n.description.hostname, n.id)):
        for name in {*node.description.volumes, *(node.description.volume_details or ())}:
            users, former = current[name, node.id], previous[name, node.id]
            state: CopyState = "current" if users else "previous" if former else "unused"
            found[name].append(
                VolumeCopyView(
                    node_id=node.id,
                    node=node.description.hostname,
                    state="shared" if is_shared(node, name) else state,
                    services=sorted(users | former),
                )
            )
    return found


def _list_running(store: Store) -> defaultdict[tuple[str, str], set[str]]:
    """Service names by volume and node id, including services that have no claims, such as global ones."""
    found: defaultdict[tuple[str, str], set[str]] = defaultdict(set)
    for service_id in {r.service_id for r in store.revisions.all() if list_mounts(r.template)}:
        for task in store.tasks.by("service", service_id):
            for name in claims.get_mounts(store, task) if task.ready or task.preset else ():
                found[name, task.node_id].add(task.service_name)
    return found
