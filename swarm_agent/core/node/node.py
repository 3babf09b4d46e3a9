"""Makes this host a member of a swarm, resumes its membership after a restart, and ends it.

Handles requests, shows the current state, and carries out the actions of ``lifecycle`` that concern the host as a whole; ``runner`` owns the
state and calls the actions one at a time. The member's own work is in ``member``. Of HTTP, only the errors for refused requests are used here.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from swarm_agent.core.api.docker.swarm import ALREADY, NOT_LOCKED, NOT_PART
from swarm_agent.core.api.readiness import LOCKED
from swarm_agent.core.ca.identity_files import NodeIdentity, load_certificate
from swarm_agent.core.http.server import HttpError
from swarm_agent.core.node.context import NodeContext
from swarm_agent.core.node.enrollment import Enrollment, EnrollmentPlan, PlainUnavailable
from swarm_agent.core.node.leftovers import Leftovers
from swarm_agent.core.node.lifecycle import MEMBER_RUNS, Action, Conditions, Event, State
from swarm_agent.core.node.member import LocalMember
from swarm_agent.core.node.membership import load_membership
from swarm_agent.core.node.runner import LifecycleRunner
from swarm_agent.core.node.state import NodeStateFiles, begin, forget, repair_files
from swarm_agent.core.node.stored_member import StoredMember
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import NoLeader, SwarmError, Unavailable
from swarm_agent.core.objects.spec.specs import InitRequest, JoinRequest, RecoverOptions
from swarm_agent.core.system import slowness
from swarm_agent.core.system.addresses import split_addr
from swarm_agent.core.system.durable_files import keep_private

if TYPE_CHECKING:
    from swarm_agent.core.manager.manager import Manager

log = logging.getLogger(__name__)

JOIN_WAIT_S = 20.0
RETRY_S = 2.0
DEMOTION_S = 10.0
CATCH_UP_S = 1.0
JOIN_TIMEOUT = (
    "Timeout was reached before node joined. The attempt to join the swarm will continue in the background. "
    'Use the "docker info" command to see the current swarm status of your node.'
)
LAST_MANAGER = (
    "You are attempting to leave the swarm on a node that is participating as a manager. "
    "Removing the last manager erases all current state of the swarm. Use `--force` to ignore this message. "
)
DOCKER_STATES = {
    State.OUTSIDE: "inactive",
    State.JOINING: "inactive",
    State.LOCKED: "locked",
    State.STARTING: "pending",
    State.LEAVING: "inactive",
}


class LocalNode:
    """See the module docstring. Implements ``runner.Actions``. ``member`` is None while no member is running."""

    def __init__(self, context: NodeContext) -> None:
        config, engine, environment = context.config, context.engine, context.environment
        self._context, self._environment = context, environment
        self._state_dir = Path(config.state_dir)
        self._forms = forms = context.extensions.stored_forms
        self._enrollment = Enrollment(
            config, engine, context.new_id, environment, context.network.host_net, forms.state
        )
        self._plan: EnrollmentPlan | None = None  # the member this host is about to become
        self._stored = StoredMember(config, environment.certificates.entropy, forms.convert_membership)
        self._running: LocalMember | None = None
        self._error = ""  # why the member cannot start yet
        self._leftovers = Leftovers(self._state_dir, engine, environment)
        self._life = LifecycleRunner(self)

    # --- current state -----------------------------------------------------------------------------------------------
    @property
    def member(self) -> LocalMember | None:
        return self._running if self._life.state in MEMBER_RUNS else None

    @property
    def state(self) -> str:
        """The local node state, in the terms of Docker's API."""
        if self._life.state is State.STARTING and self._error:
            return "error"
        return DOCKER_STATES.get(self._life.state, "active")

    @property
    def error(self) -> str:
        """What is wrong with this node's membership; "" if nothing is."""
        if self._life.state is State.LOCKED:
            return LOCKED
        member = self.member
        if member is None:
            return self._error
        lost = member.manager.contact.explain_loss() if member.manager is not None else ""
        return member.session.refusal or member.session.old_leader or member.monitor.error or lost

    @property
    def node_id(self) -> str:
        return self.member.membership.node_id if self.member is not None else ""

    @property
    def node_addr(self) -> str:
        return self.member.membership.advertise_host if self.member is not None else ""

    @property
    def role(self) -> str:
        return self.member.membership.role if self.member is not None else ""

    # --- starting and stopping the daemon -----------------------------------------------------------------------------
    def resume(self) -> None:
        """Resume the membership found in the state directory, if any; complete or undo a change that was interrupted."""
        keep_private(self._state_dir)
        repair_files(self._state_dir, self._forms.convert_membership)
        self._leftovers.resume()
        found = self._stored.find()
        if found is not None:
            self._life.post(found)

    async def stop(self, *, pausing: bool = False) -> None:
        """Stop the member; the host stays in the swarm. ``pausing``: announce that it will be back within seconds."""
        if self.member is not None and pausing:
            await self.member.pause()
        await self._life.stop()
        await self._leftovers.stop()
        if self._running is not None:
            await self._running.stop()

    async def started(self, within_s: float) -> None:
        """Wait until the member that is being started runs, or cannot start, or the time is over."""
        await self._life.until(lambda: self._life.state is not State.STARTING or bool(self._error), within_s)

    # --- requests --------------------------------------------------------------------------------------------------------
    async def init(self, request: InitRequest) -> str:
        """Create a cluster. A failure leaves nothing behind."""
        member = await self._become(Event.INIT, lambda: self._enrollment.to_init(request))
        await member.wait_connected(JOIN_WAIT_S)
        return member.membership.node_id

    async def recover(self, options: RecoverOptions, data: bytes, key: bytes) -> str:
        """Restore a cluster from a backup. A failure leaves nothing behind."""
        member = await self._become(Event.RECOVER, lambda: self._enrollment.to_recover(options, data, key))
        await member.wait_connected(JOIN_WAIT_S)
        return member.membership.node_id

    async def join(self, request: JoinRequest) -> tuple[str, ...]:
        """Join a cluster; returns warnings. A failure before the certificate is issued leaves nothing behind; later, joining continues in the
        background."""
        warnings: tuple[str, ...] = ()

        async def enrol() -> EnrollmentPlan:
            nonlocal warnings
            plan = await self._enrollment.to_join(request)
            warnings = plan.warnings
            return plan

        member = await self._become(Event.JOIN, enrol)
        for text in warnings:
            log.warning("%s", text)
        began = asyncio.get_running_loop().time()
        await member.wait_connected(JOIN_WAIT_S)
        left_s = began + JOIN_WAIT_S * slowness.get_factor() - asyncio.get_running_loop().time()
        await self._life.until(lambda: _has_joined(member) or self.member is not member, left_s)
        if self.member is not member or not _has_joined(member):
            raise PlainUnavailable(JOIN_TIMEOUT).with_cause(Cause.JOIN_CONTINUES)
        return warnings

    async def _become(self, event: Event, plan: Callable[[], Any]) -> LocalMember:
        await self._life.ask(event, plan)
        if self._running is None:
            raise Unavailable("this host has left the swarm again")
        return self._running

    async def unlock(self, unlock_key: bytes) -> None:
        """Unlock this manager's keys and start it. If the start takes long, it continues in the background, as at any start.

        Raises:
            InvalidUnlockKey: the keys stay locked; the call can be repeated.
        """
        await self._life.ask(Event.UNLOCK, check=lambda: self._stored.unlock(unlock_key))
        await self._life.until(lambda: self._life.state is not State.STARTING, JOIN_WAIT_S)

    async def force_new_cluster(self, request: InitRequest) -> str:
        await self._life.ask(Event.FORCE_NEW_CLUSTER, request)
        return self.node_id

    async def leave(self, *, force: bool) -> None:
        """Leave for good. Once begun, this is completed even if the caller is cancelled."""
        if not force:
            await self._wait_for_demotion()
        await self._life.ask(Event.FORCED_LEAVE if force else Event.LEAVE, force)

    async def _wait_for_demotion(self) -> None:
        """Wait until a manager that has just been demoted has stepped down."""
        manager = self.member.manager if self.member is not None else None
        if manager is None or self._life.state is not State.MANAGER:
            return
        with contextlib.suppress(SwarmError, TimeoutError):
            async with slowness.timeout(CATCH_UP_S):
                await manager.replica.read_barrier()
        node = manager.store.nodes.get(self.node_id)
        if node is None or node.spec.role == "manager":
            return
        seconds = DEMOTION_S * slowness.get_factor()
        if not await self._life.until(lambda: self._life.state is not State.MANAGER, seconds):
            raise Unavailable(
                f"timed out after {seconds:g} s waiting for this node's demotion: see the leader's log, "
                "or use --force to leave anyway"
            )

    async def announce_restart(self, seconds: float) -> None:
        if self.member is None:
            raise Unavailable(f"this node has no session with a leader: its state is {self.state}")
        try:
            await self.member.session.announce_restart(seconds)
        except TimeoutError as err:
            raise Unavailable(
                "no leader has confirmed the restart: see swarmctl doctor on a manager"
            ) from err

    async def backup(self, key: bytes) -> Iterator[bytes]:
        if self.member is None or self.member.manager is None:
            raise NoLeader
        return await self.member.manager.create_backup(key)

    # --- Actions of the life cycle ---------------------------------------------------------------------------------------
    def conditions(self) -> Conditions:
        if self._running is None:
            return Conditions()
        return self._running.managing.conditions()._replace(cast_out=self._running.cast_out)

    def pause_s(self) -> float:
        if self._running is None:
            return RETRY_S
        return self._running.managing.pause_s(self._life.state)

    async def carry_out(self, action: Action, request: Any) -> Event | None:
        match action:
            case Action.PREPARE:
                self._plan = await request()
            case Action.BECOME:
                assert self._plan is not None
                return await self._begin(self._plan)
            case Action.START:
                return await self._start()
            case Action.STAND_ALONE:
                await self._stand_alone(request)
            case Action.MARK_LEAVING:
                if (node_files := self._node_files_to_give_up()) is not None:
                    await self._environment.write_state(node_files.mark_leaving)
            case Action.LEAVE | Action.CAST_OUT | Action.LEAVE_UNSTARTED:
                await self._go(action, force=bool(request))
            case Action.FORGET:
                await self._environment.write_state(forget, self._state_dir)
                self._running = self._stored.files = self._stored.locked = None
                self._error = ""
            case _:
                return await self._member_that_runs().managing.carry_out(action)
        return None

    def failed(self, action: Action, err: Exception) -> Event:
        if not isinstance(err, SwarmError | OSError):
            log.error("cannot %s: %s", action.value, err, exc_info=err)
        match action:
            case Action.PREPARE:
                return Event.REFUSED
            case Action.START:
                self._cannot_start_yet(err)
            case Action.STAND_ALONE:
                member = self._member_that_runs()
                if member.manager is not None:
                    return Event.REFUSED
                member.managing.failed(action, err)
            case Action.FORGET:
                log.error("cannot remove the state files of the swarm from %s: %s", self._state_dir, err)
            case Action.BECOME:
                pass  # the request is answered with the error
            case _:
                self._member_that_runs().managing.failed(action, err)
        return Event.FAILED

    def refusal(self, event: Event) -> Exception:
        state = self._life.state
        match event:
            case Event.INIT | Event.JOIN | Event.RECOVER:
                return HttpError(503, ALREADY)
            case Event.UNLOCK:
                return HttpError(409, NOT_LOCKED)
            case Event.FORCE_NEW_CLUSTER:
                why = f": {self.error}" if self.error else ""
                return HttpError(503, f"--force-new-cluster needs a manager, and this node is not one{why}")
            case _ if state is State.MANAGER:
                return HttpError(503, _leave_warning(self._member_that_runs()))
            case _ if state is State.LOCKED:
                return HttpError(503, LOCKED)
            case _ if state is State.STARTING:
                return HttpError(
                    503,
                    f"this node cannot resume its membership ({self._error}). To leave the swarm anyway, "
                    "use --force. On the only manager, that erases the swarm's state",
                )
            case _:
                return HttpError(503, NOT_PART)

    # --- becoming a member, starting as one ------------------------------------------------------------------------------
    async def _begin(self, plan: EnrollmentPlan) -> Event:
        """Write the state files of the planned member and start it.

        A host that joins is a member once it has its certificate: a restarted daemon continues to join. A host that creates or restores a
        cluster is a member once its first records are in Raft's log: until then, a restarted daemon undoes everything.
        """
        node_files = await self._environment.write_state(
            begin,
            self._state_dir,
            plan.membership,
            plan.identity,
            plan.unlock,
            self._environment.certificates.entropy,
        )
        if not plan.begins_a_cluster:
            await self._environment.write_state(node_files.remember, phase="member")
        member = LocalMember(self._context, node_files, self._life.wake)
        became = await member.start(lambda: member.managing.start_first(plan.bootstrap, plan.recovery))
        try:
            await self._environment.write_state(node_files.remember, phase="member")
        except BaseException:
            await member.stop()
            raise
        self._plan, self._running = None, member
        return became

    async def _start(self) -> Event:
        """Start the member that the state directory describes. Retried while the engine or a port is unavailable; each attempt continues from
        the state files as the previous one left them."""
        assert self._stored.files is not None
        member = LocalMember(self._context, self._stored.files, self._life.wake)
        became = await member.start(member.managing.start_again)
        self._running, self._error = member, ""
        return became

    def _cannot_start_yet(self, err: Exception) -> None:
        expected = isinstance(err, SwarmError | OSError)
        why = str(err) if expected else f"internal error, see this node's log: {err!r}"
        if why != self._error:
            log.error("cannot resume membership yet: %s", why)
        self._error = why

    def _member_that_runs(self) -> LocalMember:
        assert self._running is not None, f"a host in state {self._life.state.value} has a member"
        return self._running

    # --- leaving ------------------------------------------------------------------------------------------------------------
    async def _go(self, action: Action, *, force: bool) -> None:
        """Stop the member for good. Errors are only logged, so that the departure is always completed."""
        member = self._running
        try:
            if action is Action.LEAVE:
                await self._member_that_runs().leave(force=force)
            elif action is Action.CAST_OUT:
                await self._member_that_runs().end()
            elif (node_files := self._node_files_to_give_up()) is not None:
                member = LocalMember(self._context, node_files, self._life.wake)
                await member.end_unstarted()
        except Exception:
            log.exception("parts of the swarm may be left on this host")
            if self._running is not None:
                with contextlib.suppress(Exception):
                    await self._running.stop()
        if member is not None and not member.workload.worker.emptied:
            await self._leftovers.add(member.membership)

    def _node_files_to_give_up(self) -> NodeStateFiles | None:
        if self._running is not None:
            return self._running.node_files
        membership = load_membership(self._state_dir, self._forms.convert_membership)
        if membership is None:
            return None
        identity = load_certificate(self._state_dir) or NodeIdentity(b"", b"", b"")
        return NodeStateFiles(self._state_dir, membership, identity, None)

    # --- forcing a new cluster ------------------------------------------------------------------------------------------------
    async def _stand_alone(self, request: InitRequest) -> None:
        member = self._member_that_runs()
        manager = member.manager
        assert manager is not None, "a host in state manager has a running manager"
        if len(manager.replica.status.members) > 1 and await _has_majority(manager):
            raise HttpError(
                503,
                "this swarm has a majority of its managers: --force-new-cluster is only for a swarm that "
                'has lost its majority. To remove managers, use "docker node demote"',
            )
        address = self._environment.address
        was = member.membership
        wanted, _ = split_addr(request.advertise_addr or "", was.join_port)
        host = await address(wanted, "advertise address") if wanted else was.advertise_host
        data = request.data_path_addr or (host if wanted else was.data_addr)
        await member.managing.stand_alone(host, await address(data, "data path address"))


def _has_joined(member: LocalMember) -> bool:
    """A worker has joined once it has a session; a manager also needs the cluster's record, a leader, and its own vote in Raft."""
    manager = member.manager
    if not member.session.connected.is_set():
        return False
    if member.membership.role != "manager" or manager is None:
        return member.membership.role != "manager"
    if manager.store.cluster is None or manager.replica.status.leader is None:
        return False
    own = member.membership.node_id
    return any(m.node_id == own and not m.learner for m in manager.replica.status.members)


async def _has_majority(manager: Manager) -> bool:
    try:
        await manager.replica.read_barrier()
    except SwarmError:
        return False
    return True


def _leave_warning(member: LocalMember) -> str:
    manager = cast("Manager", member.manager)
    voters = [m for m in manager.replica.status.members if not m.learner]
    if len(voters) == 1:
        return LAST_MANAGER
    text = "You are attempting to leave the swarm on a node that is participating as a manager. "
    if not manager.replica.may_lose(member.membership.node_id):
        return (
            f"{text}Removing this node leaves {len(voters) - 1} managers out of {len(voters)}. Without a Raft quorum your swarm "
            "will be inaccessible. The only way to restore a swarm that has lost consensus is to reinitialize it with "
            "`--force-new-cluster`. Use `--force` to suppress this message."
        )
    return f'{text}Demote it first with "docker node demote", or use `--force` to suppress this message.'
