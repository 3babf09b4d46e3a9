"""Decides whether the tasks of a group of volumes can all run on a node, and if not, why. Pure.

Moves, failovers, departures, the choice of standbys and all messages about them read ``find_misfit``:

1. A node that the scheduler refuses gets neither a move nor a failover, and is replaced as a standby.
2. A node that lacks a host path which another node has gets no move, and does not become a standby.
3. Any missing image or host path lowers a node's rank, and makes an automatic failover wait.
   For a failover, one that the standby has not confirmed yet lowers its rank too.

A standby is not replaced for a path or an image, because an outage of a registry would then leave none.
"""

from __future__ import annotations

import enum
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

from swarm_agent.core.control.scheduler.feasibility import (
    TEXTS,
    Requirements,
    demand_of,
    options_of,
    preferences_of,
    refusal,
    static_refusal,
)
from swarm_agent.core.control.scheduler.rejections import reasons, refusal_of
from swarm_agent.core.control.scheduler.usage import ClusterUsage, NodeUsage
from swarm_agent.core.control.tasks import at_work
from swarm_agent.core.objects.labels.host_paths import list_paths
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.stored.records import Node, Revision, Service
from swarm_agent.core.objects.volumes import TEMPLATED, list_binds
from swarm_agent.core.store import Store, View
from swarm_agent.core.store.tables import remember
from swarm_agent.data.map import data_map, groups
from swarm_agent.data.map.groups import VolumeUser
from swarm_agent.data.placement.host_paths import build_filter, replace_filter


class MisfitKind(enum.IntEnum):
    """Why a node cannot run a group's tasks, from the mildest reason to the gravest."""

    UNPULLED = 1  # the node has not reported an image yet
    UNCHECKED = 2  # nor a host path
    IMAGE = 3  # the node, a standby, cannot pull it
    PATH = 4  # the node lacks a host path, and the scheduler knows no better one
    PATH_ELSEWHERE = 5  # another node has it
    REFUSED = 6  # any other filter of the scheduler rejects the node


class Misfit(NamedTuple):
    kind: MisfitKind
    text: str


def find_misfit(
    view: View,
    usage: ClusterUsage | None,
    users: Sequence[VolumeUser],
    node: Node,
    moving: Iterable[str] = (),
) -> Misfit | None:
    """Return the gravest reason why one of the slots, or all of them together, cannot run on a node.

    Without ``usage``, the node's state and its other tasks do not count. ``moving``: the ids of further
    services that are about to change nodes, so that an affinity to them does not count.
    """
    slots = _list_slots(view, users)
    if text := _describe_refusal(view, usage, slots, {*moving, *(user.service.id for user in users)}, node):
        return Misfit(MisfitKind.REFUSED, text)
    found = (
        Misfit(kind, _name_slot(user, node, cause))
        for user, revision in slots
        for kind, cause in _list_lacks(view, user, revision, node)
    )
    return max(found, key=lambda one: one.kind, default=None)


def describe_move_refusal(
    view: View,
    usage: ClusterUsage | None,
    users: Sequence[VolumeUser],
    node: Node,
    moving: Iterable[str] = (),
) -> str:
    """Return why data that has a choice must not go to a node, or ""."""
    misfit = find_misfit(view, usage, users, node, moving)
    return misfit.text if misfit and misfit.kind >= MisfitKind.PATH_ELSEWHERE else ""


def is_lacking(view: View, users: Sequence[VolumeUser], node: Node) -> bool:
    """Return whether a node is known to lack something that the slots need."""
    misfit = find_misfit(view, None, users, node)
    return misfit is not None and misfit.kind > MisfitKind.UNCHECKED


@remember
def compute_usage(view: View, node_id: str) -> ClusterUsage:
    """Return the usage of only one node, for messages, which do not have the leader's."""
    usage = ClusterUsage(Store(), ())
    usage.book_change(None, view.nodes.get(node_id))
    for task in view.tasks.by("node", node_id):
        if not task.status.state.terminal and (revision := view.revisions.get(task.revision_id)):
            usage.book_change(None, revision)
            usage.book_change(None, task)
    return usage


def runs_tasks(service: Service) -> bool:
    """Return whether the service has replicas that would start beside their data on another node."""
    spec = service.spec
    return not service.stopped_at and defaults.is_replicated(spec) and bool(defaults.replicas(spec))


def list_images(view: View, service: Service) -> list[str]:
    """Return the images that a standby pulls for a service."""
    revision = view.revisions.get(service.revision_id)
    step = revision.pre_start.image if revision and revision.pre_start else ""
    images = (defaults.container(service.spec.task_template).image, step)
    return list(filter(None, images)) if defaults.is_replicated(service.spec) else []


def list_plain_binds(service: Service) -> list[str]:
    """Return the host paths that a standby checks for a service. The scheduler tracks only labelled ones."""
    binds = list_binds(service.spec.task_template) if defaults.is_replicated(service.spec) else ()
    needed = (
        one.source or "" for one in binds if not (one.bind_options and one.bind_options.create_mountpoint)
    )
    return [path for path in needed if TEMPLATED not in path and path not in list_paths(service.spec.labels)]


def _list_slots(view: View, users: Sequence[VolumeUser]) -> list[tuple[VolumeUser, Revision]]:
    """Return the slots that follow their data, with their revisions."""
    return [
        (user, revision)
        for user in users
        if (revision := view.revisions.get(user.service.revision_id))
        and not defaults.is_global(user.service.spec)
        and user.service.one_off is None
    ]


def _name_slot(user: VolumeUser, node: Node, cause: str) -> str:
    return f"{user.name} cannot run on {node.description.hostname}: {cause}"


def _is_assigned(view: View, user: VolumeUser, node: Node) -> bool:
    return any(at_work(task) and task.node_id == node.id for task in data_map.list_slot_tasks(view, [user]))


def _describe_refusal(
    view: View,
    usage: ClusterUsage | None,
    slots: Sequence[tuple[VolumeUser, Revision]],
    moving: set[str],
    node: Node,
) -> str:
    """Apply the scheduler's filters, except that of host paths. ``moving``: the ids of the services."""
    arriving = []
    for user, revision in slots:
        requirements = demand_of(revision, view)
        static = static_refusal(requirements, node)
        if usage is None and static:
            return _name_slot(user, node, TEXTS[static](1))
        if usage is None or (not static and _is_assigned(view, user, node)):
            continue  # the reservations and ports of an assigned task are counted already
        preferences = replace_filter(preferences_of(revision, user.service, view, usage), None)
        together = tuple(id_ for id_ in preferences.with_hard if id_ not in moving)
        preferences = preferences._replace(held=(), with_hard=together)
        if code := refusal_of(usage, requirements, preferences, node):
            (reason,) = reasons(usage, view, requirements, preferences, {code: 1}, node.id)
            return _name_slot(user, node, reason.best or reason.text)
        arriving.append((user, requirements))
    if usage is None:
        return ""
    return _describe_shortage(view, arriving, node, usage.nodes.get(node.id) or NodeUsage())


def _describe_shortage(
    view: View, arriving: Sequence[tuple[VolumeUser, Requirements]], node: Node, used: NodeUsage
) -> str:
    if not refusal(_sum_reservations(view, arriving), node, used, 0, ""):
        return ""
    names = ", ".join(sorted({user.service.spec.name or "" for user, _ in arriving}))
    host = node.description.hostname
    return f"the tasks of {names} cannot all run on {host}: insufficient resources for their reservations"


def _list_lacks(
    view: View, user: VolumeUser, revision: Revision, node: Node
) -> Iterator[tuple[MisfitKind, str]]:
    """Yield the host paths and images that a slot would miss on a node."""
    service = user.service
    paths = build_filter(view, service, revision, options_of(service).backed_up_paths)
    if paths is not None and node.id not in paths.nodes:
        kind = MisfitKind.UNCHECKED if paths.is_checking else MisfitKind.PATH
        is_elsewhere = paths.nodes and not _is_assigned(view, user, node)
        yield MisfitKind.PATH_ELSEWHERE if is_elsewhere else kind, paths.explain(1)
    if not runs_tasks(service):
        return
    known, is_asked = node.description.standby_needs, _is_asked(view, user, node)
    for kind, unknown, noun, lack, names in (
        (MisfitKind.PATH, MisfitKind.UNCHECKED, "host path", "is missing", list_plain_binds(service)),
        (MisfitKind.IMAGE, MisfitKind.UNPULLED, "image", "cannot be pulled", list_images(view, service)),
    ):
        for name in names:
            if known.get(name) is False:
                yield kind, f"{noun} {name} {lack} there"
            elif is_asked and name not in known:
                yield unknown, f"the node has not confirmed {noun} {name} yet"


def _is_asked(view: View, user: VolumeUser, node: Node) -> bool:
    """Return whether the node reports on the slot's images and host paths, as its standby."""
    volumes = filter(None, map(view.volumes.get, user.mounts))
    return any(one.node_id == node.id and one.snapshot for volume in volumes for one in volume.standbys)


def _sum_reservations(view: View, arriving: Sequence[tuple[VolumeUser, Requirements]]) -> Requirements:
    """Jobs are left out, because they give their reservations back."""
    cpu = memory = 0
    generic: Counter[str] = Counter()
    for user, one in arriving:
        count = _count_tasks(view, user) if defaults.is_replicated(user.service.spec) else 0
        cpu, memory = cpu + count * one.cpu, memory + count * one.memory
        generic.update({kind: count * amount for kind, amount in one.generic if count})
    return Requirements(cpu=cpu, memory=memory, generic=tuple(sorted(generic.items())))


def _count_tasks(view: View, user: VolumeUser) -> int:
    """A service that has no tasks yet is listed with one slot, which stands for all its replicas."""
    replicas = defaults.replicas(user.service.spec)
    is_shared = not all(groups.is_per_replica(user, name) for name in user.mounts)
    is_new = not any(view.tasks.by("service", user.service.id))
    return replicas if is_shared and is_new and user.slot == 1 else min(1, replicas)
