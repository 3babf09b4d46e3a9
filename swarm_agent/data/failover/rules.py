"""The conditions of a failover. The controller, the command and every message read them here. Pure.

The command needs an *outage*: the owner is down, lacks the data, has an older copy, is broken, or shuts down.
With ``failover: auto``, the first rule that applies decides:

1. Deleted data and an older copy wait for the user, who may have intended them.
2. A writer may still run, on a reachable owner or without a lease. It is never stopped automatically.
3. No reachable standby has a snapshot: the failover is refused when it is due, which is stored as its result.
4. Every standby lacks more than ``max-loss``: likewise.
5. The service could not run on any of the others, or would leave data behind (``readiness``): likewise.
6. After a clean shutdown, the failover begins at once if it loses nothing, ``on-drain`` is not ``wait``, the
   standby has confirmed its images and host paths, and the other managers have a quorum.
7. Otherwise it begins once the owner has been down or broken for the grace period. If a down owner may hold
   the long lease of an announced restart, that period lasts at least until it can be fenced.
"""

from __future__ import annotations

import enum
from typing import NamedTuple

from swarm_agent.core.control import impairment
from swarm_agent.core.control.scheduler.usage import ClusterUsage, takes_tasks
from swarm_agent.core.control.tasks import lost_node
from swarm_agent.core.objects.labels.volume_options import VolumePolicy
from swarm_agent.core.objects.leases import LONG_FENCE_S
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.store import View
from swarm_agent.data.failover import leasing, owners, readiness, standby_ranking, writes
from swarm_agent.data.map import data_map, followers, managed
from swarm_agent.shared.durations import duration_text

QUIET = 10 * SECOND  # after a broken owner's writers have ended: time for a restart, or a last snapshot
_MANUAL = "it does not fail over automatically"


class OutageCause(enum.Enum):
    DOWN = enum.auto()
    DATA = enum.auto()  # it was deleted, or is older than a standby's
    BROKEN = enum.auto()
    SHUTDOWN = enum.auto()


class OwnerOutage(NamedTuple):
    cause: OutageCause
    since: int


class FailoverVerdict(NamedTuple):
    """When an automatic failover begins, or why it does not."""

    obstacle: str = ""
    due: int = 0  # the end of the grace period; 0: it has not begun
    grace_period: int = 0
    is_immediate: bool = False  # before ``due``, a failover that loses nothing may begin
    awaits_fence: bool = False  # the owner's lease ends within seconds


def find_outage(view: View, volume: ManagedVolume) -> OwnerOutage | None:
    """Return why the volume's group may leave its owner without a move, or None."""
    unit = managed.list_unit(view, volume)
    if since := max((one.lost_at for one in unit if managed.is_lost(view, one)), default=0):
        is_down = lost_node(view.nodes.get(volume.owner))
        return OwnerOutage(OutageCause.DOWN if is_down else OutageCause.DATA, since)
    if volume.broken_at and owners.describe_fault(view, volume):
        return OwnerOutage(OutageCause.BROKEN, volume.broken_at)
    since = owners.find_shutdown(view, volume)
    return OwnerOutage(OutageCause.SHUTDOWN, since) if since else None


def is_owner_back(view: View, volume: ManagedVolume) -> bool:
    """Return whether the cause of a failover has ended, even if the record does not show that yet."""
    is_impaired = owners.describe_fault(view, volume) or owners.find_shutdown(view, volume)
    return not (is_impaired or managed.is_lost(view, volume))


def judge(view: View, volume: ManagedVolume, usage: ClusterUsage | None = None) -> FailoverVerdict | None:
    """Apply the rules above. Returns None without an outage, or if the failover is manual."""
    policy = data_map.find_policy(view, volume.id)
    if policy is None or policy.failover != "auto" or (outage := find_outage(view, volume)) is None:
        return None
    if obstacle := _find_obstacle(view, volume, outage):
        return FailoverVerdict(obstacle)
    is_down = outage.cause is OutageCause.DOWN
    grace_period = get_grace_period(view, volume, policy) if is_down else policy.grace_period
    unit, due = managed.list_unit(view, volume), outage.since + grace_period
    if outage.cause is OutageCause.BROKEN:
        due = max(due, writes.find_end(view, unit) + QUIET)
    return FailoverVerdict(
        obstacle=_find_refusal(view, volume, policy, outage),
        due=0 if outage.cause is OutageCause.SHUTDOWN else due,
        grace_period=grace_period,
        is_immediate=_skips_grace_period(view, usage, volume, policy),
        awaits_fence=is_down and not all(managed.is_stopped(view, one) for one in unit),
    )


def get_grace_period(view: View, volume: ManagedVolume, policy: VolumePolicy) -> int:
    """Return how long the volume waits for an owner that is down."""
    owner = view.nodes.get(volume.owner)
    is_long = owner is not None and owner.status.long_lease
    return max(policy.grace_period, int(LONG_FENCE_S * SECOND) if is_long else 0)


def _find_obstacle(view: View, volume: ManagedVolume, outage: OwnerOutage) -> str:
    is_older = any(owners.is_rewound(view, one) for one in managed.list_unit(view, volume))
    if outage.cause is OutageCause.DATA or is_older:  # the host may be off to get its newer disk back
        return f"{_MANUAL}, because that change may be intended"
    describe = describe_unleased if outage.cause is OutageCause.DOWN else _describe_running
    writer = describe(view, volume)
    return writer and f"{_MANUAL}: {writer}"


def _find_refusal(view: View, volume: ManagedVolume, policy: VolumePolicy, outage: OwnerOutage) -> str:
    standbys = managed.list_promotable(view, volume)
    if not standbys:
        return "no reachable standby has a snapshot"
    within = [s for s in standbys if writes.estimate_loss(view, volume, s, outage.since) <= policy.max_loss]
    if not within:
        return f"a failover would exceed max-loss ({duration_text(policy.max_loss)})"
    wait = readiness.describe_wait(view, volume, within)
    return wait and f"its automatic failover waits, because {wait}"


def describe_unleased(view: View, volume: ManagedVolume) -> str:
    """Name a writer of the group that outlives its node's lease, or return ""."""
    found = (leasing.describe_unleased(view, member) for member in managed.list_unit(view, volume))
    return next(filter(None, found), "")


def _describe_running(view: View, volume: ManagedVolume) -> str:
    unit = managed.list_unit(view, volume)
    members = (*unit, *followers.list_emptied(view, volume))
    if any(writes.list_writing(view, one) for one in members) or not writes.find_end(view, unit):
        return f"a task on {volume.hostname} may still be writing"
    return ""


def _skips_grace_period(
    view: View, usage: ClusterUsage | None, volume: ManagedVolume, policy: VolumePolicy
) -> bool:
    """A volume without standbys would start empty, so its group waits for a reboot."""
    if policy.on_drain == "wait" or not owners.find_shutdown(view, volume):
        return False
    ranked = standby_ranking.rank_standbys(view, volume, usage, max_loss=0)
    node = view.nodes.get(ranked[0].node_id) if ranked else None
    if node is None or not takes_tasks(node) or followers.list_emptied(view, volume):
        return False
    return (
        all(writes.is_final(view, one, ranked[0].snapshot) for one in managed.list_unit(view, volume))
        and standby_ranking.find_group_misfit(view, usage, volume.id, node) is None
        and not readiness.describe_directory(view, volume)
        and _keeps_quorum(view)
    )


def _keeps_quorum(view: View) -> bool:
    """Return whether most managers remain after all shutdowns. Without a leader, no leased task runs."""
    managers = [node for node in view.nodes.all() if node.role == "manager"]
    working = (node for node in managers if managed.is_ready(node) and node.is_working_manager)
    return sum(not impairment.is_shutting_down(node) for node in working) > len(managers) // 2
