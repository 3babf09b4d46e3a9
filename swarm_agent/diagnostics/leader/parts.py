"""The parts of a manager and of its leadership that find and report problems."""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Callable, Iterable

from swarm_agent.core.ca.ca import Subject
from swarm_agent.core.config import LEADER_LOSS_FILE
from swarm_agent.core.dispatcher import claims
from swarm_agent.core.manager.extensions import ManagerPart
from swarm_agent.core.manager.leadership import Leadership
from swarm_agent.core.manager.manager import Manager
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.findings import Finding, FindingSet
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.rpc.grpc import Method, NotTaken, Redirect
from swarm_agent.core.rpc.messages import Examined, Nothing
from swarm_agent.core.store import StoreEntry, encode_entry
from swarm_agent.core.system import slowness
from swarm_agent.core.system.supervision import Supervisor
from swarm_agent.data.findings.unmounted_volumes import find_unmounted
from swarm_agent.data.leader.data_survey import DataSurveyor
from swarm_agent.data.leader.volume_sizes import measure_volumes
from swarm_agent.data.leader.volume_steps import VolumeDispatcher
from swarm_agent.data.map import unmounted
from swarm_agent.diagnostics.leader.doctor import Diagnosis, Doctor, evaluate_state
from swarm_agent.diagnostics.leader.examiner import Examiner
from swarm_agent.diagnostics.notifications.journals import LocalJournal, ReplicatedJournal
from swarm_agent.diagnostics.notifications.leader_loss import report_leader_loss
from swarm_agent.diagnostics.notifications.notifier import Notifier, NotifierContext
from swarm_agent.diagnostics.views.past import Past

MARK_S = 2.0  # for an entry by which managers compare their states
FINDINGS_TIMEOUT_S = 2.0

FindingSource = Callable[[Leadership], Iterable[Finding]]
"""Returns the findings of another feature. It is called often and must be cheap."""


def create_past(manager: Manager) -> Past:
    with manager.supervisor.adopt("task history"):
        return Past(manager.store)


def create_doctor(term: Leadership, sources: Iterable[FindingSource]) -> Doctor:
    doctor = Doctor(
        term.store,
        lambda: term.control.controllers.usage,
        term.dispatcher,
        term.now,
        term.supervisor,
        own=term.node_id,
        surveyor=term.parts.get(DataSurveyor),
    )
    term.cleanup.callback(doctor.close)
    for source in sources:
        doctor.add_source(functools.partial(source, term))
    return doctor


def create_notifier(term: Leadership) -> Notifier:
    context, doctor = term.manager.parts.get(NotifierContext), term.parts.get(Doctor)
    return Notifier(context, term.parts.get(ReplicatedJournal), lambda: doctor.current)


class Diagnostics(ManagerPart):
    """Provides the findings on every manager, and sends a notification when there is no leader."""

    def __init__(self, manager: Manager) -> None:
        self._manager, self._replica = manager, manager.replica
        self._examiner = Examiner()

    def start(self, supervisor: Supervisor) -> None:
        supervisor.start("notifications without a leader", self._report_leader_loss)

    async def _report_leader_loss(self) -> None:
        manager = self._manager
        path = manager.settings.raft_dir.parent / LEADER_LOSS_FILE
        journal = LocalJournal(path, manager.settings.cluster_id, manager.environment.write_state)
        context = manager.parts.get(NotifierContext)
        await report_leader_loss(context, journal, manager.contact.explain_loss, lambda: self._replica.works)

    async def diagnose(self, port: PortKey | None = None) -> Diagnosis:
        """Have all nodes examine themselves. ``port``: a published one to report about."""
        doctor, request_id = self._replica.must_lead().parts.get(Doctor), self._manager.new_id()
        with contextlib.suppress(TimeoutError):  # then nobody compares the managers' states
            async with slowness.timeout(MARK_S):
                await self._replica.propose_entry(
                    encode_entry(StoreEntry(self._replica.now(), (), mark=request_id))
                )
        examining = doctor.diagnose(self._examiner, request_id, port)
        if port is not None:
            return await examining
        diagnosis, left = await asyncio.gather(examining, self._find_unmounted())
        return diagnosis._replace(findings=(*diagnosis.findings, *left))

    async def probe_ports(self, jobs: dict[str, str]) -> dict[str, str]:
        return await self._examiner.probe(self._replica.must_lead().dispatcher, self._manager.new_id(), jobs)

    async def _find_unmounted(self) -> list[Finding]:
        """This is not among the leader's standing findings, because the nodes have to measure the volumes."""
        term = self._replica.must_lead()
        volumes, dispatcher = unmounted.list_all(term.store), term.parts.get(VolumeDispatcher)
        sizes = await measure_volumes(term.store, dispatcher, self._manager.new_id, volumes)
        return list(find_unmounted(volumes, sizes))

    async def query_findings(self) -> FindingSet:
        """The leader's findings or, if it cannot be asked in time, those that this manager's state shows."""
        replica = self._replica
        if replica.leadership is not None:
            return await replica.leadership.parts.get(Doctor).refresh()
        if replica.status.leader is not None:
            with contextlib.suppress(SwarmError, Redirect, NotTaken, TimeoutError):
                async with slowness.timeout(FINDINGS_TIMEOUT_S):
                    response: FindingSet = await self._manager.leader.unary("Findings", Nothing())
                    return response
        return await evaluate_state(replica.store, replica.now())

    def list_methods(self) -> list[Method]:
        return [
            Method("Examined", False, False, True, self._examined),
            Method("Findings", False, False, False, self._query_findings),
        ]

    async def _examined(self, caller: Subject, examined: Examined) -> Nothing:
        node = self._replica.store.nodes.get(caller.node_id)
        found = claims.examination(examined.found, by_manager=node is not None and node.role == "manager")
        self._examiner.take(caller.node_id, examined.request_id, found)
        return Nothing()

    async def _query_findings(self, caller: Subject, request: Nothing) -> FindingSet:  # noqa: ARG002 - managers only
        return await self._replica.must_lead().parts.get(Doctor).refresh()
