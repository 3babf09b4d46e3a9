"""Keeps the swarm's findings up to date on the leader.

Only what may have changed is evaluated: a service when its records change, or while time alone can give
it a finding; the nodes when the store or a report changes. Nodes report their own checks when the
results change (``diagnostics.node``). ``diagnose`` has all of them check everything at once.
"""

from __future__ import annotations

import asyncio
import itertools
import math
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from swarm_agent.core.control.scheduler.usage import ClusterUsage
from swarm_agent.core.control.tasks import lost_node, same_for_tasks
from swarm_agent.core.dispatcher.dispatcher import Dispatcher
from swarm_agent.core.objects.data_surveys import DataQuery
from swarm_agent.core.objects.databases.server_data import needs_image
from swarm_agent.core.objects.examination import Examination
from swarm_agent.core.objects.findings import SEVERITIES, FindingSet
from swarm_agent.core.objects.image_facts import ImageFacts
from swarm_agent.core.objects.labels.http_routes import ANY_HOST
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.samples import NodeSample
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.policy_records import StackPolicy
from swarm_agent.core.objects.stored.records import Cluster, Node, Secret, Service, Task, VolumeClaim
from swarm_agent.core.objects.stored.volume_records import ManagedVolume
from swarm_agent.core.objects.volumes import uses_volumes
from swarm_agent.core.rpc.messages import COMPARE_ONLY, UsageQuery
from swarm_agent.core.store import Change, Store
from swarm_agent.core.system import ticks
from swarm_agent.core.system.supervision import Supervisor
from swarm_agent.data.backups.control import coverage
from swarm_agent.data.leader.data_survey import DataSurveyor
from swarm_agent.diagnostics.findings import doctor, mutes, ranking, resource_pressure
from swarm_agent.diagnostics.findings.disk_consumers import add_consumers
from swarm_agent.diagnostics.findings.node_reports import NodeReports
from swarm_agent.diagnostics.findings.task_counts import TaskCount, TaskCounter
from swarm_agent.diagnostics.leader.examiner import Examiner
from swarm_agent.status.findings import CODES, Finding, finding

DOCTOR = "findings"  # the name of this feature
IMAGES_S = 300.0  # between the queries for the services' images
TICK_S = 5.0
RECHECK_S = 10.0  # for usage samples, and for services that depend on the time
NODES_S = 30.0  # for certificates; also between two comparisons of the nodes' state with the leader's
IDLE_COMPARE_S = 600.0
COMPLETE_S = 30.0  # a new leader has had usage samples by then, and has found the lost nodes
BUSY_S = 0.005  # without a pause, in which the leader does other work


class Diagnosis(NamedTuple):
    """``examined``: by node id, without nodes that did not answer."""

    findings: tuple[Finding, ...]
    examined: Mapping[str, Examination]


async def _collect(found: Iterable[Finding | None]) -> list[Finding]:
    """Drain a generator that yields None where other work may run."""
    clock = asyncio.get_running_loop().time
    began, collected = clock(), []
    for one in found:
        if one is not None:
            collected.append(one)
        elif clock() - began > BUSY_S:
            await asyncio.sleep(0)
            began = clock()
    return collected


async def evaluate_state(
    store: Store, now: int, samples: Mapping[str, NodeSample] | None = None
) -> FindingSet:
    """Return what a manager can conclude without the leader."""
    pressure = resource_pressure.check_services(store, samples or {}, now)
    found = await _collect(itertools.chain(doctor.findings(store, None, None, now), pressure))
    return FindingSet(ranking.rank(found))


class Doctor:
    """Of one term of leadership. ``supervisor``: of the leader's features; ``own``: the id of its node."""

    def __init__(
        self,
        store: Store,
        usage: Callable[[], ClusterUsage],
        dispatcher: Dispatcher,
        now: Callable[[], int],
        supervisor: Supervisor,
        *,
        own: str,
        surveyor: DataSurveyor,
    ) -> None:
        self._store = store
        self._usage = usage
        self._dispatcher, self._surveyor = dispatcher, surveyor
        self._now = now
        self._supervisor, self._own = supervisor, own
        self._clock = asyncio.get_running_loop().time
        self._began = self._compared_at = self._clock()
        self._lock = asyncio.Lock()
        self._reports = NodeReports()
        self._sources: list[Callable[[], Iterable[Finding]]] = []
        self._parts: dict[str, list[Finding]] = {}  # by service id, or by the name of another part
        self._parts_changed = False
        self._dirty: set[str] = set()  # ids of services
        self._all_dirty = self._store_changed = self._objects_due = self._uncompared = True
        self._volumes_changed = False
        self._images: dict[str, ImageFacts] = {}  # see ``_read_images``
        self._images_at, self._has_all_images = -math.inf, False
        self._timed: set[str] = set()  # services to evaluate every ``RECHECK_S``
        self._rechecked_at = self._nodes_at = -math.inf
        self._unreported: tuple[str, ...] = ()
        self._evaluated = FindingSet()
        self._failing_since: dict[str, int] = {}  # by feature
        self._counter = TaskCounter()
        self.examined_at = 0.0  # of the last ``diagnose``, seconds since the epoch; 0: never
        self._unwatch = store.watch(self._on_commit)
        dispatcher.on_check = self._on_check

    def add_source(self, source: Callable[[], Iterable[Finding]]) -> None:
        """Include the findings of another part of the leader. ``source`` is called often and must be cheap."""
        self._sources.append(source)

    async def run(self) -> None:
        while True:
            await asyncio.sleep(ticks.compute_delay(TICK_S))
            self._compare_nodes()
            await self._update()
            lacks_images = not self._has_all_images and coverage.uses_backups(self._store)
            if lacks_images or self._clock() - self._images_at >= IMAGES_S:
                await self._read_images()

    async def _read_images(self) -> None:
        """Ask the nodes for the images that locate a database, or whose volumes may lack a backup."""
        store = self._store
        self._images_at, self._has_all_images = self._clock(), coverage.uses_backups(store)
        containers = (defaults.container(one.spec.task_template) for one in store.services.all())
        names = {one.image for one in containers if one.image and (self._has_all_images or needs_image(one))}
        reports = await self._surveyor.survey(DataQuery(images=tuple(sorted(names)))) if names else {}
        found = {name: facts for name, facts in self._images.items() if name in names}  # a node may be down
        for node_id in sorted(reports):
            found |= {name: facts for name, facts in reports[node_id].images.items() if name in names}
        self._all_dirty |= found != self._images
        self._images = found

    @property
    def current(self) -> FindingSet:
        """The findings, at most ``TICK_S`` old. Failed features are added here, as the doctor may be one."""
        failures, known = self._supervisor.list_failures(), self._failing_since
        self._failing_since = {one.feature: known.get(one.feature) or self._now() for one in failures}
        if not failures:
            return self._evaluated
        node = self._store.nodes.get(self._own)
        host = doctor.name(node) if node is not None else self._own
        found = [
            *self._evaluated.findings,
            *(
                finding("FEATURE_FAILED", host, one.feature, one.text, since=self._failing_since[one.feature])
                for one in failures
            ),
        ]
        found.sort(key=lambda one: SEVERITIES.index(one.severity))
        return replace(self._evaluated, findings=tuple(found))

    def close(self) -> None:
        self._unwatch()

    async def refresh(self) -> FindingSet:
        """Bring ``current`` up to date for a reader, and return it."""
        self._rechecked_at = -math.inf
        with self._supervisor.contain(DOCTOR):
            await self._update()
        return self.current

    async def diagnose(self, examiner: Examiner, request_id: str, port: PortKey | None) -> Diagnosis:
        """Have all nodes examine themselves, and conclude what is wrong. ``port``: a published one to report about."""
        expected = [node for node in self._store.nodes.all() if not lost_node(node)]
        asking = examiner.ask(self._dispatcher, request_id, port, [node.id for node in expected])
        examined, _ = await asyncio.gather(asking, self._read_images())
        for node in expected:
            if node.id in examined:
                self._reports.record(node.id, examined[node.id], self._clock())
                self._reports.forget_return(node.id)
            else:
                self._reports.record_silence(node.id, self._clock())
        self._reports.compare_states({node_id: found.state for node_id, found in examined.items()})
        self.examined_at = self._now() / SECOND
        return Diagnosis(add_consumers(self._store, (await self.refresh()).findings, examined), examined)

    def counts(self) -> dict[str, int]:
        """Count the findings that are not muted, by code."""
        counted = Counter(finding.code for finding in self.list_unmuted())
        return {code: counted[code] for code in CODES}

    def list_unmuted(self) -> list[Finding]:
        return mutes.apart(self.current.findings, self._store.cluster, self._now())[0]

    def count_tasks(self) -> dict[str, TaskCount]:
        """Return the counts by service name, at most ``TICK_S`` old."""
        return self._counter.count(self._store, self._now())

    def _on_commit(self, index: int, changes: Sequence[Change]) -> None:  # noqa: ARG002 - the watcher's signature
        with self._supervisor.contain(DOCTOR):  # an error would stop Raft
            self._mark_changes(changes)

    def _mark_changes(self, changes: Sequence[Change]) -> None:
        for change in changes:
            self._store_changed = self._uncompared = True
            self._counter.record(change)
            row = change.row
            if type(row) is Task:
                self._dirty.add(row.service_id)
            elif type(row) is Service:
                self._dirty.add(row.id)
                self._volumes_changed |= uses_volumes(row, row.spec.task_template)  # others may share them
            elif type(row) is Node:
                self._on_node(change.old, change.new, row.id)
            elif type(row) in (Secret, StackPolicy):  # a route's password file may have changed
                self._dirty.update(self._store.services.ids("http-host", ANY_HOST))
                self._volumes_changed |= type(row) is StackPolicy  # it may list the default backup target
            elif type(row) in (ManagedVolume, VolumeClaim, Cluster):
                self._volumes_changed = True

    def _on_check(self, node_id: str, report: Examination) -> None:
        with self._supervisor.contain(DOCTOR):  # an error would end the node's session
            self._reports.record(node_id, report, self._clock())

    def _on_node(self, old: Node | None, new: Node | None, node_id: str) -> None:
        self._all_dirty |= old is None or new is None or not same_for_tasks(old, new)
        if new is None or lost_node(new):
            self._reports.forget(node_id)
        elif doctor.is_addressable(new) and (
            old is None or not doctor.is_addressable(old) or old.data_addr != new.data_addr
        ):
            self._reports.record_return(node_id, new.data_addr, self._clock())

    def _compare_nodes(self) -> None:
        """Have the nodes compare their tasks and networks with the leader's, mainly after changes."""
        elapsed = self._clock() - self._compared_at
        if elapsed < NODES_S - 1:
            return
        if self._uncompared or elapsed >= IDLE_COMPARE_S or self._reports.has_code("STATE_DIFFERS"):
            self._compared_at, self._uncompared = self._clock(), False
            for session in self._dispatcher.sessions.values():
                session.examine(COMPARE_ONLY, None)

    async def _update(self) -> None:
        async with self._lock:
            await _collect(self._evaluate())
            for number, source in enumerate(self._sources):
                with self._supervisor.contain(DOCTOR):  # one source must not hide the others
                    self._set(f"source {number}", list(source()))
            findings = self._evaluated.findings
            if self._parts_changed:
                since, now = {one.key: one.since for one in findings}, self._now()
                findings = tuple(
                    replace(one, since=since.get(one.key) or one.since or now)
                    for one in ranking.rank(itertools.chain.from_iterable(self._parts.values()))
                )
                self._parts_changed = False
            complete = self._clock() - self._began >= COMPLETE_S
            self._evaluated = FindingSet(findings, complete, self._unreported)

    def _set(self, part: str, found: list[Finding]) -> None:
        if found != self._parts.get(part, []):
            self._parts_changed = True
            self._parts[part] = found
            if not found:
                del self._parts[part]

    def _evaluate(self) -> Iterator[None]:
        """Evaluate the parts that may have changed. A reader can be cancelled wherever this yields."""
        store, clock = self._store, self._clock()
        self._reports.expire(clock)
        if self._store_changed:
            self._store_changed, self._reports.changed, self._objects_due = False, True, True
        if self._reports.changed or clock - self._nodes_at >= NODES_S:
            self._reports.changed, self._nodes_at = False, -math.inf
            managers = [node.id for node in store.nodes.by("role", "manager")]
            reports = self._reports.read(managers, clock)
            yield from self._fill(
                "nodes", doctor.find_in_nodes(store, reports, self._reports.silent, self._now())
            )
            self._unreported = tuple(
                doctor.name(node) for node in store.nodes.all() if node.id not in reports
            )
            self._nodes_at = clock
        if self._objects_due:
            usage = self._usage()
            complete = usage.complete
            yield from self._fill("objects", doctor.find_in_objects(store, usage if complete else None))
            self._objects_due = not complete
        recheck = clock - self._rechecked_at >= RECHECK_S - 1
        if recheck or self._dirty or self._all_dirty or self._volumes_changed:
            samples = self._dispatcher.query_usage(UsageQuery()).nodes
            self._mark_services()
            if recheck:
                self._rechecked_at = clock
                self._dirty |= self._timed | resource_pressure.list_suspects(store, samples)
                raised = {one.node for one in self._parts.get("disks", ())}
                self._set("disks", list(doctor.find_filling_disks(store, samples, raised)))
            for service_id in sorted(self._dirty):
                self._dirty.discard(service_id)
                self._evaluate_service(service_id, samples)
                yield

    def _fill(self, part: str, found: Iterable[Finding | None]) -> Iterator[None]:
        collected = []
        for one in found:
            if one is None:
                yield
            else:
                collected.append(one)
        self._set(part, collected)

    def _mark_services(self) -> None:
        if self._all_dirty or self._volumes_changed:
            self._dirty.update(
                service.id
                for service in self._store.services.all()
                if self._all_dirty
                or service.kept_paths
                or defaults.container(service.spec.task_template).mounts
            )
        self._all_dirty = self._volumes_changed = False

    def _evaluate_service(self, service_id: str, samples: Mapping[str, NodeSample]) -> None:
        store, now = self._store, self._now()
        self._counter.invalidate(service_id)
        self._timed.add(service_id)  # after an error, it is evaluated again
        with self._supervisor.contain(DOCTOR):  # one service must not hide the findings of all others
            service, found = store.services.get(service_id), []
            if service is not None and service.one_off is None:
                found = list(doctor.find_in_service(store, service, now, self._images))
                found += resource_pressure.check_service(store, service, samples, now)
            self._set(service_id, found)
            if service is None or not (found or doctor.depends_on_time(store, service)):
                self._timed.discard(service_id)
