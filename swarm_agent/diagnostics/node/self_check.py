"""Checks this node in rounds, and has a report sent to the leader when the results change.

1. Each round checks the paths to a few peers. The other checks run every ``LOCAL_EVERY`` rounds, and in
   every round while they find something.
2. A fault is reported once two checks in a row have found it, and is withdrawn by the first that does not.
3. An examination by the leader checks everything at once and thoroughly; its results need no confirmation.
4. A restarted agent reports nothing before it could have confirmed a fault, so that none seems resolved.

Above 60 nodes, a fault between two hosts that exchange no traffic takes more than 30 s to find. The other
checks cover networks, the firewall, containers, the certificate and the host's DNS servers. After changes, a
node compares its tasks and networks with the leader's, and managers compare their whole state.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence

from msgspec.structs import replace

from swarm_agent.core.network.host.paths import PathCheck
from swarm_agent.core.network.host.port_report import Connect, port_report
from swarm_agent.core.node.extensions import NodePart
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.examination import Examination, PortReport, Trouble, abridged
from swarm_agent.core.objects.ports import PortKey
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.rpc.messages import COMPARE_ONLY, ExaminationWanted, Examined
from swarm_agent.core.system import slowness, ticks
from swarm_agent.core.system.supervision import LoopFunction
from swarm_agent.data.node.part import NodeData, NodeVolumes
from swarm_agent.diagnostics.node.disk_usage import SurveyDisks
from swarm_agent.diagnostics.node.live_restore import check_live_restore
from swarm_agent.diagnostics.node.port_check import PortCheck
from swarm_agent.https.node.part import NodeRoutes

log = logging.getLogger(__name__)

SELF_CHECK = "node checks"  # the name of this feature
ROUND_S = 10.0
LOCAL_EVERY = 3
CHECK_TIMEOUT_S = 8.0
EXAMINED_TIMEOUT_S = 10.0
STATE_DIGEST_S = 2.0  # after everything else was examined
CLOCK_STEP_S = 5.0  # a larger one is reported at once; the leader extrapolates the clock of the last report
RESEND_S = 3600.0  # against clocks that drift

Check = Callable[[bool], Awaitable[Sequence[Trouble]]]
"""Takes whether to be thorough."""


class _Confirmed:
    """The results of one check."""

    def __init__(self, check: Check) -> None:
        self._check = check
        self.seen: set[tuple[str, str, str]] = set()
        self.troubles: Sequence[Trouble] = ()

    async def run(self, *, thorough: bool) -> None:
        found = await self._check(thorough)
        before, self.seen = self.seen, {(one.code, one.entry, one.task_id) for one in found}
        self.troubles = [one for one in found if thorough or (one.code, one.entry, one.task_id) in before]

    async def run_in_time(self) -> None:
        """A check that hangs keeps its last results, and delays no other."""
        with contextlib.suppress(TimeoutError):
            async with slowness.timeout(CHECK_TIMEOUT_S):
                await self.run(thorough=False)


class SelfCheck(NodePart):
    def __init__(self, member: LocalMember, connect: Connect, survey_disks: SurveyDisks) -> None:
        self._member, self._connect, self._survey_disks = member, connect, survey_disks
        environment = self._environment = member.context.environment
        network = self._network = member.context.network
        worker = self._worker = member.workload.worker
        self._views, self._supervisor = member.views, member.supervisor
        self._proxy = member.parts.get(NodeRoutes).proxy
        data = member.parts.get(NodeData).checker
        member.session.build_check_report = self.build_report
        self._paths = PathCheck(environment.echoes)
        self._ports = PortCheck(worker.runners.values(), environment.sockets, connect, environment.now)
        self._port_check = _Confirmed(lambda _: self._ports.check())
        self._checks = (
            _Confirmed(self._check_memory),
            _Confirmed(lambda thorough: worker.examine(thorough=thorough)),
            _Confirmed(lambda thorough: network.examine(thorough=thorough)),
            _Confirmed(self._check_resolver),
            _Confirmed(lambda _: data.examine(worker.runners.values())),
            self._port_check,
        )
        self._differences: list[Trouble] = []
        self._state = (0, "")
        self._report: Examination | None = None  # without the clock
        self._resend_at = 0.0
        self._clock_offset = 0.0

    def list_loops(self) -> dict[str, LoopFunction]:
        return {SELF_CHECK: self.run}

    async def run(self) -> None:
        for number in itertools.count():
            await asyncio.sleep(ticks.compute_delay(ROUND_S))
            with self._supervisor.contain(SELF_CHECK):  # the report then includes this failure
                await self._run_round(local=number % LOCAL_EVERY == 0)
            if number:
                self._publish()

    async def _run_round(self, *, local: bool) -> None:
        checks = [check for check in self._checks if local or check.seen]
        if self._port_check not in checks and self._ports.has_unchecked():
            checks.append(self._port_check)
        running = asyncio.gather(*(check.run_in_time() for check in checks))
        try:
            if self._views.done is not None and self._views.told is not None:
                await self._paths.check(self._views.told, self._views.avoided)
            await running
        finally:
            running.cancel()
        manager = self._member.manager
        self._state = await manager.state_digests.take_settled() if manager is not None else (0, "")

    async def _check_memory(self, thorough: bool) -> Sequence[Trouble]:  # noqa: ARG002 - a Check
        return (
            *self._member.managing.certificate.troubles(),
            *self._proxy.failing.troubles,
            *self._member.parts.get(NodeVolumes).list_troubles(),
            *check_live_restore(self._member.describer.info, self._member.context.config),
            *self._views.late(),
        )

    async def _check_resolver(self, thorough: bool) -> Sequence[Trouble]:  # noqa: ARG002 - a Check
        what = await self._environment.check_resolver()
        return [Trouble(code="RESOLVER_UNREACHABLE", entry="DNS servers", what=what)] if what else []

    def _list_troubles(self) -> tuple[Trouble, ...]:
        failed = (
            Trouble(code="FEATURE_FAILED", entry=f.feature, what=f.text) for f in self._member.list_failures()
        )
        found = (check.troubles for check in self._checks)
        return abridged(itertools.chain(self._differences, failed, *found))

    def _publish(self) -> None:
        index, state = self._state
        report = Examination(
            troubles=self._list_troubles(), paths=self._paths.faults, state=state, state_index=index
        )
        now = asyncio.get_running_loop().time()
        offset = self._environment.now() / SECOND - now
        if (
            report != self._report
            or now >= self._resend_at
            or abs(offset - self._clock_offset) > CLOCK_STEP_S
        ):
            self._report, self._resend_at, self._clock_offset = report, now + RESEND_S, offset
            self._member.session.report_check()

    def build_report(self) -> Examination | None:
        return None if self._report is None else replace(self._report, clock=self._environment.now())

    def examine(self, wanted: ExaminationWanted, outdated: tuple[str, ...]) -> None:
        with self._supervisor.contain(SELF_CHECK):
            self._compare(wanted, outdated)
        if wanted.request_id != COMPARE_ONLY:
            self._supervisor.spawn(self._respond(wanted), "examination")

    async def _respond(self, wanted: ExaminationWanted) -> None:
        found = await self._check_all(wanted)
        try:
            await self._member.leader.ask("Examined", Examined(wanted.request_id, found), EXAMINED_TIMEOUT_S)
        except SwarmError as err:
            log.info("cannot send this node's diagnostics to the leader: %s", err)

    def _compare(self, wanted: ExaminationWanted, outdated: Iterable[str]) -> None:
        """Compare with the leader's state, before any later message changes this node's.

        ``outdated``: the parts of the network view that differ.
        """
        what = "this node's copy differs from the leader's"
        self._differences = [
            Trouble(code="STATE_DIFFERS", entry=f"network view, part {part}", what=what) for part in outdated
        ]
        if wanted.tasks is not None:
            self._differences += self._worker.differences(wanted.tasks)

    async def _check_all(self, wanted: ExaminationWanted) -> Examination:
        """Check everything, repair what can be repaired, and measure the paths to all peers."""
        paths, port, consumers, _ = await asyncio.gather(
            self._paths.measure(self._views.told),
            self._report_port(wanted.port),
            self._survey_disks(),
            asyncio.gather(*map(self._check_thoroughly, self._checks)),
        )
        clock, state = self._environment.now(), ""
        if (manager := self._member.manager) is not None:
            with contextlib.suppress(TimeoutError):
                async with slowness.timeout(STATE_DIGEST_S):
                    state = await manager.state_digests.at(wanted.request_id)
        self._resend_at = 0.0  # the leader replaces the last report by this result
        return Examination(
            clock=clock,
            troubles=self._list_troubles(),
            paths=paths,
            state=state,
            port=port,
            disk_consumers=consumers,
        )

    async def _check_thoroughly(self, check: _Confirmed) -> None:
        with self._supervisor.contain(SELF_CHECK):  # without a response, the node would count as silent
            await check.run(thorough=True)

    async def _report_port(self, port: PortKey | None) -> PortReport | None:
        if port is None or self._views.done is None:
            return None
        holders = await self._network.port_holders()
        report = await port_report(self._views.done, port, holders, self._connect)
        refusing = [address for address, why in report.answers.items() if why]
        return replace(report, listeners=await self._ports.describe(refusing))
