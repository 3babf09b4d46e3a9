"""Describes the failovers of volume groups: the one that is due, and the last one. Pure.

The last failover is reported until the former owner's kept copy is deleted, or replaces the data again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import NamedTuple

import msgspec

from swarm_agent.core.control.stack_members import list_services
from swarm_agent.core.objects.spec.defaults import DAY, HOUR, MINUTE, SECOND
from swarm_agent.core.objects.spec.specs import STACK_LABEL
from swarm_agent.core.objects.stored.volume_records import KeptCopy, ManagedVolume, VolumeOperation
from swarm_agent.core.objects.wording import join_names
from swarm_agent.core.store import View
from swarm_agent.data.departures.losses import format_time
from swarm_agent.data.failover import readiness, rules, writes
from swarm_agent.data.kinds.failover import get_running_failover
from swarm_agent.data.map import data_map, followers, managed
from swarm_agent.data.operations import advice
from swarm_agent.shared.durations import duration_text


class DueFailover(NamedTuple):
    """``delay`` is 0 once it is in progress. ``emptied``: the volumes that have no standby."""

    host: str
    delay: int
    loss: int
    emptied: tuple[str, ...]

    def describe(self) -> str:
        """Return the predicate of a sentence about the data."""
        when = f"in {format_period(self.delay)}" if self.delay else "now"
        return f"fails over to {self.host} {when}, and loses {_format_loss(self.loss, self.emptied)}"


class PastFailover(NamedTuple):
    """``source`` and ``target`` are host names. ``loss`` is a phrase, such as "up to 19s of writes"."""

    volumes: tuple[str, ...]
    source_id: str
    source: str
    target: str
    result: VolumeOperation
    loss: str

    def describe(self) -> str:
        """Return the predicate of a sentence about the data."""
        at = format_time(self.result.finished_at)
        return f"failed over from {self.source} to {self.target} at {at}, and lost {self.loss}"

    def is_after(self, copy: KeptCopy) -> bool:
        """Return whether a copy was set aside before this failover, whose loss then excludes its writes."""
        return copy.at < self.result.started_at


class FailoverView(msgspec.Struct, frozen=True, kw_only=True, rename="pascal"):
    """A failover whose former owner still has a kept copy. ``LossSeconds``: at most. ``Text``: one line."""

    at: str
    from_: str = msgspec.field(name="From")
    to: str
    volumes: tuple[str, ...]
    loss_seconds: float
    text: str


def format_period(period: int) -> str:
    """Round a period to what a reader needs: seconds at first, then minutes, hours and days."""
    if period >= 2 * DAY:
        return f"{period // DAY} days"
    unit = HOUR if period >= 2 * HOUR else MINUTE if period >= 3 * MINUTE else SECOND
    return f"{max(1, period // unit)}{'h' if unit == HOUR else 'm' if unit == MINUTE else 's'}"


def _format_loss(loss: int, emptied: Sequence[str]) -> str:
    text = f"up to {duration_text(loss)} of writes" if loss else "no writes"
    return f"{text}{', but' if not loss else ' and'} all data of {join_names(emptied)}" if emptied else text


def list_records(view: View, name: str) -> list[ManagedVolume]:
    """Return the managed volumes of a volume's group, by name."""
    return list(filter(None, map(view.volumes.get, sorted(data_map.list_group(view, name)))))


def name_data(view: View, names: Sequence[str]) -> str:
    """Return the name of the stack if these are all of its managed volumes, and else their names."""
    stacks = {user.service.spec.labels.get(STACK_LABEL) for user in data_map.list_group_users(view, names)}
    if len(stacks) == 1 and (stack := stacks.pop()) and set(_list_stack_volumes(view, stack)) <= set(names):
        return stack
    return f"volume{'s' * (len(names) > 1)} {join_names(names)}"


def _list_stack_volumes(view: View, stack: str) -> list[str]:
    slots = (user for service in list_services(view, stack) for user in data_map.list_slots(view, service))
    return sorted({name for user in slots for name in user.written if view.volumes.get(name)})


def format_prune(view: View, name: str, node_id: str) -> str:
    """Return the command, without ``--force``, that deletes a node's kept copies of a volume's group."""
    kept = [one.id for one in list_records(view, name) if any(c.node_id == node_id for c in one.copies)]
    command = f"swarmctl volume prune {min(kept, default=name)}"
    return f"{command}{' --group' * (len(kept) > 1)} --node {advice.name_node(view, node_id)}"


def find_promotable(view: View, group: Iterable[ManagedVolume]) -> ManagedVolume | None:
    """Return a volume whose failover takes the group along; None if no standby can take over."""
    able = (one for one in group if rules.find_outage(view, one) and managed.list_promotable(view, one))
    return next(able, None)


def find_due(view: View, group: Iterable[ManagedVolume], now: int) -> DueFailover | None:
    """Return the automatic failover of an unavailable group; None if the group needs an operator."""
    volume = find_promotable(view, group)
    if volume is None or not advice.describe_due_failover(view, volume, now):
        return None
    emptied = tuple(one.id for one in followers.list_emptied(view, volume))
    if operation := get_running_failover(volume):
        return DueFailover(managed.get_hostname(view, operation.target), 0, operation.loss, emptied)
    standby, verdict = readiness.rank_for_policy(view, volume)[0], rules.judge(view, volume)
    delay = max(0, verdict.due - now) if verdict and not verdict.is_immediate else 0
    loss = writes.estimate_loss(view, volume, standby, now)
    return DueFailover(managed.get_hostname(view, standby.node_id), delay, loss, emptied)


def _find_kept(volume: ManagedVolume) -> KeptCopy | None:
    """Return the former owner's copy from the last failover, unless a restore has returned to it."""
    result = volume.results.get("failover")
    if result is None or result.error:
        return None
    later = (copy for copy in volume.copies if copy.name and copy.at >= result.finished_at)
    # A move back renames the copy. Without a former owner, as of an emptied volume, its time identifies it.
    former = result.former_owner
    own = (c for c in later if (c.node_id == former if former else c.at == result.finished_at))
    kept = next((copy for copy in own if copy.node_id != result.target), None)
    restore = volume.results.get("restore")
    if kept and restore and restore.copy and not restore.error and restore.finished_at > result.finished_at:
        return None if restore.copy.node_id == kept.node_id and restore.copy.name else kept
    return kept


def find_past(view: View, volume: ManagedVolume) -> PastFailover | None:
    """Return the last failover of a volume's group, while this volume has the kept copy from it."""
    if (kept := _find_kept(volume)) is None:
        return None
    id_ = volume.results["failover"].id
    found = ((one.id, one.results.get("failover")) for one in list_records(view, volume.id))
    results = {name: result for name, result in found if result and result.id == id_}
    result = max(results.values(), key=lambda one: one.snapshot)
    source, target = managed.get_hostname(view, kept.node_id), managed.get_hostname(view, result.target)
    loss = _format_loss(result.loss, [name for name, one in results.items() if not one.snapshot])
    if any(one.may_lose_more for one in results.values()):
        loss += f" (more if {source} was only cut off)"
    return PastFailover(tuple(results), kept.node_id, source, target, result, loss)


def list_past(view: View, volumes: Iterable[ManagedVolume]) -> list[PastFailover]:
    """Return each failover of these volumes once, oldest first."""
    found = {past.volumes: past for one in volumes if (past := find_past(view, one))}
    return sorted(found.values(), key=lambda past: (past.result.finished_at, past.volumes))


def describe_past(view: View, past: PastFailover) -> str:
    return f"the data of {name_data(view, past.volumes)} {past.describe()}"


def show_failovers(view: View, stack: str) -> list[FailoverView]:
    names = _list_stack_volumes(view, stack) if len(view.volumes) else []
    return [
        FailoverView(
            at=format_time(past.result.finished_at),
            from_=past.source,
            to=past.target,
            volumes=past.volumes,
            loss_seconds=past.result.loss / SECOND,
            text=describe_past(view, past),
        )
        for past in list_past(view, filter(None, map(view.volumes.get, names)))
    ]


def list_notes(view: View) -> list[str]:
    """Return a sentence for each failover without a finding, because its kept copy has no further writes."""
    complete = (one for one in view.volumes.all() if (kept := _find_kept(one)) and kept.reason == "moved")
    return [
        f"{describe_past(view, past)}. To delete the old copy: "
        f"{format_prune(view, past.volumes[0], past.source_id)}"
        for past in list_past(view, complete)
    ]
