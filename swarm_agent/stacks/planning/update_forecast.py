"""Predicts whether an update can place its new tasks, for ``plan``, ``why`` and the API's warnings.

It replaces one task after another in a ``CapacityForecast``, assuming that other services' updates succeed.
"""

from __future__ import annotations

from collections import Counter, deque

from swarm_agent.core.control import slot_volumes
from swarm_agent.core.control.changes import AcceptedRollback, AcceptedService
from swarm_agent.core.control.orchestrator import global_
from swarm_agent.core.control.orchestrator.update_takeover import get_settings
from swarm_agent.core.control.revisions import same_but_placement, up_to_date
from swarm_agent.core.control.scheduler.capacity import CapacityForecast
from swarm_agent.core.control.scheduler.feasibility import static_refusal
from swarm_agent.core.control.scheduler.rejections import ADDRESS
from swarm_agent.core.control.scheduler.usage import ClusterUsage, takes_tasks
from swarm_agent.core.control.tasks import at_work, get_mounts, live
from swarm_agent.core.objects.labels.options import options
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.constraints import node_matches
from swarm_agent.core.objects.stored.records import Node, Revision, Service, Task, VolumeClaim
from swarm_agent.core.objects.volumes import describe_data
from swarm_agent.core.store import View
from swarm_agent.data.map import task_data

_MAX_NEW = 5000  # new slots that are simulated, because this runs on the main loop
_ADVICE = "Use order stop-first, or add capacity"


def list_update_warnings(view: View, usage: ClusterUsage, service: Service, revision: Revision) -> list[str]:
    """Warn if the update to ``revision`` cannot finish, or else if its order rules out the next one."""
    if defaults.is_job(service.spec):
        return []
    first = _starts_first(service)
    tasks = view.tasks.by("service", service.id)
    if not first and all(task.revision_id == revision.id or not live(task) for task in tasks):
        return []
    rollout = _Rollout(view, usage, service, revision)
    if warning := _describe_failure(rollout, start_first=first):
        return [warning]
    if (
        not first
        or (service.update_status and service.update_status.is_rollback)
        or not (reasons := rollout.find_next_obstacle())
    ):
        return []
    need = "with order start-first, a new task needs a node while the old one still runs"
    return [f"updates will fail: {need}, and there is no suitable node ({reasons}). {_ADVICE}"]


def list_warnings(view: View, accepted: AcceptedService) -> list[str]:
    """Return the warnings about the update to the current revision."""
    usage, service = accepted.usage, accepted.service
    revision = view.revisions.get(service.revision_id) if accepted.may_forecast else None
    return [] if revision is None else list_update_warnings(view, usage, service, revision)


def list_obstacles(view: View, rollback: AcceptedRollback) -> list[str]:
    obstacle = describe_obstacle(view, rollback.usage, rollback.service)
    return [obstacle] if obstacle else []


def describe_obstacle(view: View, usage: ClusterUsage, service: Service) -> str:
    """Return why the update to the current revision cannot finish; "" if it can."""
    revision = view.revisions.get(service.revision_id)
    if revision is None or defaults.is_job(service.spec):
        return ""
    return _describe_failure(_Rollout(view, usage, service, revision), start_first=_starts_first(service))


def _starts_first(service: Service) -> bool:
    return get_settings(service).order == "start-first"


def _describe_failure(rollout: _Rollout, *, start_first: bool) -> str:
    failed, reasons = rollout.run(start_first=start_first)
    if not failed:
        return ""
    advice = ""
    if start_first:  # prefer the reasons that remain without the old tasks
        remaining = rollout.restart().run(start_first=False)[1]
        reasons, advice = (remaining, "") if remaining else (reasons, f" while the old tasks run. {_ADVICE}")
    count = f"{failed} of {len(rollout.outdated)} tasks"
    name = rollout.service.spec.name
    return f"the update of {name} cannot replace {count}: no suitable node ({reasons}){advice}"


class _Rollout:
    """One simulated update."""

    def __init__(self, view: View, usage: ClusterUsage, service: Service, revision: Revision) -> None:
        self._view, self._usage, self.service, self._revision = view, usage, service, revision
        self._forecast = forecast = CapacityForecast(view, usage, service, revision)
        # a service that is deployed together with this one has no tasks yet
        new = [
            id_
            for id_ in forecast.preferences.with_hard
            if view.services.get(id_) and not _has_tasks(view, id_)
        ]
        required = tuple(id_ for id_ in forecast.preferences.with_hard if id_ not in new)
        forecast.preferences = forecast.preferences._replace(with_hard=required)
        self._open = deque(usage.rows.values())  # the nodes that may still accept a task
        self._cleared: set[str] = set()  # ids of the nodes whose outgoing tasks were released
        self._hosts: dict[int | str, str] = {}  # the node of each slot that has the new revision
        self._missing: list[int | str] = []  # slots without a placed task, which the scheduler fills first
        self.outdated: list[Task] = []
        if not self._fits_any_number():
            self._sort_slots()

    def restart(self) -> _Rollout:
        return _Rollout(self._view, self._usage, self.service, self._revision)

    def _fits_any_number(self) -> bool:
        """Return whether tasks do not compete for a node and one accepts them, so that nothing can fail."""
        forecast, spec = self._forecast, self.service.spec
        required, preferences = forecast.requirements, forecast.preferences
        if required.cpu or required.memory or required.generic or required.ports or defaults.is_global(spec):
            return False
        scarce = any(free <= defaults.replicas(spec) for free in forecast.free_addresses.values())
        if scarce or preferences.max_replicas or preferences.apart_hard:
            return False
        own = self._view.volume_claims.by("service", spec.name)
        holders = filter(None, (self._usage.rows.get(claim.current.node_id) for claim in own))
        if any(static_refusal(required, node) for node in holders):
            return False
        return not all(map(forecast.check, self._open))

    def _sort_slots(self) -> None:
        slots: dict[int | str, Task] = {}
        tasks = filter(at_work, self._view.tasks.by("service", self.service.id))
        for task in sorted(tasks, key=lambda t: (bool(t.node_id), self._is_current(t))):
            if task.slot_key in slots:
                self._forecast.release(slots[task.slot_key])  # its successor has a node already
            slots[task.slot_key] = task
        wanted: list[int | str]
        if defaults.is_global(self.service.spec):
            nodes = map(self._usage.rows.get, global_.slot_keys(self._view, self.service))
            wanted = [node.id for node in nodes if node is not None and takes_tasks(node)]
        else:
            replicas = defaults.replicas(self.service.spec)
            wanted = _rank_slots(slots)[:replicas]
            wanted += range(-min(replicas - len(wanted), _MAX_NEW), 0)
        for key in wanted:
            found = slots.pop(key, None)
            if found is not None and not self._is_current(found):
                self.outdated.append(found)
            elif found is not None and found.node_id:
                self._hosts[key] = found.node_id
            else:
                self._missing.append(key)
        for surplus in slots.values():
            self._forecast.release(surplus)

    def _is_current(self, task: Task) -> bool:
        if task.revision_id == self._revision.id:
            return True
        own, node = self._usage.revision(task), self._usage.rows.get(task.node_id)
        if own is None or node is None or not same_but_placement(own, self._revision):
            return False
        return node_matches(defaults.constraints(self._revision.template), node)

    def run(self, *, start_first: bool) -> tuple[int, str]:
        """Return how many outdated tasks cannot be replaced, and why."""
        for key in [*self._missing, *(task.slot_key for task in self.outdated if not task.node_id)]:
            self._place(key)
        left = [task for task in self.outdated if task.node_id]
        while left:
            failed = [task for task in left if not self._replace(task, start_first=start_first)]
            if len(failed) == len(left):
                if not start_first:
                    self._forecast.release(failed[0])  # the reasons are those that remain without it
                return len(failed), self._describe_refusals(failed[0].slot_key)
            left = failed
        if self.outdated and not self._hosts:
            return len(self.outdated), self._describe_refusals(self.outdated[0].slot_key)
        return 0, ""

    def _replace(self, old: Task, *, start_first: bool) -> bool:
        key, node = old.slot_key, self._usage.rows.get(old.node_id)
        if not self._place(key):
            if start_first or node is None:
                return False
            self._forecast.release(old)
            if not self._place(key, node):
                self._forecast.restore(old)
                return False
        self._forecast.release(old)
        if node is not None:
            self._open.append(node)
        return True

    def _place(self, key: int | str, freed: Node | None = None) -> bool:
        """Reserve a node for a slot's new task, if there is one. ``freed``: a node to try first."""
        node = self._find_node(key, freed)
        if node is not None:
            self._forecast.reserve(node.id)
            self._hosts[key] = node.id
        return node is not None

    def _find_node(self, key: int | str, freed: Node | None = None) -> Node | None:
        bound = self._get_bound_node(key)
        for node in filter(None, [bound or freed]):
            if not self._check(node):
                return node
        while bound is None and self._open:
            code = self._check(self._open[0])
            if code == ADDRESS:  # not this node's fault
                return None
            if not code:
                self._open.rotate(-1)
                return self._open[-1]
            self._open.popleft()
        return None

    def _get_bound_node(self, key: int | str) -> Node | None:
        """Return the only node for a slot: its own in global modes, or the one that has its data."""
        if isinstance(key, str):
            return self._usage.rows.get(key)
        claim = self._find_claim(key)
        return self._usage.rows[task_data.locate_claim(self._view, claim)] if claim else None

    def _find_claim(self, slot: int) -> VolumeClaim | None:
        """Return the claim that binds a slot to an available node. A cache leaves an unsuitable one."""
        view, service = self._view, self.service
        if options(service.spec.labels).volume_affinity == "ignore":
            return None
        mounts = get_mounts(view, slot_volumes.sketch_task(service, slot))
        for claim in view.volume_claims.by("slot", (service.spec.name, slot)):
            node = self._usage.rows.get(task_data.locate_claim(view, claim))
            if claim.volume not in mounts or node is None or not takes_tasks(node):
                continue
            waits = slot_volumes.waits_for_data(service, mounts[claim.volume])
            if waits or not static_refusal(self._forecast.requirements, node):
                return claim
        return None

    def _check(self, node: Node) -> str:
        code = self._forecast.check(node)
        lacks_room = code and code != "ready" and not static_refusal(self._forecast.requirements, node)
        if lacks_room and node.id not in self._cleared:
            self._cleared.add(node.id)
            for task in filter(self._is_outgoing, self._view.tasks.by("node", node.id)):
                self._forecast.release(task)
            code = self._forecast.check(node)
        return code

    def _is_outgoing(self, task: Task) -> bool:
        service = self._view.services.get(task.service_id)
        if service is None or not live(task):
            return True
        if service.id == self.service.id or task.revision_id == service.revision_id:
            return False
        paused = service.update_status is not None and service.update_status.is_paused
        return not paused and not up_to_date(self._view, task)

    def find_next_obstacle(self) -> str:
        """After :meth:`run`, return why no further task would fit; "" if one would."""
        for key in self._hosts:
            if self._find_node(key) is None:
                return self._describe_refusals(key)
        return ""

    def _describe_refusals(self, key: int | str) -> str:
        bound = self._get_bound_node(key)
        reasons = self._forecast.describe_refusals([bound] if bound else self._usage.rows.values())
        if bound and isinstance(key, int) and (claim := self._find_claim(key)):
            return f"{reasons}; {describe_data(claim.volume)} is on node {bound.description.hostname}"
        return reasons


def _has_tasks(view: View, service_id: str) -> bool:
    return any(view.tasks.by("service", service_id))


def _rank_slots(slots: dict[int | str, Task]) -> list[int | str]:
    """Order the slots as scaling down keeps them: evenly over the nodes, unplaced ones last."""
    seen: Counter[str] = Counter()
    ranks = {}
    for key, task in sorted(slots.items()):
        ranks[key] = (not task.node_id, seen[task.node_id])
        seen[task.node_id] += 1
    return sorted(ranks, key=ranks.__getitem__)
