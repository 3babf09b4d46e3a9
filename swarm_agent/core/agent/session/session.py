"""The node's side of its session with the leader: find the leader, connect, send heartbeats and statuses, receive assignments."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import math
import random
from collections.abc import Callable, Coroutine
from typing import Any, Protocol

import msgspec

from swarm_agent.core.agent.session.assigned import Assigned, AssignedTasks
from swarm_agent.core.agent.session.refusal import RefusalFile
from swarm_agent.core.ca.identity_files import NodeIdentity
from swarm_agent.core.ca.join_server import ManagerAddress
from swarm_agent.core.network.model.contract import NetworkView
from swarm_agent.core.network.model.view_parts import ReceivedView
from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import (
    AlreadyExists,
    NodeRemoved,
    NotFound,
    PermissionDenied,
    ReleaseTooOld,
    SwarmError,
)
from swarm_agent.core.objects.examination import Examination
from swarm_agent.core.objects.leases import RENEW_S
from swarm_agent.core.objects.samples import NodeSample
from swarm_agent.core.objects.stored.conditions import NodeCondition
from swarm_agent.core.objects.stored.records import Node, NodeDescription, TaskStatus
from swarm_agent.core.objects.volume_steps import VolumeReport
from swarm_agent.core.rpc.grpc import Call, Redirect, Rpc, is_connection_refused, is_handshake_timeout
from swarm_agent.core.rpc.messages import (
    BEATS_A_PERIOD,
    Assignments,
    Beat,
    CheckReport,
    Contents,
    DataWanted,
    Described,
    Down,
    ExaminationWanted,
    Heard,
    Hello,
    Leased,
    Leaving,
    LogsWanted,
    Managers,
    Networks,
    NetworksWanted,
    NodeChanged,
    PathsChecked,
    PathsWanted,
    Pausing,
    Piece,
    PortProbeWanted,
    Probe,
    ProbeReply,
    RemovedServices,
    RestartConfirmed,
    Silent,
    Statuses,
    Trust,
    TunnelWanted,
    Up,
    UsageReport,
    VolumeReports,
    VolumeSteps,
    Welcome,
)
from swarm_agent.core.system import slowness, ticks
from swarm_agent.core.system.backoff import compute_backoff, generate_backoff
from swarm_agent.core.system.waiting import cancel_tasks, wait_for_event_until

log = logging.getLogger(__name__)

REPORT_COALESCE_S = 0.01
USAGE_DELAY_S = 2.0
STATUSES_AT_ONCE = 250  # per message, so that it stays within the size limit however long the errors are
CONNECT_TIMEOUT_S = 3.0
WELCOME_TIMEOUT_S = 1.5
CONFIRM_TIMEOUT_S = 2.5  # a manager that confirms no beat for this long is considered deposed
CONFIRM_BEATS = 2.5  # the same in beats, if these are more than a second apart
LEASE_STRETCH = 2  # leases do not stretch: leave time to renew one with the next leader
LATE_S = 0.25  # a timer this late means that this process was not running
LEAVE_TIMEOUT_S = 2.0
PAUSE_S = 10.0  # time for a restart of the daemon on a busy host
PAUSE_TIMEOUT_S = 1.0
ANNOUNCE_TIMEOUT_S = 8.0  # for a session whose hello announces a planned restart, and for the long leases
SAME_LEADER_S = 3.5  # in a large swarm, a shorter outage does not cost a reconnect window
BACK_OFF_S = (0.05, 1.0)  # first and longest pause between attempts
REFUSED_BACK_OFF_S = (1.0, 5.0)  # the same while another host has this node's identity
OLD_LEADER_S = 60.0  # each hello makes this node ready, so a refused leader must not get many
SAID = 10_000  # characters of errors already logged that are remembered


class Orders(Protocol):
    """What a session needs from the member it belongs to, which carries out the leader's messages."""

    async def assign(
        self, full: bool, assignments: tuple[Assigned, ...], removed: tuple[str, ...]
    ) -> None: ...
    async def contents(self, pieces: tuple[Piece, ...]) -> None: ...
    async def network(self, view: NetworkView) -> None: ...
    async def node_changed(self, node: Node) -> None: ...
    async def managers_changed(self, managers: tuple[ManagerAddress, ...]) -> None: ...
    async def trust(self, told: Trust) -> None: ...
    def silent(self, nodes: tuple[str, ...]) -> None: ...
    def pass_on(
        self, order: VolumeSteps | PathsWanted | DataWanted | RemovedServices | PortProbeWanted
    ) -> None: ...
    def logs_wanted(self, wanted: LogsWanted) -> None: ...
    def tunnel_wanted(self, wanted: TunnelWanted) -> None: ...
    def examination_wanted(self, wanted: ExaminationWanted, outdated: tuple[str, ...]) -> None:
        """``outdated``: parts of the network view that differ from the leader's."""

    def statuses(self) -> list[tuple[str, TaskStatus]]: ...
    def lease_wanted(self) -> bool: ...
    def lease_beat(self) -> int: ...
    def leased(self, number: int, *, is_long: bool) -> None: ...
    async def removed(self) -> None: ...
    async def displaced(self) -> None:
        """Another host has this node's identity, and with it the node's tasks."""


class SessionAgent:
    """Keeps a session open for as long as ``run`` runs. ``report`` may be called at any time."""

    def __init__(
        self,
        orders: Orders,
        identity: Callable[[], NodeIdentity],
        managers: Callable[[], tuple[ManagerAddress, ...]],
        hello: Callable[[], Hello],
        rng: random.Random,
        rpc: Rpc,
        refusal_file: RefusalFile | None = None,
    ) -> None:
        self._rpc = rpc
        self._orders = orders
        self._identity = identity
        self._managers = managers
        self._hello = hello
        self._rng = rng
        self._pending: dict[str, TaskStatus] = {}
        self._news = asyncio.Event()
        self._described: NodeDescription | None = None
        self._leaving = False
        self._assigned = False  # this session has delivered all our tasks
        self._networks_wanted = False  # our network view is out of step: waiting for a full one
        self._ask_networks = False  # the request for it has to be sent
        self._beat_now = False
        self._leasing = False  # the last beat requested a lease
        self._confirmed_at: float | None = None  # the last confirmation, or the first beat that requested one
        self._goodbye_sent = asyncio.Event()
        self._reconnect_s = 0.0  # see ``Welcome``
        self._view = ReceivedView()
        self._local = False  # the manager runs in this process
        self._handshake_timeouts: dict[str, int] = {}  # in a row, by address
        self._welcome_factors: dict[str, int] = {}  # by address, doubled with each timeout
        self._usage: NodeSample | None = None
        self._beat_s = 0.0
        self._check_due = False
        self.build_check_report: Callable[[], Examination | None] = lambda: None
        self._takes_volume_reports = False  # this session has delivered volume steps
        self._volume_reports: dict[str, VolumeReport] = {}
        self._paths_request = ""  # the id of this session's last ``PathsWanted``
        self._paths: PathsChecked | None = None
        self._pausing = False  # a pause has to be announced
        self._paused = False  # the pause was announced: open no more sessions
        self._restart_until = -math.inf  # the end of a planned restart; each hello until then announces it
        self._restart_confirmed = asyncio.Event()
        self._over = asyncio.Event()
        self._probe = 0  # the number of a probe to reply to
        self._outdated = ""  # why the open session has to be replaced
        self._refusals = 0  # in a row
        self._refusal_file = refusal_file
        # Why the leader takes this host for a copy. Only an operator ends that.
        self.refusal = refusal_file.reason if refusal_file else ""
        self.old_leader = ""  # why this node has left the last leader that it reached
        self.leader: str = ""  # RPC address of the manager that serves us
        self.connected = asyncio.Event()
        self._opened = asyncio.Event()  # set with each session that opens

    def report(self, task_id: str, status: TaskStatus) -> None:
        self._pending[task_id] = status
        self._news.set()

    def report_usage(self, sample: NodeSample, *, at_once: bool = False) -> None:
        """Send the sample with the next heartbeat if that is near, which saves both sides a wake-up."""
        self._usage = sample
        if at_once or self._beat_s > USAGE_DELAY_S:
            self._news.set()

    def report_check(self) -> None:
        """Send the report with the next heartbeat. It is built then, because it contains the time."""
        self._check_due = True

    def report_volume(self, report: VolumeReport) -> None:
        if self._takes_volume_reports:
            self._volume_reports[report.id] = report
            self._news.set()

    def report_paths(self, report: PathsChecked) -> None:
        if report.request_id == self._paths_request:
            self._paths = report
            self._news.set()

    def described(self, description: NodeDescription) -> None:
        self._described = description
        self._news.set()

    def reopen(self, reason: str) -> None:
        """Replace the open session, because its hello is outdated."""
        self._outdated = reason
        self._news.set()

    async def leave(self) -> None:
        """Tell the leader on the open session, if there is one, that this node leaves the swarm."""
        if not self.connected.is_set():
            return
        self._leaving = True
        self._news.set()
        with contextlib.suppress(TimeoutError):
            async with slowness.timeout(LEAVE_TIMEOUT_S):
                await self._goodbye_sent.wait()

    async def until_served(self, by: Callable[[str], bool]) -> None:
        """Wait for a session with a manager whose RPC address satisfies ``by``."""
        while not self.leader or not by(self.leader):
            self._opened.clear()
            await self._opened.wait()

    async def announce_restart(self, seconds: float) -> None:
        """Ask the leader to wait up to ``seconds`` for this node's next process.

        The request is part of each hello, so it also reaches a leader that is elected before this process
        ends. The next process does not repeat it, which ends the wait. This returns once the leader has
        granted the long leases.

        Raises:
            TimeoutError: no leader has responded. One may still receive the request.
        """
        self._restart_until = asyncio.get_running_loop().time() + seconds
        self.reopen("a restart is planned")
        self._restart_confirmed.clear()
        async with slowness.timeout(ANNOUNCE_TIMEOUT_S + self._reconnect_window):
            await self._restart_confirmed.wait()

    async def pause(self) -> None:
        """Announce on the open session, if there is one, that this daemon restarts, so that the leader does not replace its tasks."""
        if not self.connected.is_set():
            return
        self._pausing = True
        self._news.set()
        with contextlib.suppress(TimeoutError):
            async with slowness.timeout(PAUSE_TIMEOUT_S):
                await self._over.wait()

    async def run(self) -> None:
        """Keep a session open until cancelled or removed from the swarm.

        The first redirect to a manager is followed immediately. If that manager does not serve, further redirects to it are followed with the
        same growing pauses as all other attempts. Only a successful session resets the pause.
        """
        pauses = generate_backoff(*BACK_OFF_S)
        hint = tried = ""
        vain = said = ""  # the last redirect that led to no session; the errors logged since the last session
        clock = asyncio.get_running_loop().time
        retry_until: float | None = None  # while the last leader is retried
        while True:
            addr = tried = hint or self._choose(tried)
            vain = hint or vain
            hint = ""
            if addr:
                opened = False
                try:
                    await self._session(addr, searching=retry_until is None)
                except Redirect as err:
                    hint = err.addr
                    opened = self.connected.is_set()
                except NotFound as err:
                    log.warning("this node is no longer part of the swarm: %s", err)
                    await self._orders.removed()
                    return
                except NodeRemoved as err:
                    log.warning("%s", err)
                    await self._orders.removed()
                    return
                except AlreadyExists as err:
                    await self._back_off(str(err))
                    hint, vain, retry_until = addr, "", None
                    continue
                except ReleaseTooOld as err:
                    log.error("manager %s: %s", addr, err)
                    await asyncio.sleep(OLD_LEADER_S)
                except PermissionDenied as err:
                    log.warning("manager %s: %s", addr, err)
                except (SwarmError, OSError) as err:
                    opened = self.connected.is_set()
                    # while the swarm has no leader, log each error once, not with every attempt
                    level = logging.DEBUG if not opened and str(err) in said else logging.INFO
                    log.log(level, "session with %s ended: %s", addr, err)
                    said = "" if opened else f"{said}\n{err}"[-SAID:]
                    if retry_until is not None and is_connection_refused(err):
                        retry_until = min(retry_until, clock())  # a restarted process does not lead
                except Exception:  # a bug in the handling of one message must not end this loop
                    opened = self.connected.is_set()
                    log.exception("session with %s failed", addr)
                finally:
                    self.connected.clear()
                    self.leader = ""
                if opened:
                    retry_until = clock() + SAME_LEADER_S
                    pauses, vain, said = generate_backoff(*BACK_OFF_S), "", ""
            if self._paused:
                break
            # In a large swarm, retry the same leader soon. If it is gone, all nodes have lost it, and their
            # handshakes with the next one would time out together.
            window = self._reconnect_window
            if window and retry_until is not None and clock() < retry_until and not hint:
                hint = tried
                await asyncio.sleep(self._rng.uniform(0, window / 10))
            elif window and retry_until is not None:
                spread = self._rng.uniform(0, window / 5)
                await asyncio.sleep(max(0.0, min(clock(), retry_until) + spread - clock()))
                retry_until = None
            elif window and (not hint or hint == vain):
                await asyncio.sleep(self._rng.uniform(0, window / 5))
            elif hint and hint != vain:
                await asyncio.sleep(self._rng.uniform(0, BACK_OFF_S[0]))
            else:
                await asyncio.sleep(self._rng.uniform(0, next(pauses)))
        self._over.set()

    async def _back_off(self, refusal: str) -> None:
        if refusal != self.refusal or not self._refusals:
            log.error("the leader refuses this host: %s", refusal)
        self.refusal = refusal
        if self._refusal_file:
            await self._refusal_file.save(refusal)
        if not self._refusals:
            await self._orders.displaced()
        self._refusals += 1
        await asyncio.sleep(min(REFUSED_BACK_OFF_S[0] * self._refusals, REFUSED_BACK_OFF_S[1]))

    @property
    def _reconnect_window(self) -> float:
        return 0.0 if self._leasing else self._reconnect_s  # a lease cannot wait

    def _choose(self, tried: str) -> str:
        """A random manager, if possible not the one that was just tried."""
        known = [m.rpc_addr for m in self._managers() if m.rpc_addr]
        known = [addr for addr in known if addr != tried] or known
        return self._rng.choice(known) if known else ""

    async def _session(self, addr: str, *, searching: bool) -> None:
        # The first retry is not longer yet: a frozen leader must not keep the node from its successor.
        timeouts = self._handshake_timeouts.pop(addr, 0)
        factor = compute_backoff(timeouts - 1, 1, slowness.MAX)
        if searching:  # all workers of a large swarm queue for a handshake with the next leader
            factor = max(factor, math.ceil(self._reconnect_window / 10))
        # A lease would expire during a stretched wait for a dead host.
        minimum = 1 if self._orders.lease_wanted() else slowness.get_factor()
        client = self._rpc.client(addr, self._identity(), factor=max(factor, minimum))
        call = client.bidirectional("Session")
        try:
            welcome = await self._open(call, addr, CONNECT_TIMEOUT_S * factor)
            self._record_leader(welcome.slowness)
            self.leader = addr
            self._probe = 0
            self.connected.set()
            self._opened.set()
            if not welcome.confirms_restart:  # with the previous release, the welcome is the confirmation
                self._confirm_restart()
            self._assigned, self._confirmed_at = False, None
            self._leasing, self._check_due = False, True
            self._takes_volume_reports, self._volume_reports = False, {}
            self._paths_request, self._paths = "", None
            self._networks_wanted = self._ask_networks = False
            self._pending = dict(self._orders.statuses())
            self._news.set()
            self._beat_s = beat_s = welcome.heartbeat_period / 1e9 / BEATS_A_PERIOD
            orders: asyncio.Queue[Down] = asyncio.Queue()
            await first_to_end(self._read(call, orders), self._obey(orders), self._write(call, beat_s))
        except SwarmError as err:
            if is_handshake_timeout(err):
                self._handshake_timeouts[addr] = timeouts + 1
            raise
        finally:
            await client.close()

    async def _open(self, call: Call, addr: str, connect_timeout_s: float) -> Welcome:
        self._described = None  # hello contains a newer description
        self._outdated = ""
        hello = msgspec.structs.replace(
            self._hello(),
            slowness=slowness.get_own(),
            refused=bool(self.refusal),
            leasing=self._orders.lease_wanted(),
            networks=self._view.resume(),
            restart_s=max(0.0, self._restart_until - asyncio.get_running_loop().time()),
        )
        about = hello.description
        if self.old_leader:
            hello = msgspec.structs.replace(hello, description=_mark_unusable(about))
        self._local = addr == hello.rpc_addr
        try:
            async with slowness.timeout(connect_timeout_s):  # gRPC would try a dead host for 20 s
                await call.write(hello)
        except TimeoutError as err:
            raise SwarmError(f"cannot connect: {err}") from err
        factor = slowness.MAX if self._local else self._welcome_factors.get(addr, 1)
        try:
            async with slowness.timeout(WELCOME_TIMEOUT_S * factor + self._reconnect_window / 2):
                welcome = await call.read()
        except TimeoutError as err:
            # Each hello adds to the manager's work and to this node's rate limit,
            # so retries with the same timeout might never succeed.
            self._welcome_factors[addr] = min(2 * factor, slowness.MAX)
            raise SwarmError(f"no response: {err}") from err
        if not isinstance(welcome, Welcome):
            raise SwarmError(f"unexpected first message {welcome!r}")
        self.old_leader = "" if welcome.restarts else features.OLD_LEADER
        if self.old_leader:
            raise ReleaseTooOld(self.old_leader)
        if hello.description is not about:
            self._described = self._described or about
        self._welcome_factors.clear()
        self._handshake_timeouts.clear()
        self._reconnect_s = 0.0 if hello.rpc_addr else welcome.reconnect_s
        return welcome

    def _confirm_restart(self) -> None:
        if not self._outdated:  # otherwise this session's hello precedes the last announcement
            self._restart_confirmed.set()

    def _record_leader(self, factor: int) -> None:
        if not self._local:
            slowness.record_peer("leader", factor)

    async def _read(self, call: Call, orders: asyncio.Queue[Down]) -> None:
        """Handle confirmations at once and queue all other messages: a lease must not expire because setting up networks takes long."""
        while True:
            message: Down = await call.read()
            if isinstance(message, Leased | Heard):
                self._record_leader(message.slowness)
            if isinstance(message, Leased):
                self._confirmed_at = asyncio.get_running_loop().time()
                self._orders.leased(message.number, is_long=message.is_long)
            elif isinstance(message, RestartConfirmed):
                self._confirm_restart()
            elif isinstance(message, Probe):
                self._probe = message.number
                self._news.set()
            elif isinstance(message, Heard):
                if not self._leasing:  # if the leader refuses a lease, the session must time out and reopen
                    self._confirmed_at = asyncio.get_running_loop().time()
            else:
                # An overloaded leader confirms late, and a new session would add to its load.
                if self._confirmed_at is not None and not self._leasing and slowness.get_factor() > 1:
                    self._confirmed_at = asyncio.get_running_loop().time()
                orders.put_nowait(message)

    async def _obey(self, orders: asyncio.Queue[Down]) -> None:
        tasks, view = AssignedTasks(), self._view
        held: list[Assignments] = []  # until the full network view arrives: it may have their networks
        while True:
            message = await orders.get()
            match message:
                case Assignments():
                    if self._networks_wanted:
                        held.append(message)
                    else:
                        await self._assign(tasks, message)
                case Contents(pieces):
                    await self._orders.contents(pieces)
                case Networks(sequence, parts, dropped, whole):
                    known = view.take(sequence, parts, dropped, whole=whole)
                    if known is None and whole:
                        raise SwarmError("the full network view does not match the manager's digest")
                    if known is None:
                        self._ask_for_networks()
                        continue
                    self._networks_wanted = False
                    await self._orders.network(known)
                    while held:
                        await self._assign(tasks, held.pop(0))
                case NodeChanged(node):
                    await self._orders.node_changed(node)
                case Managers(managers):
                    await self._orders.managers_changed(managers)
                case Trust():
                    await self._orders.trust(message)
                case Silent(nodes):
                    self._orders.silent(nodes)
                case VolumeSteps():
                    self._takes_volume_reports = True
                    self._orders.pass_on(message)
                case PathsWanted(request_id):
                    self._paths_request = request_id
                    self._orders.pass_on(message)
                case DataWanted() | RemovedServices() | PortProbeWanted():
                    self._orders.pass_on(message)
                case LogsWanted():
                    self._orders.logs_wanted(message)
                case TunnelWanted():
                    self._orders.tunnel_wanted(message)
                case ExaminationWanted(_, _, networks):
                    if self._networks_wanted:  # everything is on its way anyway
                        message, networks = msgspec.structs.replace(message, tasks=None), None
                    outdated = view.differing(networks) if networks is not None else ()
                    self._orders.examination_wanted(message, outdated)
                case _:
                    raise SwarmError(f"unexpected message {type(message).__name__}")

    async def _assign(self, tasks: AssignedTasks, message: Assignments) -> None:
        await self._orders.assign(message.full, tasks.take(message), message.removed)
        # Request no lease earlier: with one, we might start a task that was moved to another node while we were disconnected.
        self._assigned = self._assigned or message.full
        self._beat_now = self._orders.lease_wanted()
        self._news.set()

    def _ask_for_networks(self) -> None:
        if not self._networks_wanted:
            log.warning("the network view differs from the manager's: requesting the full view")
            self._networks_wanted = self._ask_networks = True
            self._news.set()

    async def _write(self, call: Call, beat_s: float) -> None:
        loop = asyncio.get_running_loop()
        next_beat = loop.time()
        while not self._outdated:
            for message in self._outgoing():
                await call.write(message)
                if isinstance(message, Leaving):
                    self._goodbye_sent.set()
                if isinstance(message, Pausing):
                    self._paused = True
                    # Send nothing more, because a beat would revoke the pause. The manager confirms it by ending the session.
                    await asyncio.Event().wait()
            now = loop.time()
            leasing = self._assigned and self._orders.lease_wanted()
            if now >= next_beat or (leasing and self._beat_now):
                self._beat_now = False
                next_beat = now + (min(beat_s, RENEW_S) if leasing else ticks.compute_delay(beat_s))
                lease = self._orders.lease_beat() if leasing else 0
                await call.write(Beat(lease, not leasing, slowness.get_own()))
                self._asked(now, leasing)
            patience = self._compute_confirm_timeout(beat_s, leasing)
            self._must_be_confirmed(loop.time(), patience)
            self._news.clear()
            if self._to_be_said():
                continue
            waiting_since, until = loop.time(), next_beat
            if self._confirmed_at is not None:
                until = min(until, self._confirmed_at + patience)
            if not await wait_for_event_until(self._news, until):
                late = loop.time() - until
                slowness.record_delay(min(late, loop.time() - waiting_since))
                if late > LATE_S and self._confirmed_at is not None:
                    self._confirmed_at += late  # time this process did not run is not the manager's fault
                continue
            await asyncio.sleep(REPORT_COALESCE_S)
        raise SwarmError(self._outdated)

    def _compute_confirm_timeout(self, beat_s: float, leasing: bool) -> float:
        factor = slowness.get_factor()
        if leasing:
            return CONFIRM_TIMEOUT_S * min(factor, LEASE_STRETCH)
        if self._local:  # a manager in this process cannot vanish, and ends the session when it is deposed
            factor = slowness.MAX
        # Stretched like the next leader's wait for this node, which must be the longer one.
        period_s = slowness.stretch_period(beat_s * BEATS_A_PERIOD, factor)
        return max(CONFIRM_TIMEOUT_S * factor, CONFIRM_BEATS * period_s / BEATS_A_PERIOD)

    def _asked(self, now: float, leasing: bool) -> None:
        """A beat was sent."""
        if self._confirmed_at is None or leasing != self._leasing:
            self._confirmed_at = now
        self._leasing = leasing

    def _must_be_confirmed(self, now: float, patience_s: float) -> None:
        if self._confirmed_at is not None and now >= self._confirmed_at + patience_s:
            raise SwarmError("this manager does not confirm that it is the leader")

    def _to_be_said(self) -> bool:
        said = self._pending or self._leaving or self._pausing or self._ask_networks or self._probe
        return bool(said or self._volume_reports or self._outdated) or self._described is not None

    def _outgoing(self) -> list[Up]:
        out: list[Up] = []
        if self._probe:
            out.append(ProbeReply(self._probe))
            self._probe = 0
        if self._ask_networks:
            out.append(NetworksWanted())
            self._ask_networks = False
        if self._described is not None:
            out.append(Described(self._described))
            self._described = None
        if self._pending:
            items = tuple(self._pending.items())
            out += [Statuses(items[n : n + STATUSES_AT_ONCE]) for n in range(0, len(items), STATUSES_AT_ONCE)]
            self._pending = {}
        if self._paths is not None:
            out.append(self._paths)
            self._paths = None
        if self._volume_reports:
            out.append(VolumeReports(tuple(self._volume_reports.values())))
            self._volume_reports = {}
        if self._usage is not None:
            out.append(UsageReport(self._usage))
            self._usage = None
        if self._check_due and (found := self.build_check_report()) is not None:
            out.append(CheckReport(found))
            self._check_due = False
        if self._leaving:
            out.append(Leaving())
            self._leaving = False
        if self._pausing:
            # Leased tasks stop with the lease, so a longer pause would delay its replacement.
            out.append(Pausing(PAUSE_S if self._leasing else slowness.estimate_restart(PAUSE_S)))
            self._pausing = False
        return out


async def first_to_end(*works: Coroutine[Any, Any, None]) -> None:
    """Run concurrently until one ends; cancel the others and raise its error."""
    tasks = [asyncio.create_task(work) for work in works]
    try:
        done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        await cancel_tasks(tasks)
    for task in done:
        task.result()


def _mark_unusable(about: NodeDescription) -> NodeDescription:
    """Keep a refused leader from assigning tasks after each hello, as any type that it does not know does."""
    refusal = NodeCondition(type="LeaderRefused", message=features.OLD_LEADER)
    return msgspec.structs.replace(about, conditions=(*about.conditions, refusal))
