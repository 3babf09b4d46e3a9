"""One task's container: prepare, start, wait, shut down, remove. Every operation can be repeated and cancelled."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping
from functools import partial
from typing import Any, NamedTuple

import msgspec

from swarm_agent.agent.engine.api_changes import adapt_container, add_endpoint_sysctls
from swarm_agent.agent.engine.engine_client import Engine, EngineError
from swarm_agent.agent.engine.engine_health import EngineHealth
from swarm_agent.agent.engine.images import Images
from swarm_agent.agent.tasks.container import container_name, create_body, needed_api
from swarm_agent.agent.tasks.container_words import end_of, health_of
from swarm_agent.agent.tasks.content_store import ContentStore
from swarm_agent.agent.tasks.draining import LookAt, connections_of, drained
from swarm_agent.agent.tasks.health_verdict import HealthVerdict
from swarm_agent.agent.tasks.host_ports import HostPorts
from swarm_agent.agent.tasks.host_processes import ContainerProcesses, parse_signal
from swarm_agent.agent.tasks.lease import ENDED, Lease
from swarm_agent.agent.tasks.pre_start import PreStartStep, StepFailed
from swarm_agent.agent.tasks.process_watch import ProcessExit, ProcessWatch, is_another_run
from swarm_agent.agent.tasks.route_port import PortAccess, RoutePort
from swarm_agent.agent.tasks.survivors import SurvivorCheck
from swarm_agent.agent.tasks.task_networks import attach_request, left, local_addresses
from swarm_agent.agent.tasks.task_socket import TaskSocket
from swarm_agent.http.client import EngineUnreachable
from swarm_agent.network.host.engine_networks import name_of
from swarm_agent.network.model import gateway_networks
from swarm_agent.network.model.contract import NODE_NETWORK_ID, ContainerNetwork, NodeNetwork
from swarm_agent.objects import ports
from swarm_agent.objects.enums import TaskState
from swarm_agent.objects.errors import FailedPrecondition, SwarmError, Unavailable
from swarm_agent.objects.spec import defaults
from swarm_agent.objects.spec.driver_options import get_sysctls
from swarm_agent.objects.stored.records import ContainerStatus, Revision, Task
from swarm_agent.system.waiting import retrieve_error, wait_for_event

log = logging.getLogger(__name__)

RESTARTED = "the container was restarted outside the swarm: the task is replaced"
STALE_SOCKET = "the Docker socket that the container mounts was closed while swarm-agent was stopped"
NO_EXIT_CODE = "the process has ended, and the Docker Engine has not reported its exit code"
UNHEALTHY = "dockerexec: unhealthy container"
RESULT_S = 1.0  # the engine records what a health check said a moment after its last event
REPEAT_S = 10.0  # how often a failing health check may change what it says
CUT_OFF_S = 1.0  # a container without its network for longer is cut off, not just ending
MAX_PARALLEL = 8  # concurrent create and start calls to the engine; more only makes each slower


class TaskFailed(SwarmError):
    """The task has ended. ``exit_code``: its container's, if it has one; ``clean``: its program exited with 0."""

    def __init__(self, message: str, exit_code: int = 0, *, clean: bool = False) -> None:
        super().__init__(message)
        self.exit_code = exit_code
        self.clean = clean


class Interfered(TaskFailed):
    """Another program removed, restarted or disconnected the task's container."""


class EngineTooOld(SwarmError):
    """This node's engine does not support an option of the task."""


class Shared(NamedTuple):
    """What the controllers of a node share."""

    engine: Engine
    network: NodeNetwork
    images: Images
    slots: asyncio.Semaphore
    contents: ContentStore
    lease: Lease
    ports: HostPorts
    health: EngineHealth
    processes: ContainerProcesses
    cluster_id: str = ""
    connections: LookAt = connections_of
    task_socket: TaskSocket = TaskSocket()
    prepare_volume: Callable[[str, bool], Awaitable[None]] | None = None
    port_access: PortAccess = PortAccess()


class ContainerController:
    """Controls one task's container. ``poke`` makes it check the container again."""

    def __init__(
        self,
        shared: Shared,
        task: Task,
        revision: Revision,
        logins: Mapping[str, tuple[str, ...]],
        volumes: tuple[str, ...] = (),
    ) -> None:
        self._volumes = volumes
        self._prepare_volume = shared.prepare_volume
        self._engine = shared.engine
        self._network = shared.network
        self._images = shared.images
        self._slots = shared.slots
        self._contents = shared.contents
        self._ports = shared.ports
        self._cluster_id = shared.cluster_id
        self._connections = shared.connections
        self._socket = shared.task_socket
        self._ports.remember(task.id, task.status.ports)
        self.ports = task.status.ports  # host-mode ports chosen on this node
        self.task = task
        self.revision = revision
        self._logins = logins
        self._image = defaults.container(revision.template).image or ""
        self._image_id = ""  # of the container, as last seen
        self.report_detail: Callable[[str], None] = lambda _detail: None  # for the status message
        self.report_message: Callable[[str], None] = lambda _message: None
        routed = revision.http_port and task.node_address
        self._route = RoutePort(shared.port_access, task, dict(revision.listeners)) if routed else None
        self._details: dict[str, str] = {}
        self._news = asyncio.Event()
        self.container = task.status.container or ContainerStatus()
        self.addresses = task.status.addresses  # on local networks
        self.endpoints: frozenset[str] = frozenset()  # ids of its network endpoints, as last seen
        self._begun: asyncio.Task[None] | None = None  # the create or start call in progress
        self._lease = shared.lease if revision.singleton else None
        self._lease_lost = False
        self._health = shared.health
        self._verdict = HealthVerdict(shared.health.is_runtime_suspect)
        self._started = task.status.state >= TaskState.STARTING  # a process may exist
        self._stop_signal = defaults.container(revision.template).stop_signal or ""
        job = task.desired_state == TaskState.COMPLETE or task.iteration > 0
        decisive = job or defaults.restart(revision.template).condition != "any"
        self._watch = ProcessWatch(shared.processes, shared.health, decisive=decisive)
        self._watch.follow(self.container)
        self._survivor = SurvivorCheck(shared.processes, self.container)
        step = revision.pre_start
        self._step = PreStartStep(self._engine, shared.processes, task, step, self._news) if step else None

    @property
    def _path(self) -> str:
        return f"/containers/{container_name(self.task)}"

    @property
    def names(self) -> tuple[str, ...]:
        """Names of the task's containers."""
        own = container_name(self.task)
        return (own,) if self._step is None else (own, self._step.name)

    @property
    def grace_s(self) -> float:
        """Stop grace period, in seconds."""
        return defaults.stop_grace(defaults.container(self.revision.template)) / defaults.SECOND

    def poke(self) -> None:
        self._news.set()

    async def news(self) -> None:
        """Wait for the next ``poke``."""
        self._news.clear()
        await self._news.wait()

    async def runs(self) -> bool:
        """Whether the task's container is running."""
        found = await self._inspect()
        return found is not None and bool(found["State"].get("Running")) and self._watch.exit is None

    async def clear_missed_exit(self) -> bool:
        """Stop the container if the engine has missed its exit. Returns False if that must be tried again.

        Otherwise the engine reports it as running from then on, and it keeps its volumes and ports.
        """
        if self._watch.exit is not None and self._health.is_runtime_working():
            await self._stop_in_engine()
        return self._watch.exit is None

    @property
    def exited_at(self) -> float | None:
        """When the process ended, in the event loop's time, if the engine did not report that."""
        return self._watch.exit.at if self._watch.exit is not None else None

    # --- operations ----------------------------------------------------------------------------------------------
    async def prepare(self) -> None:
        """Pull the image, set up the network, create the container. A container with our name is that of an earlier attempt."""
        self.ports = self._ports.pick(self.task.id, self.revision, self.ports)
        if await self._inspect() is not None:
            return
        await self._must_have_its_ports()
        if self._step is not None and self._step.image:
            self._step.local_image = await self._ensure(self._step.image)
        image = await self._ensure(self._image)
        await self._make(container_name(self.task), lambda body: {**body, "Image": image})
        await self._inspect()

    async def _ensure(self, image: str) -> str:
        logins = self._logins.get(image, ())
        return await self._images.ensure(
            image, logins, task=self.task, report=partial(self._set_detail, "image")
        )

    def _set_detail(self, subject: str, detail: str) -> None:
        self._details[subject] = detail
        self.report_detail("; ".join(filter(None, self._details.values())))

    async def _must_have_its_ports(self) -> None:
        """Raises TaskFailed if a program of this host holds one of the task's host-mode ports: clients would reach that program."""
        wanted = [
            (defaults.protocol(p), p.published_port)
            for p in self.revision.endpoint.ports or ()
            if defaults.publish_mode(p) == "host" and p.published_port
        ]
        if not wanted:
            return
        holders = await self._network.port_holders(shared=False)
        held = [
            ports.not_taken(key, [(self._contents.node_name, holders[key])])
            for key in wanted
            if key in holders
        ]
        if held:
            raise TaskFailed("; ".join(held))

    async def _make(self, name: str, shape: Callable[[dict[str, Any]], dict[str, Any]]) -> None:
        """Create a container on the task's networks. ``shape`` may change the body of the create call."""
        async with self._slots:
            revision = self._contents.expanded(self.task, self.revision)
            wiring = await self._wiring(revision)
            files = await self._contents.provide(self.task, revision)
            nano_cpus = self._contents.node.description.nano_cpus
            body = create_body(self.task, revision, wiring, files, self._cluster_id, nano_cpus)
            host_config = body["HostConfig"]
            host_config["Mounts"] = await self._socket.select(
                host_config["Mounts"], self.task, revision, self._engine
            )
            if self._lease is not None:
                host_config["Devices"] = [*host_config.get("Devices", ()), self._lease.describe_permit(name)]
            version = (await self._engine.versions()).negotiate()
            connect = add_endpoint_sysctls(dict(wiring.connect), get_sysctls(revision.template))
            body, connect = adapt_container(shape(body), connect, version)
            if self._prepare_volume is not None:
                mounts = (m for m in host_config["Mounts"] if m["Type"] == "volume" and not m["ReadOnly"])
                for volume in dict.fromkeys((*self._volumes, *(mount["Source"] for mount in mounts))):
                    await self._prepare_volume(volume, volume in self._volumes)
            await self._create(name, body)
            for network, endpoint in connect.items():
                await self._engine.call(
                    "POST",
                    f"/networks/{network}/connect",
                    body={"Container": name, "EndpointConfig": endpoint},
                )

    async def _create(self, name: str, body: dict[str, Any]) -> None:
        """Create a container. If the caller is cancelled, the call continues, because the engine completes it in any case."""
        await self._begin(self._call_create(name, body))

    async def _begin(self, call: Coroutine[Any, Any, None]) -> None:
        self._begun = asyncio.create_task(call, name=f"create or start {self.task.id}")
        self._begun.add_done_callback(retrieve_error)
        await asyncio.shield(self._begun)

    async def _call_create(self, name: str, body: dict[str, Any]) -> None:
        api, what = needed_api(self.revision)
        more: dict[str, Any] = {"api": api} if what else {}
        try:
            with self._health.expect_progress(starts=False):
                created = await self._engine.call(
                    "POST", "/containers/create", query={"name": name}, body=body, **more
                )
            self._report_warnings(created.get("Warnings") or ())
        except EngineError as err:
            if what and "is too new" in str(err):
                version = ".".join(map(str, api))
                raise EngineTooOld(
                    f"{what} needs an engine of API {version} or newer on this node: {err}"
                ) from err
            if err.status != 409:  # conflict: created by an earlier attempt whose answer was lost
                raise

    def _report_warnings(self, warnings: Iterable[str]) -> None:
        """Log the engine's warnings. Those about a limit that it will not enforce go into the status, too."""
        for warning in warnings:
            log.warning(
                "the engine created a container with a warning: %s", warning, extra={"task": self.task.id}
            )
            if "discarded" in warning:
                self._set_detail(warning, f"warning: {warning.rstrip('.')}")

    def let_go(self) -> None:
        """Abandon the engine call in progress, because the daemon stops."""
        if self._begun is not None:
            self._begun.cancel()
        self._watch.close()

    async def start(self, sick: Callable[[str], None] = lambda _trouble: None) -> None:
        """Start the container; with a health check, return once it is healthy, and with a route, once its port is open. If one
        without a route exits with 0 before that, :meth:`wait` reports it. ``sick`` is
        called with what the check says while it fails, and with "" when it does no longer."""
        self._started = True
        await self._run_until_exit(self._start_in_engine(sick))
        if self._route is not None and not self._route.is_open:  # it must not count as running for a moment
            raise TaskFailed(f"the program exited with 0 before it listened on port {self._route.port}")

    async def _run_until_exit(self, operation: Coroutine[Any, Any, None]) -> None:
        """Run an operation. If the process ends unreported, return for exit code 0 or raise TaskFailed."""
        ended = await self._watch.run_until_exit(operation)
        if ended is not None:
            await self._record_exit(ended)
            if ended.code is None:
                raise TaskFailed(ENDED if self._lease_lost else NO_EXIT_CODE, self.container.exit_code)
            if ended.code:
                raise self._end_of({"ExitCode": ended.code})

    async def _record_exit(self, ended: ProcessExit) -> None:
        code = 255 if ended.code is None else ended.code  # as the engine does
        self.container = msgspec.structs.replace(self.container, pid=0, exit_code=code)
        if self._lease is not None:
            self._lease_lost = self._lease.ended(self.container.container_id) or self._lease_lost
        await self.wipe()

    async def _start_in_engine(self, sick: Callable[[str], None]) -> None:
        state = await self._state()
        if state.get("Status") == "created":
            if self._lease is not None:
                await self._lease.ready()
            if self._step is not None:
                await self._run_step(self._step)
            async with self._slots:
                await self._start(container_name(self.task), self.container.container_id)
            if self.task.node_address:
                await self._network.finish()
        if self._step is not None:
            # not earlier: until here, its container is the record that the step is done
            await self._step.remove()
        now = asyncio.get_running_loop().time
        said: str | None = None
        said_at = now()
        soon = False
        while True:
            self._news.clear()
            state = (await self._same_run())["State"]
            health = (state.get("Health") or {}).get("Status", "none")
            healthy = health in ("none", "healthy")
            if healthy and (self._route is None or self._route.is_open):
                return
            if not state.get("Running"):
                failure = self._end_of(state)
                if failure.clean:
                    return
                raise failure
            if await self._verdict.is_unhealthy(state):
                raise await self._kill_unhealthy(state)
            trouble = health_of(state)
            if trouble != said and (not (trouble and said) or now() >= said_at + REPEAT_S):
                said, said_at = trouble, now()
                sick(trouble)
            if healthy and self._route is not None:
                await self._route.wait(self.container.pid, self._news, self.report_message)
            else:
                soon = await wait_for_event(self._news, RESULT_S if soon else None)

    async def _run_step(self, step: PreStartStep) -> None:
        if not step.image:
            step.local_image = self._image_id  # the name may be gone
        try:
            await step.run(self._make, self._start)
            if step.image:
                self._images.remember(self.task, step.image, step.inspected)
        except StepFailed as err:
            self.container = msgspec.structs.replace(self.container, exit_code=err.exit_code)
            lost = self._lease is not None and self._lease.ended(step.container_id)
            raise TaskFailed(ENDED if lost else str(err), err.exit_code) from err
        if self._lease is not None:
            self._lease.ended(step.container_id)

    async def _start(self, name: str, container_id: str) -> None:
        """Start a container of the task, under the lease if it needs one. If the caller is cancelled, the engine's start call continues."""
        revision = self._contents.expanded(self.task, self.revision)
        if self.task.networks:
            await self._network.write_hosts(attach_request(self.task, revision), container_id)
        # a reboot since the container was created has removed its secrets and configs, which are kept in memory
        await self._contents.prepare_start(self.task, revision, self._engine, name)
        await self._socket.prepare(self.task, revision)
        if self._lease is not None:
            self._lease.cover(container_id)
        await self._begin(self._call_start(name, container_id))

    async def _call_start(self, name: str, container_id: str) -> None:
        try:
            permit = self._lease.permit_start(name) if self._lease is not None else contextlib.nullcontext()
            with permit, self._health.expect_progress(starts=True):
                await self._engine.call("POST", f"/containers/{name}/start", timeout_s=120)
        except EngineError as err:
            if self._lease is not None:
                self._lease.ended(container_id)  # the engine refuses, so nothing runs
            raise EngineError(err.status, f"starting container failed: {err}") from err

    async def wait(self, runs: Callable[[str], None] = lambda _trouble: None) -> None:
        """Return when the container has exited with 0; raise TaskFailed if it ends in any other way. ``runs`` is called whenever the engine
        reports that it is running, with what is wrong with its networks, or ""."""
        await self._run_until_exit(self._wait_in_engine(runs))

    async def _wait_in_engine(self, runs: Callable[[str], None]) -> None:
        while True:
            self._news.clear()
            found = await self._same_run()
            state = found["State"]
            if not state.get("Running"):
                await self.wipe()
                failure = self._end_of(state)
                if failure.clean:
                    return
                raise failure
            if await self._verdict.is_unhealthy(state):
                raise await self._kill_unhealthy(state)
            lost = await self._lost(found)
            if lost:
                if await self._stays_cut_off():
                    raise await self._kill_cut_off(lost)
                continue
            stale = self._socket.is_stale(found)
            if stale and self._always_restarts():
                raise await self._kill_cut_off(STALE_SOCKET)
            runs(STALE_SOCKET if stale else self._network.trouble(self.networks()))
            await self._news.wait()

    def _always_restarts(self) -> bool:
        policy = self.revision.template.restart_policy
        return policy is None or (policy.condition != "none" and not policy.max_attempts)

    async def drain(self, limit_s: Callable[[], float]) -> None:
        """Wait until the task's connections are finished; see ``draining``."""
        if self.task.node_address and self.container.pid:
            await drained(self.container.pid, self._connections, limit_s)

    async def shutdown(self) -> None:
        """Stop the container within its grace period. Does nothing if there is none."""
        if not (self._started or self.container.pid):
            await self._watch.run_if_available(self._stop_in_engine())
            await self.wipe()
            return
        ended = await self._watch.stop(self._stop_in_engine(), parse_signal(self._stop_signal), self.grace_s)
        if ended is not None:
            await self._record_exit(ended)

    async def _stop_in_engine(self) -> None:
        if self._begun is not None:
            await asyncio.wait([self._begun])  # until then, the container cannot be stopped
        grace = defaults.stop_grace(defaults.container(self.revision.template)) // defaults.SECOND
        if self._step is not None:
            await self._step.stop(grace)
            if self._lease is not None:
                self._lease.ended(self._step.container_id)
        if self._started:
            await self._survivor.learn_pid(self._inspect)
        with missing_is_fine():
            await self._engine.call(
                "POST", f"{self._path}/stop", query={"t": str(grace)}, timeout_s=grace + 60
            )
        await self.wipe()
        await self._inspect()

    async def remove(self) -> None:
        """Stop and delete the container with its anonymous volumes, and release its addresses and ports."""
        await self.shutdown()
        if self._step is not None:
            await self._step.remove()
        with missing_is_fine():
            await self._engine.call("DELETE", self._path, query={"v": "1", "force": "1"}, timeout_s=120)
        self._watch.close()
        if self._lease is not None:
            self._lease.ended(self.container.container_id)
        if self.task.node_address or self.task.networks:
            await self._network.detach(self.task.id)
        self._ports.release(self.task.id)

    async def wipe(self) -> None:
        """Remove the task's secrets and configs. Its container has ended or was never created, and is never started again."""
        if self.revision.contents:
            await self._contents.wipe(self.task.id)

    # --- state of the container ----------------------------------------------------------------------------------
    async def _inspect(self) -> dict[str, Any] | None:
        try:
            with self._health.expect_response():
                found: dict[str, Any] = await self._engine.call("GET", f"{self._path}/json")
        except EngineError as err:
            if err.status == 404:
                await self._survivor.verify(None, parse_signal(self._stop_signal), self.grace_s)
                self._watch.follow(ContainerStatus())
                return None
            raise EngineUnreachable(f"the engine cannot report the container's state: {err}") from err
        self._stop_signal = (found.get("Config") or {}).get("StopSignal") or self._stop_signal
        await self._survivor.verify(found, parse_signal(self._stop_signal), self.grace_s)
        state = found["State"]
        self.container = ContainerStatus(
            container_id=found["Id"], pid=state.get("Pid", 0), exit_code=state.get("ExitCode", 0)
        )
        self._watch.follow(self.container)
        self.addresses = local_addresses(self.task, found) or self.addresses
        self._image_id = found.get("Image", "")
        self._images.remember(self.task, self._image, found)
        if self._lease is not None:
            if state.get("Running") and self._watch.exit is None:
                self._lease.runs(found["Id"])
            elif state.get("Status") != "created":
                self._lease_lost = self._lease.ended(found["Id"]) or self._lease_lost
        return found

    async def _there(self) -> dict[str, Any]:
        found = await self._inspect()
        if found is None:
            raise Interfered(f"container {container_name(self.task)} was removed from the engine")
        return found

    async def _state(self) -> dict[str, Any]:
        state: dict[str, Any] = (await self._there())["State"]
        return state

    async def _same_run(self) -> dict[str, Any]:
        """Like :meth:`_there`, but if the container was restarted outside the swarm, stop it and raise TaskFailed."""
        before = self.container
        found = await self._there()
        if found["State"].get("Running") and is_another_run(before, self.container):
            await self.shutdown()
            raise Interfered(RESTARTED)
        return found

    def networks(self) -> list[str]:
        """Ids of the swarm's networks the container belongs on, including the node network, without local networks."""
        node = [NODE_NETWORK_ID] if self.task.node_address else []
        return node + [part.network_id for part in self.task.networks if part.address]

    async def _lost(self, found: dict[str, Any]) -> str:
        """Describes which network connections the container has lost for good; "" if none."""
        has = (found.get("NetworkSettings") or {}).get("Networks")
        if has is None or not self.networks():
            return ""
        has = {**has, name_of(NODE_NETWORK_ID): gateway_networks.find_endpoint(has)}
        endpoints = {id_: (has.get(name_of(id_)) or {}).get("EndpointID", "") for id_ in self.networks()}
        self.endpoints = frozenset(endpoints.values())
        taken = [name_of(id_) for id_, endpoint in endpoints.items() if not endpoint]
        if taken := taken + left(self.task, found):
            return f"the container was disconnected from {', '.join(taken)}"
        if gone := await self._network.missing(endpoints):
            return f"the container has lost its link to {', '.join(map(name_of, gone))}"
        return ""

    async def _stays_cut_off(self) -> bool:
        """Whether the container is still running without its network after a moment. A container that is ending loses its networks too, shortly
        before the engine reports its end."""
        await asyncio.sleep(CUT_OFF_S)
        found = await self._inspect()
        return found is not None and bool(found["State"].get("Running")) and bool(await self._lost(found))

    def _end_of(self, state: dict[str, Any]) -> TaskFailed:
        code = state.get("ExitCode", 0)
        if self._lease_lost and code:
            return TaskFailed(ENDED, code)
        resources = self.revision.template.resources
        memory = (resources and resources.limits and resources.limits.memory_bytes) or 0
        return TaskFailed(end_of(state, memory), code, clean=code == 0 and not state.get("Error"))

    async def _kill_unhealthy(self, state: dict[str, Any]) -> TaskFailed:
        """``state``: with the last health checks."""
        await self.shutdown()
        code, said = self.container.exit_code, health_of(state)
        text = f"task: non-zero exit ({code}): {UNHEALTHY}" if code else UNHEALTHY
        return TaskFailed(f"{text}: {said}" if said else text, code)

    async def _kill_cut_off(self, lost: str) -> TaskFailed:
        """Stop a container that has lost a network, so that its task is replaced: the link of a running container cannot be restored."""
        await self.shutdown()
        return Interfered(f"{lost}: it was stopped and will be replaced", self.container.exit_code)

    async def _wiring(self, revision: Revision) -> ContainerNetwork:
        """The container's network settings. A predefined local network of the engine needs none of our networks."""
        if not (self.task.node_address or self.task.networks):
            local = [t.target for t in self.revision.template.networks or () if t.target]
            return ContainerNetwork(network_mode=local[0] if local else "default", first=None)
        try:
            return await self._network.attach(attach_request(self.task, revision))
        except FailedPrecondition as err:
            raise Unavailable(str(err)) from err  # retry: the network view with the task has not arrived yet


@contextlib.contextmanager
def missing_is_fine() -> Any:
    try:
        yield
    except EngineError as err:
        if err.status not in (404, 304):
            raise
