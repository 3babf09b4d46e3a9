"""The manager side of this host: starts and stops it, and reports what is wrong with it.

Carries out the actions that ``lifecycle`` decides and provides the conditions for its decisions (``conditions``); decides nothing itself. Changes of
Raft, of the node record and of the disk wake the life cycle's runner.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine
from typing import TYPE_CHECKING, Any

from swarm_agent.core.agent.disk_room import Room
from swarm_agent.core.node.certificate import AskLeader, Certificate, Surroundings
from swarm_agent.core.node.context import NodeContext
from swarm_agent.core.node.lifecycle import Action, Conditions, Event, State
from swarm_agent.core.node.state import NodeStateFiles
from swarm_agent.core.objects import features
from swarm_agent.core.objects.errors import ReleaseTooOld, SwarmError, Unavailable
from swarm_agent.core.objects.stored.records import AnyRecord, Node
from swarm_agent.core.rpc.messages import JoinRaft, LeaveRaft
from swarm_agent.core.system.backoff import generate_backoff
from swarm_agent.core.system.deferred import import_manager_code

if TYPE_CHECKING:
    from swarm_agent.core.manager.backup import Recovery
    from swarm_agent.core.manager.manager import Manager

log = logging.getLogger(__name__)

RETRY_S = 0.5
FAILED_RETRY_S = 1.0  # pause before restarting a failed manager side; doubles with each failure
LONGEST_RETRY_S = 15.0
STEADY_S = 60.0  # after working for this long, the pause is reset
JOIN_TIMEOUT_S = 15.0

Spawn = Callable[[Coroutine[Any, Any, None], str], None]


class _NoRoom(Unavailable):
    """The disk is too full for a manager."""


class ManagerRole:
    """``manager`` is None on a worker, and while the manager side cannot run."""

    def __init__(
        self,
        context: NodeContext,
        node_files: NodeStateFiles,
        ask_leader: AskLeader,
        spawn: Spawn,
        room: Room,
        wake: Callable[[], None],
        surroundings: Surroundings,
    ) -> None:
        """``wake`` is called whenever ``conditions`` may have changed."""
        self._node_files = node_files
        self._context, self._environment = context, context.environment
        self.level = context.config.level
        self._ask_leader = ask_leader
        self._spawn = spawn
        self._room = room
        self._wake = wake
        self.certificate = Certificate(node_files, ask_leader, surroundings, context.rng, context.environment)
        self.list_unreachable: Callable[[], frozenset[str]] = frozenset  # as in ``ManagerSettings``
        self.manager: Manager | None = None
        self.trouble = ""  # why this node cannot serve as a manager, "" if it can
        self._ending: Manager | None = None  # being stopped
        self._outgrown = ""  # why our release is too old: no manager side until the daemon is restarted
        self._node: Node | None = None
        self._pauses = generate_backoff(FAILED_RETRY_S, LONGEST_RETRY_S)
        self._works_since: float | None = None
        self._damaged = False  # whether the log on disk cannot be used
        self._raft_members = 0  # when the manager last worked; 0: it has not worked yet

    # --- conditions ------------------------------------------------------------------------------------------------
    def conditions(self) -> Conditions:
        """The conditions of the manager side and the role."""
        node, manager = self._node, self.manager
        status = manager.replica.status if manager is not None else None
        return Conditions(
            role=node.role if node is not None else "",
            wanted_role=node.spec.role if node is not None else "",
            certificate_role=self._node_files.identity.subject.role,
            let_go=status is not None and status.removed,
            outgrown=bool(self._outgrown or (manager is not None and manager.store.refused)),
            side_failed=status is not None and status.role == "stopped",
            no_room=self._lacks_room(),
        )

    def follow(self, node: Node) -> None:
        """Take note of this node's changed record."""
        self._node = node
        self._wake()

    def room_changed(self) -> None:
        """``Room.trouble`` has changed."""
        if self._failed and self._room.trouble:
            self._say(f"cannot write: {self._room.trouble}")
        self._wake()

    def pause_s(self, state: State) -> float:
        """The pause before the next attempt, in seconds. It grows while the manager side keeps failing."""
        return next(self._pauses) if state is State.FAILED else RETRY_S

    @property
    def _failed(self) -> bool:
        return bool(self.manager is None and self.trouble and not self._outgrown)

    def _changed(self, manager: Manager) -> None:
        """The status of ``manager``'s Raft member has changed."""
        if self.manager is not manager:
            return
        status = manager.replica.status
        if status.role == "stopped" and not status.removed and not manager.store.refused:
            self._say(f"raft member stopped: {status.failure}")
            self._damaged = self._damaged or status.damaged
        if manager.replica.works:
            self._raft_members = len(status.members)
        self._note_recovery(manager)
        self._wake()

    def _note_recovery(self, manager: Manager) -> None:
        """Clear ``trouble`` once the manager leads or follows. A successful start does not suffice: it can succeed on a full disk."""
        if self._works_since is None and manager.replica.works:
            self._works_since = asyncio.get_running_loop().time()
            self.trouble = ""

    # --- actions ------------------------------------------------------------------------------------------------------
    async def carry_out(self, action: Action) -> Event | None:
        """Carry out an action that concerns the manager side or the role. Actions are idempotent."""
        node_files = self._node_files
        match action:
            case Action.RENEW:
                await self._renew()
            case Action.REMEMBER_MANAGER:
                await self._environment.write_state(node_files.remember, role="manager")
            case Action.REMEMBER_WORKER:
                await self._environment.write_state(node_files.remember, role="worker")
            case Action.START_MANAGER:
                return await self._start_unless_running()
            case Action.SET_ASIDE:
                await self._set_aside()
            case Action.STOP_MANAGER:
                if self.manager is not None:
                    log.info("this node is no longer a manager")
                await self.stop()
                self._outgrown, self.trouble = "", ""
            case Action.DROP_LOG:
                await self._environment.write_state(node_files.drop_log)
            case Action.DROP_KEYS:
                await self._environment.write_state(node_files.drop_keys)
            case _:
                raise AssertionError(f"{action} is not about the manager side")
        return None

    def failed(self, action: Action, err: Exception) -> None:
        """Log the failure of an action, and report it as ``trouble`` if it leaves this host without a manager side."""
        if action in (Action.START_MANAGER, Action.STAND_ALONE) and (
            self.trouble or action is Action.STAND_ALONE
        ):
            self._say(_cannot_start(err))
        else:
            log.info("cannot %s yet, trying again: %s", action.value, err)

    async def start_first(
        self, bootstrap: tuple[AnyRecord, ...] | None = None, recovery: Recovery | None = None
    ) -> Event:
        """Start the manager side of a host that becomes a manager. Returns OUTGREW if its release is too old for the cluster; raises any
        other error."""
        try:
            await self._start(bootstrap, recovery=recovery)
        except ReleaseTooOld as err:
            self._outgrown = str(err)
            return Event.OUTGREW
        return Event.STARTED_MANAGER

    async def start_again(self) -> Event:
        """Start the manager side after a restart of the daemon. If that fails (a damaged log, a full disk, a port in use), the host still
        runs as a node."""
        try:
            self._must_have_room()
            return await self.start_first()
        except (SwarmError, OSError) as err:
            self._say(_cannot_start(err))
            return Event.SIDE_FAILED

    async def finish_demotion(self) -> None:
        """At a start as a worker, remove what an interrupted demotion left. Does no harm if it fails."""
        try:
            if self._node_files.membership.raft_id or self._node_files.raft_dir.exists():
                await self._environment.write_state(self._node_files.drop_log)
            if self._node_files.identity.subject.role == "worker":
                await self._environment.write_state(self._node_files.drop_keys)
        except OSError as err:
            log.warning("cannot remove the files that are left from when this node was a manager: %s", err)

    async def stop(self) -> None:
        """Stop the running manager, and one whose stop was interrupted."""
        for manager in (self._ending, self.manager):
            if manager is not None:
                await self._end(manager)

    async def stand_alone(self, host: str, data_addr: str) -> None:
        """Restart as the only manager, with all state this one has. Other managers are removed, and learn of it if they return.

        ``host`` and ``data_addr`` are this host's addresses from now on. If this fails, the manager is restarted from the state on its disk;
        the others may have been removed from it by then.
        """
        log.warning("restarting as the only manager; removing all other managers from the swarm")
        await self.stop()
        before = self._node_files.membership
        try:
            await self._environment.write_state(
                self._node_files.remember, advertise_host=host, data_addr=data_addr
            )
            await self._start(alone=True)
        except BaseException:
            await self._environment.write_state(
                self._node_files.remember, advertise_host=before.advertise_host, data_addr=before.data_addr
            )
            await self._start()
            raise

    async def _renew(self) -> None:
        node, node_files = self._node, self._node_files
        if node is None or node.role == node_files.identity.subject.role:
            return
        await self.certificate.renew()
        if node.role != node_files.identity.subject.role:
            raise Unavailable("the role of this node has changed again; waiting for its new record")

    async def _start_unless_running(self) -> Event:
        if self.manager is not None:
            return Event.STARTED_MANAGER
        self._must_have_room()
        if self._damaged:
            await self._give_up_log()
        return await self.start_first()

    async def _give_up_log(self) -> None:
        """Begin again as another member of Raft, with an empty log. The leader agrees only if a majority works without this one's."""
        request = LeaveRaft(self._node_files.membership.raft_id)
        await self._ask_leader("LeaveRaft", request, JOIN_TIMEOUT_S)
        log.warning("discarding the damaged Raft log and copying that of the other managers")
        await self._environment.write_state(self._node_files.give_up_log)
        self._damaged = False

    async def _set_aside(self) -> None:
        """Stop the manager side without touching its data, and report the reason as ``trouble``."""
        manager = self.manager
        refused = self._outgrown or (manager.store.refused if manager is not None else "")
        if refused:
            self._outgrown = refused
            self._say(f"{refused}. Its data is untouched")
        elif manager is not None and manager.replica.status.role == "stopped":
            self._say(f"raft member stopped: {manager.replica.status.failure}")
        elif self._room.trouble:
            self._say(f"cannot write: {self._room.trouble}")
        since, now = self._works_since, asyncio.get_running_loop().time()
        if since is not None and now - since >= STEADY_S:
            self._pauses = generate_backoff(FAILED_RETRY_S, LONGEST_RETRY_S)
        await self.stop()

    async def _start(
        self,
        bootstrap: tuple[AnyRecord, ...] | None = None,
        *,
        recovery: Recovery | None = None,
        alone: bool = False,
    ) -> None:
        features.check_pin(self._context.config.feature_level)
        await import_manager_code(self._context.extensions.manager_modules)
        from swarm_agent.core.manager.manager import Manager  # noqa: PLC0415
        from swarm_agent.core.manager.settings import ManagerSettings  # noqa: PLC0415
        from swarm_agent.core.raft.errors import LogCorrupt  # noqa: PLC0415

        node_files, config = self._node_files, self._context.config
        if not node_files.membership.raft_id:
            await self._environment.write_state(node_files.new_raft_id, self._context.rng.getrandbits(62) | 1)
        membership = node_files.membership
        settings = ManagerSettings(
            node_id=membership.node_id,
            cluster_id=membership.cluster_id,
            raft_id=membership.raft_id,
            listen_host=membership.listen_host,
            join_port=membership.join_port,
            rpc_port=config.rpc_port,
            raft_port=config.raft_port,
            timing=config.timing,
            advertise_host=membership.advertise_host,
            raft_dir=node_files.raft_dir,
            feature_level=self.level,
            skipped=config.skipped,
            has_log=membership.has_log,
            engine_socket=config.engine_socket,
            hints=lambda: node_files.hints.hosts,
            list_unreachable=self.list_unreachable,
        )
        manager = Manager(
            settings,
            lambda: node_files.identity,
            self._context.execute,
            self._context.new_id,
            self._context.rng,
            self._environment,
            await self._environment.write_state(node_files.have_keys, self._environment.certificates.entropy),
            self.certificate.renew,
            self._context.extensions.load_manager(),
        )
        try:
            await manager.start(bootstrap, recovery=recovery, alone=alone)
        except LogCorrupt:
            self._damaged = True
            raise
        self.manager, self._works_since = manager, None
        manager.replica.on_change(lambda: self._changed(manager))
        self._changed(manager)
        if bootstrap is None:
            self._spawn(self._join_raft(manager), "join raft")
        else:
            await self._has_log()

    async def _end(self, manager: Manager) -> None:
        """Stop ``manager``. ``_ending`` keeps it until it has stopped: if this call is cancelled, its ports are still open."""
        if self.manager is manager:
            self.manager = None
        self._ending = manager
        await manager.stop()
        self._ending = None

    async def _join_raft(self, manager: Manager) -> None:
        """Ask the leader to add us to Raft, or to update our address, until that succeeds."""
        settings = manager.settings
        request = JoinRaft(settings.raft_id, settings.rpc_addr, settings.manager_addr, self.level)
        while self.manager is manager:
            try:
                if manager.replica.is_leader:
                    await manager.tell_addresses()  # the leader's own addresses may have changed too
                else:
                    await self._ask_leader("JoinRaft", request, JOIN_TIMEOUT_S)
            except ReleaseTooOld as err:
                if self.manager is manager:
                    self._outgrown = str(err)
                    self._wake()
                return
            except SwarmError as err:
                log.info("cannot join raft yet, trying again: %s", err)
                await asyncio.sleep(RETRY_S)
            else:
                await self._has_log()
                return

    async def _has_log(self) -> None:
        """From here on, a missing log is damage."""
        try:
            await self._environment.write_state(self._node_files.remember, has_log=True)
        except OSError as err:
            log.warning("cannot record that this manager has a log: %s", err)

    # --- trouble ---------------------------------------------------------------------------------------------------
    def _lacks_room(self) -> bool:
        """Return whether the disk stops the manager. The only one continues on the reserve of its log."""
        return bool(self._room.trouble) and not (self._room.is_full and self._is_only_manager())

    def _is_only_manager(self) -> bool:
        if self._raft_members:
            return self._raft_members == 1
        membership = self._node_files.membership
        return all(one.node_id == membership.node_id for one in membership.managers)

    def _must_have_room(self) -> None:
        if self._room.look() and self._lacks_room():
            raise _NoRoom(f"cannot write: {self._room.trouble}")

    def _say(self, trouble: str) -> None:
        if self._outgrown:
            trouble = f"this node does not work as a manager: {trouble}"
        if trouble != self.trouble:
            self.trouble = trouble
            log.error(
                "%s",
                trouble if self._outgrown else f"this node does not work as a manager: {trouble}",
                extra={"node": self._node_files.membership.node_id},
            )


def _cannot_start(err: Exception) -> str:
    from swarm_agent.core.raft.errors import LogError  # noqa: PLC0415

    if isinstance(err, LogError):
        return (
            f"damaged log: {err}. This manager copies an intact log from the other managers once a majority "
            "of them works. If there is no other manager, recover from a backup (docs/recovery.md)"
        )
    return str(err) if isinstance(err, _NoRoom) else f"cannot start: {err}"
