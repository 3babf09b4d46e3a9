"""Keeps a restricted stack from reaching other stacks through a volume that they share. Pure.

A policy's ``volumes`` lets a stack read and write a volume. If a service of another stack mounts it too, the
stack needs the permission ``shared-volumes`` for a spec that:

1. Moves the volume on a drain, or replicates it. Either stops the volume's other tasks.
2. Stops the volume's tasks for a backup.
3. Backs up what the other stack writes.
4. Writes to a copy on another node, which ends the other stack's backups.
5. May take over ten minutes to stop, while the other stack's tasks wait for their backup or move.

A volume with the stack's prefix is its own, even if another stack mounts it. A change is refused
only for the effects that it adds or alters, so a stack that already has one can still be deployed.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from swarm_agent.access.policy.permissions import SHARED_VOLUMES
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.objects.errors import PermissionDenied
from swarm_agent.core.objects.labels.backup_scope import NO_BACKUP
from swarm_agent.core.objects.labels.volume_options import PREFIX, BackupPolicy
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.core.store.policies import get_policy
from swarm_agent.data.backups.control import backups
from swarm_agent.data.map import data_map, managed, sharing
from swarm_agent.data.map.groups import VolumeUser

_MOVE = "would move {} on a drain", f"set {PREFIX}on-drain to wait"
_REPLICATE = (
    "would replicate {}",
    f"remove the label {PREFIX}standbys, or set the volume to false in x-swarm-standbys",
)
_STOP = "would stop the tasks that use {} for each backup", f"list the volume in the label {NO_BACKUP}"
_BACK_UP = "would back up {}", f"set the volume to false in x-swarm-backup, or list it in {NO_BACKUP}"
_SPLIT = "would end the backups of {} by writing to a copy on another node", "mount the volume read-only"

_DELAY = "would delay the backups or moves of {}", "set stop_grace_period and the label drain to at most 10m"
_MAX_STOP = 10 * defaults.MINUTE


class _Effect(NamedTuple):
    stack: str  # the restricted one
    volume: str
    kind: tuple[str, str]  # its description and its remedy
    other: str  # the affected stack; "": services without one
    settings: object = None

    def describe(self, subject: str) -> str:
        """The other stack is not named, because a deployer may read this."""
        what = self.kind[0].format(f"the shared volume {self.volume}")
        return (
            f"{subject} {what}, and a service of another stack needs that volume: {self.kind[1]}, or list "
            f"{SHARED_VOLUMES} under allow in the policy of stack {self.stack}"
        )


def check_service(view: View, service: Service, slots: Sequence[VolumeUser]) -> None:
    """Raise PermissionDenied if a new spec gives a restricted stack an effect on another one.

    The spec can also be that of the other stack, whose service would then be stopped.
    """
    stack = _get_stack(service)
    listed = {name for policy in view.tables[StackPolicy].all() for name in policy.spec.volumes}
    for name in sorted(listed.intersection(name for user in slots for name in user.mounts)):
        before = data_map.list_users(view, name)
        after = [user for user in before if user.service.id != service.id]
        after += [user for user in slots if name in user.mounts]
        known = list(_list_effects(view, name, before))
        for effect in _list_effects(view, name, after):
            if effect in known:
                continue
            if effect.stack == stack:
                text = effect.describe(f"service {service.spec.name}")
                raise PermissionDenied(f"refused by a stack policy: {text}")
            if effect.kind in (_MOVE, _REPLICATE, _STOP):
                raise PermissionDenied(
                    f"refused by a stack policy: service {service.spec.name} cannot mount volume {name}, "
                    f"because a restricted stack {effect.kind[0].format('it')}. An admin has to change that "
                    f"stack's volume labels, or list {SHARED_VOLUMES} under allow in its policy"
                )


def list_violations(before: View, after: View, stack: str) -> list[str]:
    """Describe the effects of a stack that its new policy forbids, and the former one did not."""
    policy, found = get_policy(after, stack), []
    for name in policy.spec.volumes if policy else ():
        users = data_map.list_users(after, name)
        known = list(_list_effects(before, name, users))
        effects = (one for one in _list_effects(after, name, users) if one not in known)
        found += [one.describe(f"stack {one.stack}") for one in effects]
    return list(dict.fromkeys(found))


def may_back_up(view: View, service: Service, name: str) -> bool:
    """Return whether a service may start a backup of a volume."""
    stack = _get_stack(service)
    if not is_limited(view, stack, name):
        return True
    found = managed.find_backup_writer(view, name)
    effects = _list_effects(view, name, data_map.list_users(view, name))
    is_disruptive = any(one.stack == stack and one.kind in (_STOP, _BACK_UP) for one in effects)
    return found is not None and _get_stack(found[0].service) == stack and not is_disruptive


def _get_stack(service: Service) -> str:
    return service.spec.labels.get(STACK_LABEL, "")


def is_limited(view: View, stack: str, name: str) -> bool:
    policy = get_policy(view, stack)
    return policy is not None and SHARED_VOLUMES not in policy.spec.allow and not name.startswith(f"{stack}_")


def _list_effects(view: View, name: str, users: Sequence[VolumeUser]) -> Iterator[_Effect]:
    stacks: dict[str, list[VolumeUser]] = {}
    for user in {user.service.id: user for user in users}.values():  # its slots have the same labels
        stacks.setdefault(_get_stack(user.service), []).append(user)
    for stack in (stack for stack in stacks if is_limited(view, stack, name)):
        for other in sorted(stacks.keys() - {stack}):
            is_written = any(name in user.written for user in stacks[other])
            for user in stacks[stack]:
                for kind, settings in _list_label_effects(view, name, user, is_written=is_written):
                    yield _Effect(stack, name, kind, other, settings)
            is_backed_up = any(_find_backup(view, name, user) for user in stacks[other])
            if is_backed_up and _is_split_by(view, name, users, stack):
                yield _Effect(stack, name, _SPLIT, other)
            period = max(_get_stop_period(user.service) for user in stacks[stack])
            if period > _MAX_STOP and any(_stops_tasks(view, name, user) for user in stacks[other]):
                yield _Effect(stack, name, _DELAY, other, period)


def _get_stop_period(service: Service) -> int:
    return defaults.stop_grace(defaults.container(service.spec.task_template)) + options_of(service).drain


def _stops_tasks(view: View, name: str, user: VolumeUser) -> bool:
    return any(_list_label_effects(view, name, user, is_written=False))


def _list_label_effects(
    view: View, name: str, user: VolumeUser, *, is_written: bool
) -> Iterator[tuple[tuple[str, str], object]]:
    """Apply rules 1 to 3. ``is_written``: by the other stack."""
    policy, backup = options_of(user.service).volume, _find_backup(view, name, user)
    if policy is not None and policy.standbys and name in user.written:
        yield _REPLICATE, policy._replace(backup=None)
    if policy is not None and policy.on_drain == "move":  # a move also takes the volumes that a task reads
        yield _MOVE, None
    if backup is not None and backup.consistency == "stop":
        yield _STOP, backup
    elif backup is not None and is_written:
        yield _BACK_UP, backup


def _find_backup(view: View, name: str, user: VolumeUser) -> BackupPolicy | None:
    if name not in user.written:
        return None
    return backups.resolve_volume_policy(view, user.service, name, user.mounts[name])


def _is_split_by(view: View, name: str, users: Sequence[VolumeUser], stack: str) -> bool:
    writers = [user for user in users if name in user.written]
    others = [user for user in writers if _get_stack(user.service) != stack]
    return bool(sharing.find_split(view, name, writers)) and not sharing.find_split(view, name, others)
