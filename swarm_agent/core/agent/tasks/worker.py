"""The tasks of this node: receives assignments, creates a runner for each, and removes containers that belong to none."""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
from collections.abc import Callable, Iterable, Mapping

from swarm_agent.core.agent.containers.exit_causes import ExitCauses
from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.containers.listeners import ReadActivity, read_activity
from swarm_agent.core.agent.engine.engine_client import Engine
from swarm_agent.core.agent.engine.engine_events import container_events, network_events
from swarm_agent.core.agent.engine.engine_health import EngineHealth
from swarm_agent.core.agent.engine.images import Images
from swarm_agent.core.agent.session.assigned import Assigned
from swarm_agent.core.agent.tasks import container_check
from swarm_agent.core.agent.tasks.container_controller import ContainerController
from swarm_agent.core.agent.tasks.container_setup import MAX_PARALLEL, Shared
from swarm_agent.core.agent.tasks.content_store import ContentStore
from swarm_agent.core.agent.tasks.draining import LookAt, connections_of
from swarm_agent.core.agent.tasks.extensions import TaskHook
from swarm_agent.core.agent.tasks.host_ports import HostPorts, IsFree, nobody_listens
from swarm_agent.core.agent.tasks.lease import Lease
from swarm_agent.core.agent.tasks.runner import RETRY_S, CannotWrite, Report, Runner
from swarm_agent.core.agent.tasks.strays import Strays, strays
from swarm_agent.core.agent.tasks.task_socket import TaskSocket
from swarm_agent.core.agent.tasks.tmpfs_files import Files
from swarm_agent.core.network.kernel.veth import port_name
from swarm_agent.core.network.model.contract import NodeNetwork
from swarm_agent.core.objects.enums import TaskState
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.examination import Repairs, Trouble
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.spec.defaults import SECOND
from swarm_agent.core.objects.stored.records import Node, Task, TaskStatus
from swarm_agent.core.rpc.messages import Piece
from swarm_agent.core.system import slowness, ticks
from swarm_agent.core.system.supervision import Supervisor
from swarm_agent.core.system.waiting import cancel_tasks, wait_for_event

log = logging.getLogger(__name__)

LOOK_EVERY_S = 10.0  # between checks for strays that no event reported
SETTLE_S = 1.0  # what differs for longer does not just change
EXAMINE_S = 2.5  # for two lists of the engine's containers, and the time between them
LEAVE_S = 60.0  # how long a leaving node retries if the engine does not remove its containers
LEAVE_MARGIN_S = 0.5  # in addition to the longest grace period


class Worker:
    """Owns the containers labelled with this cluster's id, and touches nothing else in the engine."""

    def __init__(
        self,
        node_id: str,
        engine: Engine,
        network: NodeNetwork,
        report: Report,
        files: Files,
        now: Callable[[], int],
        lease: Lease,
        health: EngineHealth,
        containers: HostContainers,
        hooks: Iterable[TaskHook],
        port_is_free: IsFree = nobody_listens,
        connections: LookAt = connections_of,
        cannot_write: CannotWrite = lambda err: False,  # noqa: ARG005
        cluster_id: str = "",
        engine_networks_changed: Callable[[], None] = lambda: None,
        container_left: Callable[[], None] = lambda: None,
        task_socket: TaskSocket | None = None,
        activity: ReadActivity = read_activity,
    ) -> None:
        """``container_left``: called when any container of this host has left a network."""
        self._engine_networks_changed = engine_networks_changed
        self._container_left = container_left
        self._swept: list[Trouble] = []  # how the engine differed from the tasks in the last sweep
        self._lasting: list[Trouble] = []  # and also in the one before
        self.node_id = node_id
        self._engine = engine
        self._report = report
        self._cannot_write = cannot_write
        self._now = now
        self._contents = ContentStore(node_id, files, hooks)
        self.images = Images(engine)
        self._shared = Shared(
            engine,
            network,
            self.images,
            asyncio.Semaphore(MAX_PARALLEL),
            self._contents,
            lease,
            HostPorts(port_is_free),
            health,
            containers,
            hooks,
            cluster_id,
            connections,
            task_socket or TaskSocket(),
            ExitCauses(self._is_shutting_down),
            activity,
        )
        self.lease = lease
        lease.report_kill = self._record_lease_kill
        self.health = health
        self.must_halt: Callable[[str], bool] = lambda _task_id: False  # see ``node.shutdown``
        self.runners: dict[str, Runner] = {}
        self._closing: dict[str, asyncio.Task[None]] = {}
        self._ending: dict[str, Runner] = {}  # those of them
        self._again: dict[str, Assigned] = {}  # assigned again while their old container is being removed
        self._strays = Strays(containers, cluster_id, node_id, self._stray_gone)
        self._look = asyncio.Event()  # there may be strays
        self._listed: set[str] | None = None  # ids of the tasks that had containers in the last sweep
        self._told = False  # a full assignment has arrived
        self._repairs = Repairs()  # what other programs did to containers
        self._began = now()
        self._leaving = False  # accept no more assignments
        self.emptied = False  # ``remove_all`` has left no container
        self._loops: list[asyncio.Task[None]] = []

    async def start(self, supervisor: Supervisor | None = None) -> None:
        supervisor = supervisor or Supervisor()
        self._shared.network.tell(self._network_told)
        loops = {
            "container events": self._listen,
            "network events": self._listen_for_networks,
            "lease": self.lease.run,
            "stray containers": self._sweep,
            "engine health": self.health.run,
        }
        self._loops = [asyncio.create_task(supervisor.run(*one), name=one[0]) for one in loops.items()]

    async def stop(self) -> None:
        """Stop controlling the containers, and leave them running."""
        for task in self._loops:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        self._again.clear()
        ending = list(self._closing.values())
        await cancel_tasks(ending)
        await asyncio.gather(*(r.detach() for r in self.runners.values()))
        self.runners.clear()
        self._listed = None

    # --- assignments ---------------------------------------------------------------------------------------------
    async def assign(self, full: bool, assignments: Iterable[Assigned], removed: Iterable[str]) -> None:
        """Apply a full list of assignments, or a change to the last one. Ignored if this node is leaving."""
        if self._leaving:
            return
        given = {a.task.id: a for a in assignments}
        for assignment in given.values():
            self._assign(assignment)
        gone = dict.fromkeys(removed)
        if full:
            gone |= dict.fromkeys(i for i in (*self.runners, *self._again) if i not in given)
        for task_id in gone:
            self._unassign(task_id)
        waiting = (a.revision for a in self._again.values())
        self._contents.keep(itertools.chain((r.controller.revision for r in self.runners.values()), waiting))
        if full:
            self._told = True
            self._look.set()

    def take(self, pieces: Iterable[Piece]) -> None:
        """Store secrets and configs for the next assignments."""
        self._contents.take(pieces)

    def node_changed(self, node: Node) -> None:
        """Take over this node's changed record, which templates use."""
        self._contents.node = node

    def _assign(self, assignment: Assigned) -> None:
        task = assignment.task
        runner = self.runners.get(task.id)
        if runner is not None:
            runner.controller.set_ready_check(assignment.ready_check)
            runner.controller.set_keeping(assignment.keeping)
            runner.wanted_lease = task.lease
            runner.request_confirmation(task.monitor)
            runner.aim(task.desired_state, assignment.drain)
            return
        if task.id in self._closing:
            self._again[task.id] = assignment
            return
        if task.desired_state <= TaskState.COMPLETE:
            self._shared.images.has_copies = assignment.copies
        controller = ContainerController(
            self._shared,
            task,
            assignment.revision,
            assignment.logins,
            assignment.volumes,
            donor=assignment.donor,
            is_rollback=assignment.is_rollback,
        )
        controller.set_ready_check(assignment.ready_check)
        controller.set_keeping(assignment.keeping)
        if task.status.state <= TaskState.ASSIGNED and self._listed is not None:
            controller.may_exist = task.id in self._listed
        self.runners[task.id] = Runner(
            controller,
            self._report,
            self._now,
            self._cannot_write,
            assignment.drain,
            self._interfered,
            self.health.diagnose,
        )
        if self.must_halt(task.id):
            self.runners[task.id].halt()

    def _unassign(self, task_id: str) -> None:
        self._again.pop(task_id, None)
        runner = self.runners.pop(task_id, None)
        if runner is None:
            return
        closing = asyncio.create_task(runner.close(), name=f"remove {task_id}")
        self._closing[task_id], self._ending[task_id] = closing, runner
        closing.add_done_callback(lambda _: self._closed(task_id))

    def _closed(self, task_id: str) -> None:
        del self._closing[task_id], self._ending[task_id]
        again = self._again.pop(task_id, None)
        if again is not None:
            self._assign(again)

    def lease_wanted(self) -> bool:
        """Whether this node runs a task under its lease, or is about to."""
        return self.lease.in_use or any(runner.needs_lease for runner in self.runners.values())

    def renew_lease(self, number: int, *, is_long: bool) -> None:
        """The leader has confirmed the heartbeat with this number."""
        self.lease.confirmed(number, is_long=is_long)
        for runner in self.runners.values():
            runner.settle_lease()

    def needs_discovery(self) -> bool:
        """Whether a task uses the discovery socket. True until the tasks are known, because one may run."""
        return not self._told or any(
            runner.task.uses_discovery(runner.controller.revision) and not runner.status.state.terminal
            for runner in (*self.runners.values(), *self._ending.values())
        )

    def statuses(self) -> list[tuple[str, TaskStatus]]:
        """The status of all tasks, sent at the start of each session."""
        return [(task_id, runner.status) for task_id, runner in self.runners.items()]

    # --- strays ------------------------------------------------------------------------------------------------------
    async def _sweep(self) -> None:
        """Remove strays when an event reports an unassigned container, and every ``LOOK_EVERY_S`` in any case. Never returns."""
        while True:
            await wait_for_event(self._look, ticks.compute_delay(LOOK_EVERY_S))
            self._look.clear()
            if self._told and not await self._remove_strays():
                await asyncio.sleep(RETRY_S)
                self._look.set()

    async def _remove_strays(self) -> bool:
        """Remove stray containers, and secrets of tasks that are not assigned. Returns False if some are left."""
        before = {*self.runners, *self._closing}
        try:
            found = await self._strays.look()
        except SwarmError as err:
            log.warning("cannot check for containers that belong to no task, trying again: %s", err)
            return False
        self._listed = {container.task_id for container in found}
        differing = container_check.with_engine(found, self.runners, [*self._closing, *self._again])
        self._lasting, self._swept = [one for one in differing if one in self._swept], differing
        names = {task_id: runner.controller.names for task_id, runner in self.runners.items()}
        ended = before - self.runners.keys()  # in the meantime, perhaps: then the list is older than that
        gone = []
        for container in strays(found, names, [*ended, *self._closing, *self._again]):
            removed = await self._strays.remove(container)
            gone.append(removed)
            # what is older than this daemon lost its task while there was none
            if removed and container.created * SECOND > self._began:
                name = container.names[0] if container.names else container.id
                what = "it carried the swarm's label, but belonged to no task of this node"
                self._remember("CONTAINER_STRAY", name, what)
        return all([*gone, await self._wipe_strays()])

    async def _stray_gone(self, container: str, task_id: str) -> None:
        self.lease.ended(container)
        if not self.owns(task_id):
            await self._shared.network.detach(task_id)

    async def _wipe_strays(self) -> bool:
        """Remove secrets and configs of tasks that are not assigned to this node. Returns False if that failed."""
        try:
            for task_id in await self._contents.tasks():
                if not self.owns(task_id):
                    await self._contents.wipe(task_id)
        except (SwarmError, OSError) as err:
            log.warning("%s", err)
            return False
        return True

    def _is_shutting_down(self, task_id: str) -> bool:
        return self.must_halt(task_id)

    def owns(self, task_id: str) -> bool:
        return task_id in self.runners or task_id in self._closing or task_id in self._again

    # --- the doctor's questions --------------------------------------------------------------------------------------
    def differences(self, wanted: Mapping[str, int]) -> list[Trouble]:
        """Where this node's tasks differ from ``wanted``, the desired states of those that the leader has assigned to it."""
        return [] if self._leaving else container_check.with_leader(wanted, self.runners, self._again)

    def is_removal_stuck(self) -> bool:
        return any(runner.stuck is not None for runner in self._ending.values())

    async def examine(self, *, thorough: bool = True) -> tuple[Trouble, ...]:
        """What is wrong with the containers of this node, and what other programs did to them within the last hour.

        ``thorough``: ask the engine now, instead of using the last sweeps.
        """
        if thorough:
            self._lasting = []
            self.health.suspect()
            try:
                async with slowness.timeout(EXAMINE_S):
                    self._lasting = self._swept = await self._differing()
            except (SwarmError, TimeoutError) as err:
                log.info("cannot compare the engine's containers with this node's tasks: %s", err)
        found = [] if self.health.unavailable else self._lasting
        now = asyncio.get_running_loop().time()
        all_runners = [*self.runners.values(), *self._ending.values()]
        if self.health.unavailable:  # containers without a process only wait for it
            all_runners = [runner for runner in all_runners if runner.controller.container.pid]
        return (*found, *container_check.stuck(all_runners, now), *self._repairs.told(now))

    async def _differing(self) -> list[Trouble]:
        """Have everything checked, and return what is wrong nevertheless."""
        found = await self._compare()
        if found:
            self._look.set()
            for runner in self.runners.values():
                runner.poke()
            await asyncio.sleep(SETTLE_S * slowness.get_own())
            still = await self._compare()
            found = [trouble for trouble in found if trouble in still]
        return found

    async def _compare(self) -> list[Trouble]:
        found = await self._strays.look()
        return container_check.with_engine(found, self.runners, [*self._closing, *self._again])

    def _interfered(self, task: Task, what: str) -> None:
        self._remember("CONTAINER_CHANGED", task.name, what)

    def _record_lease_kill(self, container: str) -> None:
        runners = (*self.runners.values(), *self._ending.values())
        names = (one.task.name for one in runners if one.controller.container.container_id == container)
        name = next(names, container[:12])
        self._remember("LEASE_EXPIRED", name, f"the node's lease expired, so container {name} was killed")

    def _remember(self, code: str, name: str, what: str) -> None:
        trouble = Trouble(code=code, entry=f"container {name}", what=what)
        self._repairs.add(trouble, asyncio.get_running_loop().time())

    # --- leaving -----------------------------------------------------------------------------------------------------
    def leave(self) -> None:
        """Accept no more assignments."""
        self._leaving = True
        self._again.clear()

    async def remove_all(self, patience_s: float | None = None) -> None:
        """Stop all tasks at once because the node leaves the swarm, and kill containers that still run after ``patience_s``, or, if that is None,
        after the longest grace period. Gives up after a minute if the engine does not answer."""
        self.leave()
        graces = [r.controller.grace_s for r in self.runners.values()]
        for task_id in list(self.runners):
            self._unassign(task_id)
        if patience_s is None:
            patience_s = max(graces, default=0.0) + LEAVE_MARGIN_S
        if self._closing:
            await asyncio.wait(self._closing.values(), timeout=patience_s)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(LEAVE_S):
                while not await self._kill_all():
                    await asyncio.sleep(RETRY_S)
                self.emptied = True
        left = list(self._closing.values())
        for closing in left:
            closing.cancel()
        if left:
            await asyncio.gather(*left, return_exceptions=True)
            self.emptied = await self._kill_all()  # containers that the engine has created in the meantime

    async def _kill_all(self) -> bool:
        try:
            found = await self._strays.look()
        except SwarmError as err:
            log.warning("cannot check for remaining containers of this swarm: %s", err)
            return False
        gone = await asyncio.gather(*(self._strays.remove(c) for c in found))
        return all([*gone, await self._wipe_strays()])

    # --- events of the engine and the network ----------------------------------------------------------------------
    async def _listen(self) -> None:
        async for task_id in container_events(
            self._engine,
            self.health.record_lost_events,
            self._pass_outside_event,
            self._record_event,
            self.runners.__contains__,  # a runner inspects what it has created
        ):
            if task_id is None or not self.owns(task_id):
                self._look.set()
            runners = self.runners.values() if task_id is None else filter(None, (self.runners.get(task_id),))
            for runner in list(runners):
                runner.poke()

    def _pass_outside_event(self, event: Json) -> None:
        for hook in self._shared.hooks:
            hook.handle_outside_event(event)

    def _record_event(self, event: Json | None) -> None:
        self._shared.exit_causes.record(event)
        if event is not None:
            self._shared.containers.record_event(event)

    async def _listen_for_networks(self) -> None:
        async for container in network_events(self._engine):
            if container is None:
                self._engine_networks_changed()
                continue
            self._container_left()
            for runner in list(self.runners.values()):
                if runner.controller.container.container_id == container:
                    runner.poke()

    def _network_told(self, gone: frozenset[str], networks: frozenset[str]) -> None:
        """Have the affected tasks checked: ``gone`` are container links that disappeared, ``networks`` are those that broke or were repaired."""
        for runner in list(self.runners.values()):
            controller = runner.controller
            if gone & {port_name(endpoint) for endpoint in controller.endpoints} or networks & set(
                controller.networks()
            ):
                runner.poke()

    def running(self) -> int:
        return sum(1 for r in self.runners.values() if r.status.state == TaskState.RUNNING)
