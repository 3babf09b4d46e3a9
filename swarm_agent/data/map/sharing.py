"""Decides whether a volume may have several writers, and whether they share one copy. Pure.

A volume of one name is a separate copy on each node. Its writers are *split*, so that it is neither pinned
nor backed up, if the first of these rules finds more than one node:

1. A writer's spec keeps its replicas, or another writer, off its node.
2. No node meets the constraints of all writers.
3. The writers use, or last used, copies on different nodes. A global service uses each node that suits it.

The writers of a volume in the pool are never split, because they run only on its owner.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from operator import attrgetter

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.names import meant
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.control.tasks import at_work, get_mounts, lost_node
from swarm_agent.core.objects.labels.backup_scope import is_path_volume
from swarm_agent.core.objects.labels.volume_options import GROUP_LABEL, PREFIX, BackupPolicy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.spec.specs import ServiceSpec
from swarm_agent.core.objects.stored.records import Service, Task, VolumeClaim
from swarm_agent.core.objects.volumes import has_copy, needs_several_nodes
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import find_policy
from swarm_agent.data.map import claims
from swarm_agent.data.map.groups import VolumeUser

_BACKUP = f"{PREFIX}backup."


def demands_one_writer(spec: ServiceSpec) -> bool:
    """Return whether a service's labels allow only one writer, as a dump command does."""
    return f"{_BACKUP}command" in spec.labels


def _has_only_backups(spec: ServiceSpec) -> bool:
    return all(label.startswith(_BACKUP) for label in spec.labels if label.startswith(PREFIX))


def is_exclusive(view: View, name: str, writers: Sequence[VolumeUser]) -> bool:
    """Return whether only one task may write at a time, which also keeps one-off tasks from writing.

    A single writer has that guarantee unless it has only a ``standby-group``, or backups that need no stop.
    """
    if is_path_volume(name) or is_shared_without_labels(view, name, writers):
        return False
    if not allows_several(writers):
        return True
    spec = writers[0].service.spec
    is_stopped = spec.labels.get(f"{_BACKUP}consistency") == "stop"
    is_open = GROUP_LABEL in spec.labels or _has_only_backups(spec)
    return not has_several(writers) and (is_stopped or not is_open)


def allows_several(writers: Sequence[VolumeUser]) -> bool:
    """Return whether the writers have volume labels, and none that allow only one writer."""
    services = _list_services(writers)
    is_labelled = any(options_of(service).volume for service in services)
    return is_labelled and not any(demands_one_writer(service.spec) for service in services)


def is_shared_without_labels(view: View, name: str, writers: Sequence[VolumeUser]) -> bool:
    """Return whether several writers without volume labels use one copy, and would all follow it."""
    if len(writers) <= 1:
        return False
    is_plain = all(
        slot_volumes.is_tracked(one) and not options_of(one).volume for one in _list_services(writers)
    )
    return is_plain and not find_split(view, name, writers)


def has_several(writers: Sequence[VolumeUser]) -> bool:
    """Return whether the specs let two tasks write at once."""
    return len(writers) > 1 or any(
        defaults.mode(user.service.spec) != "replicated" or starts_first(user.service.spec)
        for user in writers
    )


def is_joint(view: View, *backed_up: tuple[VolumeUser, BackupPolicy]) -> bool:
    """Return whether volumes can have one backup: they have equal settings, and the same stack policy."""
    key = attrgetter("consistency", "repository", "secret", "env_secret", "schedule", "timezone")
    stacks = (find_policy(view, user.service.spec.labels) for user, _ in backed_up)
    return len({key(backup) for _, backup in backed_up}) == len({one and one.id for one in stacks}) == 1


def starts_first(spec: ServiceSpec) -> bool:
    configs = (spec.update_config, spec.rollback_config)
    return any(config and config.order == "start-first" for config in configs)


def find_split(view: View, name: str, writers: Sequence[VolumeUser]) -> str:
    """Return why the writers do not share one copy of the volume; "" if they do."""
    services = _list_services(writers)
    if len(writers) <= 1 and not any(defaults.is_global(service.spec) for service in services):
        return ""
    if (volume := view.volumes.get(name)) and volume.replicated:
        return ""
    if reason := find_conflict(view, services):
        return f"each node has its own copy, and {reason}"
    hosts = sorted(claims.make_copy(view, id_).hostname for id_ in _list_nodes(view, name, writers))
    if len(hosts) <= 1:
        return ""
    return f"its writers use separate copies on {join_names(hosts)}"


def _list_services(writers: Sequence[VolumeUser]) -> list[Service]:
    return list({user.service.id: user.service for user in writers}.values())


def find_conflict(view: View, services: Sequence[Service]) -> str:
    """Return why the services cannot share a node, by rules 1 and 2; "" if they can."""
    names = {(service.spec.name or "").lower() for service in services}
    for service in services:
        apart = (one.service for one in options_of(service).affinities if one.hard and not one.together)
        others = {full.lower() for one in apart for full in meant(service, one)}
        if needs_several_nodes(service.spec) or (others & names) - {(service.spec.name or "").lower()}:
            return f"the tasks of {service.spec.name} cannot all run on the node of the other writers"
    constraints = [found for one in services if (found := defaults.constraints(one.spec.task_template))]
    if len(constraints) <= 1:
        return ""
    suitable = [{node.id for node in view.nodes.all() if node_matches(one, node)} for one in constraints]
    is_disjoint = all(suitable) and not set.intersection(*suitable)
    return "no node meets the constraints of all its writers" if is_disjoint else ""


def _list_nodes(view: View, name: str, writers: Sequence[VolumeUser]) -> set[str]:
    """Apply rule 3."""
    slots = {(user.service.spec.name, user.slot) for user in writers}
    own = [claim for claim in view.volume_claims.by("volume", name) if (claim.service, claim.slot) in slots]
    nodes = {claim.current.node_id for claim in own}
    if len(nodes) > 1:  # a stored claim may lag behind a host that has joined again
        nodes = {(claims.refresh(view, claim) or claim).current.node_id for claim in own}
    for service in _list_services(writers):
        if defaults.is_global(service.spec):
            nodes.update(_list_global_nodes(view, name, service))
            continue
        for task in view.tasks.by("service", service.id):
            is_new = task.node_id and task.node_id not in nodes and at_work(task)
            if is_new and name in get_mounts(view, task) and not _is_leaving(own, task):
                nodes.add(task.node_id)
    return nodes


def _is_leaving(own: Sequence[VolumeClaim], task: Task) -> bool:
    """Return whether an operator has chosen another copy for the task's slot."""
    return any(
        claim.pending and (claim.service, claim.slot) == (task.service_name, task.slot) for claim in own
    )


def _list_global_nodes(view: View, name: str, service: Service) -> Iterator[str]:
    """A lost node counts while it has a copy that was in use, unless a restore is to replace that."""
    constraints, volume = defaults.constraints(service.spec.task_template), view.volumes.get(name)
    nodes = [node for node in view.nodes.all() if node_matches(constraints, node)]
    holders = {node.id for node in nodes if has_copy(node, name)}
    if volume is not None:
        holders -= {copy.node_id for copy in volume.copies if copy.name == name}
        if holders == {volume.owner} or is_path_volume(name):
            holders = set()
    return (node.id for node in nodes if not lost_node(node) or node.id in holders)
