"""Refuses service specs that break the rules of their own volume labels, or of those of another writer."""

from __future__ import annotations

from collections.abc import Mapping

from swarm_agent.access.policy.permissions import SHARED_VOLUMES
from swarm_agent.core.control import kept_paths, slot_volumes
from swarm_agent.core.control.changes import NodeRemoval
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.databases.server_data import list_service_data
from swarm_agent.core.objects.errors import FailedPrecondition, InvalidSpec, PermissionDenied
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.labels.backup_scope import NO_BACKUP, PER_VOLUME, READ_PATHS, is_path_volume
from swarm_agent.core.objects.labels.host_paths import BACKUP
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.labels.volume_options import PREFIX, TARGET_LABEL, VolumePolicy
from swarm_agent.core.objects.remedies import FORCE
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL, Mount, ServiceSpec
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.objects.timetable import Timetable
from swarm_agent.core.objects.volumes import classify_mount, is_within, list_binds, list_mounts
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import describe_outsider, find_policy
from swarm_agent.data.backups.control import backups, state_backups
from swarm_agent.data.map import data_map, groups, managed, sharing
from swarm_agent.data.map.groups import VolumeUser
from swarm_agent.data.operations import other_stacks

_REPLICA_ADVICE = (
    "use one replica, or put {{.Task.Slot}} in its name to give each replica a new, empty volume"
)
NO_VOLUME = "the service has no writable mount of a named local volume, and no volume of its image"


def lacks_volume(service: Service) -> bool:
    """Return whether a service has volume labels, but is not known to write to any local volume."""
    if options(service.spec.labels).volume is None:
        return False
    return all(mount.read_only for mount in data_map.resolve_slot(service, 1).mounts.values())


def check_service(view: View, service: Service) -> None:
    """Raises UserError. Two requests can race past this, so the scheduler checks for writers too."""
    state_backups.check_service(view, service)
    policy = options(service.spec.labels).volume
    _check_scope(view, service)
    if policy is None and not list_mounts(service.spec.task_template):
        return
    slots = data_map.list_slots(view, service)
    if policy is not None and (problem := _find_problem(view, service, policy, slots[0])):
        raise InvalidSpec(f"labels {PREFIX}*: {problem}", "Labels")
    written = {name for user in slots for name in user.written if not is_path_volume(name)}
    for other in _list_other_users(view, service, slots):
        if policy is not None:
            _check_other_stack(view, service, slots, other)
        if not (sharing.demands_one_writer(service.spec) or sharing.demands_one_writer(other.spec)):
            continue
        if shared := written & {name for user in data_map.list_slots(view, other) for name in user.written}:
            writer = describe_outsider(view, service.spec.labels, other) or other.spec.name
            raise InvalidSpec(
                f"volume {min(shared)} would have two writers, {writer} and {service.spec.name}, but a "
                f"volume with the labels {PREFIX}* may have only one. Mount it read-only in the other "
                "service"
            ).with_cause(Cause.SECOND_WRITER)
    for name in sorted(written) if groups.is_moving(policy) or groups.is_in_use(view) else ():
        _check_writers(view, service, slots, name)
    other_stacks.check_service(view, service, slots)
    _check_restricted_members(view, service, slots)


def check_node_removal(view: View, removal: NodeRemoval) -> None:
    """Raise FailedPrecondition if the node has the only current copy of a volume."""
    if owned := managed.list_owned_by(view, [removal.node.id]):
        raise FailedPrecondition(
            f"node {removal.node.description.hostname} has the only current copy of volume "
            f"{', '.join(volume.id for volume in owned)}. First move the volume, fail it over, or restore "
            f"it with swarmctl stack restore STACK --lost. To give up the data instead, {FORCE}"
        ).with_cause(Cause.LEAVES_DATA, FORCE)


def is_placed(service: Service) -> bool:
    """Whether its labels keep all writers of a volume on one node."""
    return groups.is_moving(options_of(service).volume) or f"{PREFIX}on-drain" in service.spec.labels


def check_server(view: View, service: Service, images: Mapping[str, ImageFacts]) -> None:
    """Repeat the checks for a second database server with the images' settings. Raises InvalidSpec."""
    user = data_map.list_slots(view, service)[0]
    if problem := _find_second_server(service, {name: user.mounts[name] for name in user.written}, images):
        raise InvalidSpec(f"labels {PREFIX}*: {problem}", "Labels")
    for name in user.written if groups.is_moving(options_of(service).volume) else ():
        _check_one_server(view, service, name, [*data_map.list_writers(view, name), user], images)


def _check_restricted_members(view: View, service: Service, slots: list[VolumeUser]) -> None:
    """A group has one policy and fails over as a whole, so a restricted stack may not join another's."""
    policy = options_of(service).volume
    if not any(view.tables[StackPolicy].all()) or not (groups.is_moving(policy) or groups.is_in_use(view)):
        return
    written = {name for user in slots for name in user.written}
    names = sorted({one for name in written for one in data_map.list_group(view, name, "writers")})
    users = [u for u in data_map.list_group_users(view, names) if u.service.id != service.id] + slots
    writers = {user.service.id: user.service for user in users if set(user.written) & set(names)}
    if len(writers) <= 1 or groups.combine_policies(writers.values()) is None:
        return
    for name in names:
        stacks = {user.service.spec.labels.get(STACK_LABEL, "") for user in users if name in user.mounts}
        writing = {user.service.spec.labels.get(STACK_LABEL, "") for user in users if name in user.written}
        if len(stacks) > 1 and any(other_stacks.is_limited(view, stack, name) for stack in writing):
            shared = f"the shared volume {name}" if name in written else "a shared volume"
            raise PermissionDenied(
                f"refused by a stack policy: {shared} would make a restricted stack move and fail over "
                f"together with another stack. Mount it read-only, or list {SHARED_VOLUMES} under allow in "
                "the restricted stack's policy"
            )


def _check_writers(view: View, service: Service, slots: list[VolumeUser], name: str) -> None:
    """The writers of a volume that moves or fails over must all use one copy, and follow it."""
    stored = data_map.list_writers(view, name)
    writers = [user for user in stored if user.service.id != service.id]
    writers += [user for user in slots if name in user.written]
    was_moving = groups.is_moving(data_map.find_policy(view, name))
    services = list({user.service.id: user.service for user in writers}.values())
    if not any(groups.is_moving(options_of(one).volume) for one in services) and not (
        was_moving and all(user.service.id != service.id for user in stored)
    ):
        return
    _check_one_server(view, service, name, writers, {})
    if groups.is_per_replica(writers[-1], name) and len(services) == 1:
        return
    problem = _find_straggler(services) or sharing.find_conflict(view, services)
    if not problem and not was_moving and (split := sharing.find_split(view, name, writers)):
        problem = f"{split}: merge their files into one copy, and choose it for each with swarmctl volume use"
    if not problem:
        return
    if any(describe_outsider(view, service.spec.labels, other) for other in services):
        problem = "one of them belongs to another stack, and cannot share a node with this service"
    raise InvalidSpec(
        f"all services that write to volume {name} must run on one node, because it can move or has "
        f"standbys, but {problem}"
    )


def _check_one_server(
    view: View,
    service: Service,
    name: str,
    writers: list[VolumeUser],
    images: Mapping[str, ImageFacts],
) -> None:
    """An unknown image may be a database's helper, so only recognized servers count."""
    found = {
        user.service.id: {
            (data.product, data.path)
            for data in list_service_data(user.service, images)
            if data.product and data.source == user.mounts[name].source
        }
        for user in writers
    }
    own = found.pop(service.id)
    for other in (user.service for user in writers if own & found.get(user.service.id, set())):
        writer = describe_outsider(view, service.spec.labels, other) or other.spec.name
        raise InvalidSpec(
            f"{writer} and {service.spec.name} would run two database servers on volume {name}, which "
            "corrupts it: give each its own volume"
        ).with_cause(Cause.SECOND_WRITER)


def _find_second_server(
    service: Service, written: Mapping[str, Mount], images: Mapping[str, ImageFacts]
) -> str:
    """All writers run on one node, so two tasks of a database would open the same files."""
    sources = {data.source for data in list_service_data(service, images)}
    has_replicas = defaults.replicas(service.spec) > 1 or options_of(service).autoscaling is not None
    for name, mount in written.items():
        text = f"two database servers would corrupt volume {name}"
        if mount.source in sources and sharing.starts_first(service.spec):
            return f"{text}: use the order stop-first"
        if mount.source in sources and has_replicas and ".Task.Slot" not in (mount.source or ""):
            return f"{text}: {_REPLICA_ADVICE}"
    return ""


def _find_straggler(services: list[Service]) -> str:
    for service in services:
        if defaults.is_global(service.spec):
            return f"{service.spec.name} is global: mount the volume read-only there, or make it replicated"
        if not slot_volumes.is_tracked(service) and not defaults.is_job(service.spec):
            return (
                f"{service.spec.name} does not follow its volumes to their node: remove its label "
                "volume-affinity"
            )
        if options_of(service).backed_up_paths:
            return f"{service.spec.name} backs up a host path, which cannot move: make it a named volume"
    return ""


def _list_other_users(view: View, service: Service, slots: list[VolumeUser]) -> list[Service]:
    """Return the other services with named volumes that may mount what these slots write to."""
    names = sorted({name for user in slots for name in user.written})
    found = {other.id: other for name in names for other, _ in data_map.list_candidates(view, name)}
    return [one for one in found.values() if one.id != service.id and list_mounts(one.spec.task_template)]


def _check_other_stack(view: View, service: Service, slots: list[VolumeUser], other: Service) -> None:
    """Only one writer's settings apply to a volume, so no stack may divert or reduce another's backups."""
    labels = (service.spec.labels, other.spec.labels)
    if labels[0].get(STACK_LABEL) == labels[1].get(STACK_LABEL) or options(labels[1]).volume is None:
        return
    own, theirs = _list_repositories(view, slots), _list_repositories(view, data_map.list_slots(view, other))
    is_restricted = any(find_policy(view, one) for one in labels)
    for name in sorted(own.keys() & theirs.keys()):
        if is_restricted or own[name] != theirs[name]:
            writer = describe_outsider(view, service.spec.labels, other) or other.spec.name
            raise InvalidSpec(
                f"volume {name} is already backed up by {writer}. For this service, set the volume to false "
                f"in x-swarm-backup, or list it in the label {NO_BACKUP}",
                "Labels",
            )


def _list_repositories(view: View, slots: list[VolumeUser]) -> dict[str, str]:
    return {
        name: backup.repository
        for user in slots
        for name in user.written
        if (backup := backups.resolve_volume_policy(view, user.service, name, user.mounts[name]))
    }


def _check_scope(view: View, service: Service) -> None:
    """Refuse the labels that would have no effect."""
    spec, wanted = service.spec, options(service.spec.labels)
    if wanted.backups_per_volume is not None and backups.build_policy(view, service) is None:
        raise InvalidSpec(f"label {PER_VOLUME} needs {TARGET_LABEL}, or a repository", "Labels")
    if unlisted := set(wanted.backed_up_read_paths).difference(wanted.backed_up_paths):
        raise InvalidSpec(f"label {READ_PATHS}: {min(unlisted)} is not in the label {BACKUP}", "Labels")
    for path in wanted.backed_up_paths:
        mounts = [mount for mount in list_binds(spec.task_template) if is_within(mount.source, path)]
        if not mounts:
            raise InvalidSpec(f"label {BACKUP}: the service has no bind mount of {path}", "Labels")
        if wanted.volume and (wanted.volume.standbys or wanted.volume.on_drain == "move"):
            raise InvalidSpec(
                f"label {BACKUP}: {path} cannot move with the service's volumes: make it a named volume",
                "Labels",
            )


def _find_problem(view: View, service: Service, policy: VolumePolicy, user: VolumeUser) -> str:
    spec = service.spec
    backup = backups.build_policy(view, service)
    if backup is not None and backup.schedule:
        Timetable.parse(backup.schedule, backup.timezone)
    written = {name: mount for name, mount in user.mounts.items() if not mount.read_only}
    if sharing.demands_one_writer(spec) and (problem := _find_second_writer(spec, written)):
        return problem
    if groups.is_moving(policy) and (problem := _find_immovable(user, written)):
        return problem
    if is_placed(service) and (problem := _find_second_server(service, written, {})):
        return problem
    if not written:
        return "" if _may_get_volume(view, service) else NO_VOLUME
    if all(classify_mount(mount).digest for mount in written.values()):
        return f"volume {min(written)} has driver options, so its data is stored outside Docker"
    return backups.find_problem(view, service, backup, written) if backup else ""


def _may_get_volume(view: View, service: Service) -> bool:
    """Return whether nodes may keep a volume of the image. A task of that image would have reported one."""
    if not kept_paths.keeps_volumes(view, service) or "all" in options(service.spec.labels).ephemeral_volumes:
        return False
    stored = view.services.get(service.id)
    if stored is None or service.kept_paths or options(stored.spec.labels).volume is not None:
        return True
    has_run = any(task.ready for task in view.tasks.by("service", service.id))
    return not (has_run and defaults.get_image(stored.spec) == defaults.get_image(service.spec))


def _find_immovable(user: VolumeUser, written: Mapping[str, Mount]) -> str:
    if defaults.is_global(user.service.spec):
        return f"the service must be replicated, not {defaults.mode(user.service.spec)}"
    for name, mount in written.items():
        if classify_mount(mount).digest:
            return f"volume {name} has driver options, so its data is stored outside Docker"
    return ""


def _find_second_writer(spec: ServiceSpec, written: Mapping[str, Mount]) -> str:
    """Apply the rules of dump commands."""
    if defaults.mode(spec) != "replicated":
        return f"the service must be replicated, not {defaults.mode(spec)}"
    if written and sharing.starts_first(spec):
        return "with the order start-first, a volume would have two writers"
    for name, mount in written.items():
        if defaults.replicas(spec) > 1 and ".Task.Slot" not in (mount.source or ""):
            return f"volume {name} allows one writer: {_REPLICA_ADVICE}"
        if classify_mount(mount).digest:
            return f"volume {name} has driver options, so its data is stored outside Docker"
    return ""
