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

import msgspec

from swarm_agent.api.docker.swarm import ALREADY, NOT_LOCKED, NOT_PART
from swarm_agent.api.readiness import LOCKED
from swarm_agent.ca.identity_files import NodeIdentity, load_certificate, load_identity
from swarm_agent.ca.key_file import LockedKeys, load_keys, remove_keys
from swarm_agent.files.durable_files import keep_private
from swarm_agent.host.addresses import split_addr
from swarm_agent.http.server import HttpError
from swarm_agent.node.context import NodeContext
from swarm_agent.node.enrollment import Enrollment, EnrollmentPlan, PlainUnavailable
from swarm_agent.node.leftovers import Leftovers
from swarm_agent.node.lifecycle import MEMBER_RUNS, Action, Conditions, Event, State
from swarm_agent.node.member import LocalMember
from swarm_agent.node.membership import MembershipRecord, load_membership, save_membership, upgrade_membership
from swarm_agent.node.runner import LifecycleRunner
from swarm_agent.node.state import NodeStateFiles, begin, forget, repair_files
from swarm_agent.objects.errors import NoLeader, SwarmError, Unavailable
from swarm_agent.objects.spec.specs import InitRequest, JoinRequest, RecoverOptions
from swarm_agent.process import slowness
from swarm_agent.version import compute_version

if TYPE_CHECKING:
    from swarm_agent.manager.manager import Manager

log = logging.getLogger(__name__)

JOIN_WAIT_S = 20.0
RETRY_S = 2.0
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
        self._context, self._config, self._environment = context, config, environment
        self._state_dir = Path(config.state_dir)
        self._enrollment = Enrollment(config, engine, context.new_id, environment, context.network.host_net)
        self._plan: EnrollmentPlan | None = None  # the member this host is about to become
        self._node_files: NodeStateFiles | None = None  # of the member to be started
        self._locked: LockedKeys | None = None  # keys that need the unlock key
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
        return member.session.refusal or member.monitor.trouble or lost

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
        repair_files(self._state_dir)
        self._leftovers.resume()
        found = self._what_is_there()
        if found is not None:
            self._life.post(found)

    def _what_is_there(self) -> Event | None:
        membership = load_membership(self._state_dir)
        if membership is None:
            return None
        if membership.phase != "member":
            log.warning("a change of this host's membership was interrupted (phase: %s)", membership.phase)
            return Event.FOUND_REMAINS
        upgrade_membership(self._state_dir, membership)
        membership = self._readdressed(membership)
        keys = load_keys(self._state_dir, self._environment.certificates.entropy)
        if isinstance(keys, LockedKeys) and membership.role == "worker" and self._drop_a_workers_lock():
            keys = None
        if isinstance(keys, LockedKeys):
            log.warning(
                'the keys of this manager are locked: use "docker swarm unlock". Containers keep running'
            )
            self._locked = keys
            return Event.FOUND_LOCKED
        identity = load_identity(self._state_dir, keys)
        if identity is None:
            log.error(
                "%s/certificates is missing: this host is in no swarm until it joins one again",
                self._state_dir,
            )
            return None
        self._node_files = NodeStateFiles(self._state_dir, membership, identity, keys)
        return Event.FOUND_MEMBER

    def _drop_a_workers_lock(self) -> bool:
        """Remove key files that no longer encrypt anything, as left by a demotion that was interrupted before its last write.

        Returns whether that was the case."""
        try:
            identity = load_identity(self._state_dir, None)
        except ValueError:
            return False
        if identity is None or identity.subject.role != "worker":
            return False
        remove_keys(self._state_dir)
        return True

    def _readdressed(self, membership: MembershipRecord) -> MembershipRecord:
        """Apply a changed ``advertise_addr`` of the configuration. The leader learns of it when this node connects."""
        host = self._config.advertise_addr
        if host != membership.outdated_addr:  # the same address may be configured again later
            membership = msgspec.structs.replace(membership, outdated_addr="")
        elif self._config.follow_address:
            return membership
        if not host or host == membership.advertise_host:
            return membership
        log.warning("the address of this host changes from %s to %s", membership.advertise_host, host)
        moves = membership.data_addr == membership.advertise_host
        moved = msgspec.structs.replace(
            membership, advertise_host=host, data_addr=host if moves else membership.data_addr
        )
        try:
            save_membership(self._state_dir, moved)
        except OSError as err:  # continue on a full disk: the next start applies the configuration again
            log.error("cannot save the new address, free some space in %s: %s", self._state_dir, err)
        return moved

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
            raise PlainUnavailable(JOIN_TIMEOUT)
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
        await self._life.ask(Event.UNLOCK, check=lambda: self._open_keys(unlock_key))
        await self._life.until(lambda: self._life.state is not State.STARTING, JOIN_WAIT_S)

    def _open_keys(self, unlock_key: bytes) -> None:
        membership = load_membership(self._state_dir)
        if self._locked is None or membership is None:
            raise HttpError(409, NOT_LOCKED)
        keys = self._locked.unlock(unlock_key)
        try:
            identity = load_identity(self._state_dir, keys)
        except ValueError as err:
            raise PlainUnavailable(str(err)) from err
        if identity is None:
            raise PlainUnavailable(
                f"{self._state_dir}/certificates is missing: leave the swarm with --force and join it again"
            )
        log.info("the keys of this manager are unlocked")
        self._locked = None
        self._node_files = NodeStateFiles(self._state_dir, membership, identity, keys)

    async def force_new_cluster(self, request: InitRequest) -> str:
        await self._life.ask(Event.FORCE_NEW_CLUSTER, request)
        return self.node_id

    async def leave(self, *, force: bool) -> None:
        """Leave for good. Once begun, this is completed even if the caller is cancelled."""
        await self._life.ask(Event.FORCED_LEAVE if force else Event.LEAVE, force)

    async def backup(self, key: bytes) -> Iterator[bytes]:
        from swarm_agent.manager.backup import VERSION, BackupHeader, seal  # noqa: PLC0415

        manager = self.member.manager if self.member is not None else None
        if manager is None:
            raise NoLeader
        assert manager.replica.raft is not None
        try:
            meta, view = await manager.replica.raft.state()
        except SwarmError as err:
            raise Unavailable(
                f"no backup was created: no majority of managers answers, so it could be outdated: {err}"
            ) from err
        head = BackupHeader(
            version=VERSION,
            cluster_id=manager.settings.cluster_id,
            created=self._environment.now(),
            index=meta.index,
            feature_level=manager.store.feature_level,
            release=compute_version(),
            salt=self._environment.certificates.entropy(16),
        )

        def pieces() -> Iterator[bytes]:
            yield from seal(head, key, meta, view)
            manager.backed_up_at = self._environment.now()

        return pieces()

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
                self._running = self._node_files = self._locked = None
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
                    f"this node cannot resume its membership ({self._error}): use --force to leave the swarm anyway",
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
        assert self._node_files is not None
        member = LocalMember(self._context, self._node_files, self._life.wake)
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
        membership = load_membership(self._state_dir)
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
                "this swarm has a majority of its managers: --force-new-cluster is only for one that has lost it. "
                'To remove managers, use "docker node demote"',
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
