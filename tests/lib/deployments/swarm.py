"""A simulated swarm with the stack ``shop``, seen only through its API and its engines."""

from __future__ import annotations

import asyncio
import contextvars
import json
import re
from collections import Counter
from collections.abc import Coroutine
from typing import Any, NamedTuple

import h11

from swarm_agent.core.http.server import Request
from tests.lib.deployments.stories import (
    BAD_IMAGES,
    EXITS,
    GOOD_IMAGES,
    JOB,
    NAMES,
    STORE_IMAGES,
    WRONG,
    Service,
    Story,
)
from tests.lib.fake_engine import Container, Program
from tests.lib.sim_cluster import Simulation
from tests.lib.sim_host import SimHost, _serve

STACK = "shop"
PREFIX = f"{STACK}_"
DATA, STORE, LOCALTIME = "/data", "/var/lib/store", "/etc/localtime"
HOSTS = "swarm-agent.http.hosts"
PORTS = (8080, 8081, 8082)
CONSTRAINTS = {
    "manager": "node.role==manager",
    "worker": "node.role==worker",
    "nowhere": "node.hostname==none",
}
POLICY = {
    "images": sorted(
        {image.partition(":")[0] for image in (*GOOD_IMAGES, *STORE_IMAGES, *BAD_IMAGES, EXITS)}
    ),
    "hosts": ["*.shop.internal"],
    "ports": list(map(str, PORTS)),
    "secrets": ["token"],
    "bind_mounts": [LOCALTIME],
}
# A slow stop gives a successor the time to become a second writer.
PROGRAMS = {
    **dict.fromkeys((*GOOD_IMAGES, EXITS, "crash:1", "late-crash:1"), Program(stop_s=1.0)),
    **dict.fromkeys(STORE_IMAGES, Program(stop_s=1.0, config={"Volumes": {STORE: {}}})),
}
_ENDED = ("complete", "shutdown", "failed", "rejected", "orphaned")
Json = dict[str, Any]


class Process(NamedTuple):
    """What a container runs with."""

    service: str
    image: str
    release: int
    volume: str
    password: str
    token: str


class Overlap(NamedTuple):
    """A container has started on a volume to which another was writing."""

    volume: str
    earlier: str
    later: str


class Swarm:
    def __init__(self, sim: Simulation, story: Story) -> None:
        self.sim, self.cluster, self.story = sim, sim.cluster, story
        self.overlaps: list[Overlap] = []
        self.written: set[tuple[str, str]] = set()  # the host and name of each named volume with data
        self.stores: dict[str, set[str]] = {}  # the named volumes at the image's path, by service
        self.unkept: set[str] = set()  # the services that have written to an anonymous volume
        self.spared: set[Process] | None = None  # during an outage, all other processes crash
        self.completed: Counter[Process] = Counter()  # exits with 0, counted at the start
        self.images: Counter[tuple[str, str]] = Counter()  # all starts, by service and image
        self.node_state = "active"  # of the worker node
        self._healthy: dict[Container, Process] = {}
        self._started: list[tuple[SimHost, Container]] = []
        self._services: dict[str, Json] | None = None  # valid until the simulation runs again

    def start(self) -> None:
        self.cluster.prepare_host = self._prepare
        self.sim.run(self.cluster.start(self.story.managers, self.story.workers))
        self.sleep(2)
        if self.story.has_policy:
            self.call("POST", "/swarm-agent/policies", {"Policies": {STACK: POLICY}})

    def _prepare(self, host: SimHost) -> None:
        host.engine.registry = dict(PROGRAMS)
        host.engine.on_start = lambda container: self._observe_start(host, container)
        host.settings["source_guard"] = self.story.has_policy
        host.paths.add(LOCALTIME)

    def _observe_start(self, host: SimHost, container: Container) -> None:
        process = _read_process(host, container)
        self._started.append((host, container))
        for volume, target in _list_written(container).items():
            self.written.add((host.name, volume))
            if target == STORE:
                self.stores.setdefault(process.service, set()).add(volume)
            others = (one for one in host.engine.running() if one is not container)
            self.overlaps += [
                Overlap(volume, _read_name(one), process.service)
                for one in others
                if volume in _list_written(one)
            ]
        if any(container.volumes.values()):
            self.unkept.add(process.service)
        self.images[process.service, process.image] += 1
        is_hit = self.spared is not None and process not in self.spared
        if is_hit or process.image in BAD_IMAGES or process.password.startswith(WRONG):
            lifetime = 3.0 if process.image == "late-crash:1" else 0.5
            self.sim.loop.call_later(lifetime, host.engine.fail, container, 3, context=contextvars.Context())
        elif process.service == JOB or process.image == EXITS:
            self.completed[process] += 1
            self.sim.loop.call_later(1.0, host.engine.fail, container, 0, context=contextvars.Context())
        else:
            self._healthy[container] = process

    def run(self, work: Coroutine[Any, Any, Any]) -> Any:
        self._services = None
        return self.sim.run(work)

    def sleep(self, seconds: float) -> None:
        self.run(asyncio.sleep(seconds))

    def change_leader(self) -> None:
        """Kill the leader's daemon, and start it again. With several managers, another one leads by then."""

        async def restart() -> None:
            old = await self.cluster.any_leader()
            await old.kill()
            if self.story.managers > 1:
                await self.cluster.any_leader(besides=old.name)
            old.start()
            await self.cluster.any_leader()

        self.run(restart())

    def set_node(self, state: str) -> None:
        """Make the worker node lost, drained or active. Only an active one is lost or drained."""

        async def change() -> None:
            if state == "lost":
                await self.cluster["w1"].power_cut()
            elif self.node_state == "lost":
                self.cluster["w1"].start()
            else:
                await self.cluster.set_node("w1", Availability=state.removesuffix("ed"))

        if (state == "active") != (self.node_state == "active"):
            self.sim.run(change())
            self.node_state = state

    def count_nodes(self, place: str) -> int:
        """Return the number of available nodes that match a constraint."""
        counts = {
            "manager": self.story.managers,
            "worker": self.story.workers * (self.node_state == "active"),
        }
        return counts.get(place, 0) if place else sum(counts.values())

    def exchange(self, method: str, target: str, body: bytes | None, syntax: str = "") -> tuple[int, bytes]:
        return self.run(self._exchange(method, target, body or b"", syntax))

    async def _exchange(self, method: str, target: str, body: bytes, syntax: str) -> tuple[int, bytes]:
        if match := re.match(r"/swarm-agent/nodes/(\w+)/engine/containers\?", target):
            # The simulated API passes no raw streams to engines.
            host = next((one for one in self.cluster.hosts.values() if one.node_id == match[1]), None)
            if host is None:  # its agent is not running
                return 503, b'{"message": "the node is unavailable"}'
            response = await host.engine.answer("GET", "/containers/json", {"all": "1"}, None)
            return response.status, response.body
        process = (await self.cluster.any_leader()).process
        head = h11.Request(
            method=method, target=target, headers=[("Host", "swarm"), ("Swarm-Client", syntax)]
        )
        return await process.run(_serve(process.daemon, Request(head, None, body)))

    def call(self, method: str, target: str, body: Any = None) -> Any:
        status, content = self.exchange(method, target, None if body is None else json.dumps(body).encode())
        assert status < 400, f"{method} {target}: {content.decode()}"
        return json.loads(content or "null")

    def inspect_services(self) -> dict[str, Json]:
        if self._services is None:
            found = self.call("GET", "/services")
            self._services = {one["Spec"]["Name"].removeprefix(PREFIX): one for one in found}
        return self._services

    def read_latest(self) -> Json:
        """Return the last entry of the stack's history, or {}."""
        status, content = self.exchange("GET", f"/swarm-agent/stacks/{STACK}", None)
        deployments = json.loads(content)["Deployments"] if status == 200 else []
        return deployments[-1] if deployments else {}

    def read_deployment(self) -> int:
        """Return the number of the latest deployment, or 0."""
        return self.read_latest().get("Number", 0)

    def list_started(self) -> list[Process]:
        """Return all that has ever run without ending by itself, oldest first."""
        return list(self._healthy.values())

    def list_healthy(self) -> dict[str, Process]:
        """Return the running containers that are not about to crash, by their ids."""
        return {one.id: process for one, process in self._healthy.items() if one.running}

    def list_stopping(self) -> set[str]:
        """Return the ids of the containers that the leader has already ordered to stop."""
        ending = (task for task in self.call("GET", "/tasks") if task["DesiredState"] == "shutdown")
        return {task["Status"].get("ContainerStatus", {}).get("ContainerID") for task in ending}

    def count_healthy(self) -> Counter[Process]:
        return Counter(self.list_healthy().values())

    def has_exited(self, service: str) -> bool:
        """Return whether an engine has a container of the service that has run and ended."""
        return any(
            _read_name(one) == service and not one.running and one in host.engine.containers.values()
            for host, one in self._started
        )

    def has_lost_task(self, service: str) -> bool:
        """Return whether the lost node has a task of the service whose end it has not reported."""
        if self.node_state != "lost":
            return False
        owners = self.inspect_services()[service]["ID"], self.call("GET", "/nodes/w1")["ID"]
        tasks = (one for one in self.call("GET", "/tasks") if (one["ServiceID"], one.get("NodeID")) == owners)
        return any(one["Status"]["State"] not in _ENDED for one in tasks)

    def list_paused(self) -> set[str]:
        statuses = {name: one.get("UpdateStatus") or {} for name, one in self.inspect_services().items()}
        return {name for name, status in statuses.items() if status.get("State") == "paused"}

    def has_named_store(self, service: str) -> bool:
        stored = self.cluster.store.services.get(self.inspect_services()[service]["ID"])
        return STORE in stored.kept_paths

    def list_volumes(self) -> set[tuple[str, str]]:
        return {(host.name, name) for host in self.cluster.hosts.values() for name in host.engine.volumes}


def _read_name(container: Container) -> str:
    return container.labels["com.docker.swarm.service.name"].removeprefix(PREFIX)


def _list_written(container: Container) -> dict[str, str]:
    """Return the targets of its writable named volumes, by their names."""
    mounts = (one for one in container.mounts if one["Type"] == "volume" and not one.get("ReadOnly"))
    return {one["Source"]: one["Target"] for one in mounts if not container.volumes[one["Source"]]}


def read_release(environment: list[str] | None) -> int:
    return int(dict(one.split("=", 1) for one in environment or ()).get("RELEASE", 0))


def _read_volume(mounts: list[Json]) -> str:
    return next((one["Source"].removeprefix(PREFIX) for one in mounts if one["Target"] == DATA), "")


def _read_process(host: SimHost, container: Container) -> Process:
    files = host.files.held.get(container.task_id, {})
    secrets = {
        one["Target"].removeprefix("/run/secrets/"): files[one["Source"].rpartition("/")[2]].data.decode()
        for one in container.mounts
        if one["Target"].startswith("/run/secrets/")
    }
    return Process(
        _read_name(container),
        container.body["Image"],
        read_release(container.body.get("Env")),
        _read_volume(container.mounts),
        secrets.get("password", ""),
        secrets.get("token", ""),
    )


def read_spec(spec: Json) -> Service:
    """Return a service as ``docker service inspect`` shows it, which is as ``hide_unseen`` leaves it."""
    container = spec["TaskTemplate"]["ContainerSpec"]
    mounts = container.get("Mounts") or []
    secrets = {one["File"]["Name"].rpartition("/")[2] for one in container.get("Secrets") or ()}
    stated = (spec["TaskTemplate"].get("Placement") or {}).get("Constraints") or ()
    place = "".join(place for place, constraint in CONSTRAINTS.items() if constraint in stated)
    return Service(
        place="" if spec["Name"].removeprefix(PREFIX) in (*NAMES, JOB) else place,
        image=container["Image"],
        release=read_release(container.get("Env")),
        replicas=spec["Mode"].get("Replicated", {}).get("Replicas", 1),
        port=sum(one["PublishedPort"] for one in (spec.get("EndpointSpec") or {}).get("Ports") or ()),
        host=spec["Labels"].get(HOSTS, ""),
        volume=_read_volume(mounts),
        has_localtime=any(one["Target"] == LOCALTIME for one in mounts),
        has_token="token" in secrets,
        password="***" * ("password" in secrets),
    )


def hide_unseen(service: Service) -> Service:
    """Leave out what a spec does not show: a secret's content, and whether the user has stated the order."""
    return service._replace(order="", password=service.password and "***")
