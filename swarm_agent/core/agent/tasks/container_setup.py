"""Creates and starts a task's containers, with their image, ports, networks, files and lease."""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import Any, NamedTuple

from swarm_agent.core.agent.containers.adapter import ContainerAdapter
from swarm_agent.core.agent.containers.exit_causes import ExitCauses
from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.containers.listeners import ReadActivity, read_activity
from swarm_agent.core.agent.engine.api_changes import adapt_container, add_endpoint_sysctls
from swarm_agent.core.agent.engine.engine_client import Engine, EngineError
from swarm_agent.core.agent.engine.engine_health import EngineHealth
from swarm_agent.core.agent.engine.images import Images, ReportDetail
from swarm_agent.core.agent.tasks.container import create_body
from swarm_agent.core.agent.tasks.content_store import ContentStore
from swarm_agent.core.agent.tasks.draining import LookAt, connections_of
from swarm_agent.core.agent.tasks.extensions import TaskContext, TaskHook
from swarm_agent.core.agent.tasks.host_ports import HostPorts
from swarm_agent.core.agent.tasks.lease import ENDED, Lease
from swarm_agent.core.agent.tasks.task_networks import attach_request
from swarm_agent.core.agent.tasks.task_socket import TaskSocket
from swarm_agent.core.network.model.contract import ContainerNetwork, NodeNetwork
from swarm_agent.core.network.model.metadata import derive_mac
from swarm_agent.core.objects import ports
from swarm_agent.core.objects.causes.codes import Cause
from swarm_agent.core.objects.errors import FailedPrecondition, SwarmError, Unavailable
from swarm_agent.core.objects.json_types import Json
from swarm_agent.core.objects.labels import secret_env
from swarm_agent.core.objects.spec import defaults
from swarm_agent.core.objects.spec.driver_options import get_sysctls
from swarm_agent.core.objects.spec.engine_needs import find_need
from swarm_agent.core.objects.stored.records import Revision, Task

log = logging.getLogger(__name__)

MAX_PARALLEL = 8  # concurrent create and start calls to the engine; more only makes each slower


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
    containers: HostContainers
    hooks: Iterable[TaskHook]
    cluster_id: str = ""
    connections: LookAt = connections_of
    task_socket: TaskSocket = TaskSocket()
    exit_causes: ExitCauses = ExitCauses()
    activity: ReadActivity = read_activity


class ContainerSetup:
    """``report_detail`` is called with an addition to the task's status message."""

    def __init__(
        self,
        shared: Shared,
        task: Task,
        revision: Revision,
        logins: Mapping[str, tuple[str, ...]],
        volumes: tuple[str, ...],
        report_detail: ReportDetail,
        *,
        donor: str,
        is_rollback: bool,
    ) -> None:
        self._is_rollback = is_rollback
        self._shared = shared
        self._engine = shared.engine
        self._task = task
        self._revision = revision
        self._logins = logins
        expand = partial(shared.contents.expanded, task, revision)
        self.context = TaskContext(task, revision, expand, volumes, donor, report=self.set_detail)
        self._report_detail = report_detail
        self.is_leased = revision.singleton or 0 < task.lease == task.status.lease
        self._details: dict[str, tuple[str, str]] = {}

    async def pull(self, image: str, on_pinned: Callable[[Json], None] = lambda _inspection: None) -> str:
        """Make an image available, and return the name or id that it has on this node."""
        logins, report = self._logins.get(image, ()), partial(self.set_detail, "image")
        return await self._shared.images.ensure(
            image, logins, task=self._task, report=report, on_pinned=on_pinned
        )

    async def pull_own(self, image: str) -> str:
        """Like ``pull``, for the task's own image. A task that has to wait afterwards does not pull again."""
        if not self.context.image:
            pinned: list[Json] = []
            local = await self.pull(image, pinned.append)
            self.context = self.context._replace(image=local, pinned_image=next(iter(pinned), None))
        return self.context.image

    async def prepare(self) -> None:
        for hook in self._shared.hooks:
            await hook.prepare_task(self.context)

    def set_detail(self, subject: str, detail: str, code: str = "") -> None:
        """Replace one subject's addition to the status message. The last code that is given counts."""
        self._details[subject] = detail, code
        shown = [one for one in self._details.values() if one[0]]
        code = next((one[1] for one in reversed(shown) if one[1]), "")
        self._report_detail("; ".join(one[0] for one in shown), code)

    async def describe_held_ports(self) -> str:
        """Describe the task's host-mode ports that a program of this host holds: clients would reach it."""
        wanted = [
            (defaults.protocol(p), p.published_port)
            for p in self._revision.endpoint.ports or ()
            if defaults.publish_mode(p) == "host" and p.published_port
        ]
        if not wanted:
            return ""
        holders = await self._shared.network.port_holders(shared=False)
        node = self._shared.contents.node_name
        return "; ".join(ports.not_taken(key, [(node, holders[key])]) for key in wanted if key in holders)

    async def create(self, container: ContainerAdapter, shape: Callable[[Json], Json]) -> None:
        """Create a container on the task's networks. ``shape`` may change the body of the create call."""
        async with self._shared.slots:
            revision = self._shared.contents.expanded(self._task, self._revision)
            wiring = await self._attach_networks(revision)
            body = await self._build_body(container.name, revision, wiring)
            version = (await self._engine.versions()).negotiate()
            connect = add_endpoint_sysctls(dict(wiring.connect), get_sysctls(revision.template))
            body, connect = adapt_container(shape(body), connect, version)
            host_config = body["HostConfig"]
            for hook in self._shared.hooks:
                host_config["Mounts"] = await hook.prepare_mounts(self.context, host_config["Mounts"])
            await container.begin(self._call_create(container.name, body))
            for hook in self._shared.hooks:
                await hook.finish_create(self.context, host_config["Mounts"])
            for network, endpoint in connect.items():
                await self._engine.call(
                    "POST",
                    f"/networks/{network}/connect",
                    body={"Container": container.name, "EndpointConfig": endpoint},
                )

    async def _attach_networks(self, revision: Revision) -> ContainerNetwork:
        """Return the network settings. A predefined local network of the engine needs none of ours."""
        if not (self._task.node_address or self._task.networks):
            if self._revision.isolated:
                return ContainerNetwork(network_mode="none", first=None)
            local = [t.target for t in self._revision.template.networks or () if t.target]
            mode = local[0] if local else "default"
            mac = derive_mac(self._task.id) if mode in ("default", "bridge") else ""
            return ContainerNetwork(network_mode=mode, first=None, mac=mac)
        try:
            return await self._shared.network.attach(attach_request(self._task, revision))
        except FailedPrecondition as err:
            raise Unavailable(str(err)) from err  # retry: the network view with the task has not arrived yet

    async def _build_body(self, name: str, revision: Revision, wiring: ContainerNetwork) -> Json:
        shared, task = self._shared, self._task
        files = await shared.contents.provide(task, revision)
        nano_cpus = shared.contents.node.description.nano_cpus
        body = create_body(task, revision, wiring, files, shared.cluster_id, nano_cpus)
        if variables := shared.contents.build_variables(task, revision):
            body["Env"] = [*body.get("Env", ()), *variables]
            body["Labels"][secret_env.CONTAINER_LABEL] = ",".join(name for name, _ in revision.secret_env)
        host_config = body["HostConfig"]
        host_config["Mounts"] = await shared.task_socket.select(
            host_config["Mounts"], task, revision, self._engine
        )
        if revision.singleton:
            host_config["Devices"] = [*host_config.get("Devices", ()), shared.lease.describe_permit(name)]
        return body

    async def _call_create(self, name: str, body: dict[str, Any]) -> None:
        api, _, what, _ = find_need(self._revision.template)
        more: dict[str, Any] = {"api": api} if what else {}
        try:
            with self._shared.health.expect_progress(starts=False):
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
                "the engine created a container with a warning: %s", warning, extra={"task": self._task.id}
            )
            if "discarded" in warning:
                self.set_detail(warning, f"warning: {warning.rstrip('.')}")

    async def start(self, container: ContainerAdapter) -> None:
        """Start an inspected container, under the lease if the task needs one."""
        shared, task, container_id = self._shared, self._task, container.state.id
        revision = shared.contents.expanded(task, self._revision)
        if task.networks:
            await shared.network.write_hosts(attach_request(task, revision), container_id)
        for hook in shared.hooks:
            await hook.check_start(task, revision)
        # A reboot since the container's creation has removed its secrets and configs.
        await shared.contents.prepare_start(task, revision, container.name, is_rollback=self._is_rollback)
        await shared.task_socket.prepare(task, revision)
        for hook in shared.hooks:
            await hook.prepare_start(self.context)
        if self.is_leased:
            shared.lease.cover(container_id)
        await container.begin(self._call_start(container.name, container_id))

    async def _call_start(self, name: str, container_id: str) -> None:
        lease = self._shared.lease
        try:
            permit = lease.permit_start(name) if self._revision.singleton else contextlib.nullcontext()
            with permit, self._shared.health.expect_progress(starts=True):
                await self._engine.call("POST", f"/containers/{name}/start", timeout_s=120)
        except EngineError as err:
            if lease.ended(container_id):  # nothing runs, and the runtime's error would hide the kill
                raise SwarmError(ENDED).with_cause(Cause.LEASE_EXPIRED) from err
            raise EngineError(err.status, f"starting container failed: {err}") from err
