"""The rules by which the label ``standby-group`` joins volumes, and by which a group gets one policy. Pure.

``data_map`` applies them. The label joins the volumes that the services of one stack write, except:

1. A volume that has opted out with ``no-standby``.
2. The volumes of which each of several replicas has its own, such as ``data-{{.Task.Slot}}``.
3. The volumes of peers, such as etcd's members, which replicate by themselves and have to stay apart.

No exception applies if a task mounts such a volume beside a joined one, even read-only. That task could not
start once the two were on different nodes.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.scheduler.feasibility import options_of
from swarm_agent.core.objects.labels.volume_options import PREFIX, VolumePolicy
from swarm_agent.core.objects.leases import LEASE_S
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.data_peers import find_peers
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.spec.specs import Mount
from swarm_agent.core.objects.stored.records import Service
from swarm_agent.core.store import View
from swarm_agent.core.store.volume_index import MOVING
from swarm_agent.data.backups.control import backups


class VolumeUser(NamedTuple):
    """A slot, and the local volumes that its next task mounts."""

    service: Service
    slot: int
    mounts: dict[str, Mount]

    @property
    def name(self) -> str:
        return f"{self.service.spec.name}.{self.slot}"

    @property
    def written(self) -> list[str]:
        """A job only borrows a volume, unless its own labels back it up, move it or replicate it."""
        service, writable = self.service, [name for name, mount in self.mounts.items() if not mount.read_only]
        if not defaults.is_job(service.spec) or is_moving(options_of(service).volume):
            return writable
        return [name for name in writable if backups.is_covered(service, name, self.mounts[name])]


def is_in_use(view: View) -> bool:
    """Return whether any service has labels for moves or standbys."""
    return any(view.services.by("volume-group", MOVING))


def is_moving(policy: VolumePolicy | None) -> bool:
    """Return whether the swarm changes a volume's owner by itself, so that all writers have to follow."""
    return policy is not None and (policy.standbys > 0 or policy.on_drain == "move")


def is_per_replica(user: VolumeUser, name: str) -> bool:
    """The name of an image's volume has the slot even if its service has only one."""
    service = user.service
    is_single = (
        user.slot <= 1 and slot_volumes.has_one_slot(service) and options_of(service).autoscaling is None
    )
    return ".Task.Slot" in (user.mounts[name].source or "") and not is_single


def is_opted_out(name: str, writers: Iterable[VolumeUser]) -> bool:
    """Return whether a volume gets no standby. A writer that wants one overrules the others."""
    labelled = [user for user in writers if _wants_standbys(user) or _declines(user, name)]
    return bool(labelled) and all(_declines(user, name) for user in labelled)


def _wants_standbys(user: VolumeUser) -> bool:
    policy = options_of(user.service).volume
    return policy is not None and policy.standbys > 0


def _declines(user: VolumeUser, name: str) -> bool:
    return backups.has_no_standby(user.service, name, user.mounts[name])


def list_joined(users: Sequence[VolumeUser]) -> list[str]:
    """Return the volumes that the label joins. ``users``: the slots with one stack and label."""
    peers = find_peers({user.service.id: user.service.spec for user in users}.values())
    members = (user for user in users if user.service.spec.name not in peers)
    joined = {n for u in members for n in u.written if not is_per_replica(u, n) and not _declines(u, n)}
    written = {name for user in users for name in user.written}
    return sorted(add_bound(joined, [written.intersection(user.mounts) for user in users]))


def add_bound(names: set[str], mounted: Sequence[set[str]]) -> set[str]:
    """Return these volumes with all that must be on their node. ``mounted``: the volumes of each task."""
    while more := {name for own in mounted if own & names for name in own - names}:
        names = names | more
    return names


def combine_policies(services: Iterable[Service]) -> VolumePolicy | None:
    """Return the policy of a group with these writers; None unless one has labels for moves or standbys.

    Writers with standbys decide. A label overrules the defaults of ``standby-group``, and of several labels
    the most careful one applies.
    """
    moving = [(one, policy) for one in services if (policy := options_of(one).volume) and is_moving(policy)]
    deciding = [(one, policy) for one, policy in moving if policy.standbys] or moving
    if not deciding:
        return None
    policies = [policy for _, policy in deciding]

    def select(label: str) -> list[VolumePolicy]:
        labelled = ((one.spec.labels, policy) for one, policy in deciding)
        return [p for labels, p in labelled if PREFIX + label in labels or not p.group] or policies

    is_automatic = all(one.failover == "auto" for one in policies)
    max_loss = min(one.max_loss for one in select("failover.max-loss")) if is_automatic else 0
    interval = min(one.interval for one in select("replication-interval"))
    if 0 < max_loss <= interval + LEASE_S * SECOND:  # the labels of two services would prevent each failover
        interval = min(one.interval for one in policies)
    return policies[0]._replace(
        on_drain="move" if all(one.on_drain == "move" for one in policies) else "wait",
        standbys=max(one.standbys for one in policies),
        interval=interval,
        failover="auto" if is_automatic else "manual",
        max_loss=max_loss,
        grace_period=max(one.grace_period for one in select("failover.grace-period")),
        group=max(one.group for one in policies),
    )
