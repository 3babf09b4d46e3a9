"""What a manager runs while it leads.

The control loop, the dispatcher, and the managers of roles, feature level and root certificate are essential:
if one fails, another manager should lead. All other features are optional, and are restarted after an error.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
from collections.abc import Mapping
from typing import TYPE_CHECKING, TypeVar

from swarm_agent.core.control.autoscale.autoscaler import Autoscaler
from swarm_agent.core.control.loop import ControlLoop
from swarm_agent.core.dispatcher.dispatcher import Dispatcher
from swarm_agent.core.manager.encryption_switch import EncryptionSwitch
from swarm_agent.core.manager.extensions import LeaderLoop, Runnable
from swarm_agent.core.manager.feature_level import FeatureLevelManager
from swarm_agent.core.manager.reachability import ReachabilityMonitor
from swarm_agent.core.manager.role_manager import RoleManager
from swarm_agent.core.manager.root_rotation import RootRotation
from swarm_agent.core.objects.errors import NotLeading
from swarm_agent.core.objects.samples import NodeSample
from swarm_agent.core.raft import RaftNode
from swarm_agent.core.rpc.messages import UsageQuery
from swarm_agent.core.system.parts import Parts
from swarm_agent.core.system.supervision import Supervisor

if TYPE_CHECKING:
    from swarm_agent.core.manager.manager import Manager

T = TypeVar("T", bound=Runnable)


class Leadership:
    """Leadership in the Raft term in which it is created. ``task`` fails when an essential part does."""

    def __init__(self, manager: Manager, raft: RaftNode) -> None:
        store, propose, now = manager.store, manager.replica.propose, manager.replica.now
        self.store, self.propose, self.now = store, propose, now
        self.manager, self.node_id = manager, manager.settings.node_id
        new_id, extensions, bits = manager.new_id, manager.extensions, manager.environment.certificates.bits
        self._raft, self._term = raft, raft.status().term
        self.supervisor = Supervisor()
        self.parts: Parts[object] = Parts()  # those of features, also in the dispatcher
        self._loops: dict[str, Runnable] = {}  # by name
        self.cleanup = contextlib.ExitStack()  # parts watch the store until they are closed
        with self.cleanup as cleanup:
            self.control = ControlLoop(store, propose, new_id, extensions.control, now)
            cleanup.callback(self.control.close)
            self.dispatcher = Dispatcher(
                store,
                propose,
                new_id,
                self._confirm,
                extensions.dispatcher,
                self.node_id,
                now,
                manager.settings.list_unreachable,
            )
            cleanup.callback(self.dispatcher.close)
            for part in self.dispatcher.parts:
                self.parts.add(part)
            for create in extensions.leader_parts:
                self.parts.add(create(self))
            self.roles = cleanup.enter_context(contextlib.closing(RoleManager(store, raft, propose)))
            self.root = cleanup.enter_context(contextlib.closing(RootRotation(store, propose, bits)))
            self.levels = FeatureLevelManager(
                store, raft, propose, self.dispatcher.levels, manager.replica.convert_state
            )
            cleanup.callback(self.levels.close)
            self.cleanup = cleanup.pop_all()
        self.dispatcher.on_level, self.dispatcher.contain = self.levels.wake, self.supervisor.contain
        self.task = asyncio.create_task(self._run(), name="leadership")

    def find_loop(self, kind: type[T]) -> T | None:
        """Return the object of a loop's latest start; None if it has not been created yet."""
        return next((loop for loop in self._loops.values() if isinstance(loop, kind)), None)

    def get_samples(self) -> Mapping[str, NodeSample]:
        """Return the latest resource usage, by node id."""
        return self.dispatcher.query_usage(UsageQuery()).nodes

    async def _run(self) -> None:
        optional = (
            *self.manager.extensions.leader_loops,
            LeaderLoop("manager reachability", Leadership._create_monitor),
            LeaderLoop("encryption", Leadership._create_switch),
            LeaderLoop("autoscaling", Leadership._create_autoscaler),
        )
        async with asyncio.TaskGroup() as group:
            for essential in (self.control, self.dispatcher, self.roles, self.root, self.levels):
                group.create_task(essential.run())
            for loop in optional:
                group.create_task(self.supervisor.run(loop.name, functools.partial(self._run_loop, loop)))

    async def _run_loop(self, loop: LeaderLoop) -> None:
        """Create the loop's object at each start, so that the supervisor covers its constructor, too."""
        created = self._loops[loop.name] = loop.create(self)
        await created.run()

    def _create_switch(self) -> EncryptionSwitch:
        return EncryptionSwitch(self.store, self.propose, lambda: self.manager.former_nodes)

    def _create_monitor(self) -> ReachabilityMonitor:
        dispatcher, port = self.dispatcher, self.manager.settings.raft_port
        return ReachabilityMonitor(
            self.store, self._raft.status, dispatcher.sessions, dispatcher.change_node, port
        )

    def _create_autoscaler(self) -> Autoscaler:
        limits = self.manager.extensions.control.replica_limits
        return Autoscaler(self.store, self.propose, self.get_samples, self.now, limits)

    async def _confirm(self) -> None:
        """Return once it is certain that this manager still led in this term after the call; raise NotLeading otherwise.

        A read barrier alone would succeed on any member that has a leader, so role and term are checked after it.
        """
        await self._raft.read_barrier()
        status = self._raft.status()
        if status.role != "leader" or status.term != self._term:
            raise NotLeading

    async def stop(self) -> None:
        self.task.cancel()
        await asyncio.gather(self.task, return_exceptions=True)
        self.cleanup.close()  # run() closes each part, too, but not if its task is cancelled before it begins
