"""A Docker Engine in memory: containers, images, events, exit codes, health, and everything that goes wrong with them.

``FakeEngine`` is the engine of a host and outlives daemons; ``client`` gives a daemon its way to it, with the real client's handling of
errors. What was begun is finished by the engine, whether or not the caller still waits. Passes the same contract tests as a real engine.
"""

from __future__ import annotations

import asyncio
import contextlib
import contextvars
import os
import random
import re
import signal
import zlib
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any, TypeVar
from urllib.parse import parse_qsl

import msgspec

from swarm_agent.core.agent.conditions import LocalConditions
from swarm_agent.core.agent.containers.host_containers import HostContainers
from swarm_agent.core.agent.containers.host_processes import parse_signal
from swarm_agent.core.agent.engine.engine_client import (
    Answer,
    ApiVersions,
    EngineClient,
    EngineError,
    parse_version,
)
from swarm_agent.core.agent.engine.engine_health import EngineHealth
from swarm_agent.core.http.client import EngineUnreachable
from swarm_agent.core.objects.errors import Unavailable
from swarm_agent.core.objects.image_facts import ImageFacts, parse_facts
from tests.lib.sim_images import SimLoopback

GiB = 1 << 30
DISK_SIZE = 100 * GiB
T = TypeVar("T")


class Program(msgspec.Struct, frozen=True, kw_only=True):
    """What a container of an image does. Times in seconds."""

    create_s: float = 0.02
    start_s: float = 0.05
    start_error: str = ""
    runs_s: float | None = None
    """Ends by itself after so long."""
    exit_code: int = 0
    stop_s: float = 0.1
    """From SIGTERM to its end; longer than the grace period means killed, 137."""
    healthy_after_s: float | None = 0.5
    """With a health check: when it first passes; None for never, it is then unhealthy."""
    check_passes_after_s: float | None = None
    """If set, the engine runs the health check at its interval, and commands pass after this time."""
    listens_after_s: float = 0.0
    """When it first accepts connections."""
    responds_after_s: float = 0.0
    http_status: int = 200  # from then on
    """Until then, it responds to requests with status 500."""
    pull_s: float = 0.2
    size: int = 1 << 20
    config: dict[str, Any] = {}
    """As the image's configuration has it, such as ``Volumes`` and ``Env``."""
    files: dict[str, dict[str, str]] = {}
    """By the path of a volume, the files with which the engine fills it."""


class EngineFaults(msgspec.Struct, kw_only=True):
    """Switches; change them at any time. Probabilities are per call."""

    latency_min: float = 0.001
    latency_max: float = 0.005
    error: float = 0.0
    """Answers 500 and does nothing."""
    lost_answer: float = 0.0
    """Does it, and the connection breaks before the answer."""
    down: bool = False
    """Nobody listens on the socket; containers run on (live restore)."""
    frozen: bool = False
    """Accepts calls, and responds only when this is cleared."""
    containerd_hung: bool = False
    """``/info``, start and stop hang, and the engine does not notice exits."""
    containerd_stopped: bool = False
    """As on Engine 20.10: starts and stops fail, but ``/info`` responds. An exit during this fault stays
    unnoticed afterwards too, until the container is stopped."""
    runtime_hung: bool = False
    """Only start hangs."""
    runtime_missing: bool = False
    """As on Engine 20.10: no signal is delivered, and the container is reported as exited, or is removed."""
    start_error: str = ""
    """No container starts, whatever its image."""
    create_warnings: tuple[str, ...] = ()
    """Returned for each new container."""
    netd_error: str = ""
    """No container with a network starts."""
    disk_free: int = DISK_SIZE // 2
    """Bytes; pulls and creates fail below a megabyte."""
    read_only: bool = False
    shims_lost: bool = False
    """Exit codes cannot be read without the engine."""

    @property
    def misses_exits(self) -> bool:
        return self.containerd_hung or self.containerd_stopped


class Container:
    def __init__(self, id_: str, name: str, body: dict[str, Any]) -> None:
        self.id = id_
        self.name = name
        self.body = body
        self.status = "created"
        self.exit_code = 0
        self.error = ""
        self.health = ""
        self.check: dict[str, Any] | None = None  # its health check, merged with the image's
        self.failing_streak = 0
        self.passes_at = 0.0  # on the loop's clock
        self.volumes: dict[str, bool] = {}  # name -> whether nobody gave it one
        self.mounts: list[dict[str, Any]] = []  # with those of the image, and the names of anonymous ones
        self.image_config: dict[str, Any] = {}
        self.created = 0  # seconds since the epoch
        self.listens_at = self.responds_at = 0.0  # on the loop's clock
        self.http_status = 200
        self.run = 0  # counts starts, so that a late timer knows it is late
        self.lock = asyncio.Lock()
        self.ended = asyncio.Event()  # of this run
        self.unnoticed_pid = 0  # of a process whose end a hung containerd has not passed on
        self.is_exit_lost = False  # the engine reports it as running until it is stopped
        self.is_abandoned = False  # the engine reports it as exited, although its process runs
        self.signals: list[int] = []  # sent without the engine
        self.engine_signals = 0  # stop signals that the engine has sent

    def list_mounts(self) -> list[dict[str, Any]]:
        return self.mounts or (self.body.get("HostConfig") or {}).get("Mounts") or []

    @property
    def running(self) -> bool:
        return self.status == "running"

    @property
    def reported_status(self) -> str:
        return "running" if self.is_exit_lost else "exited" if self.is_abandoned else self.status

    @property
    def pid(self) -> int:
        """Of its program, another one after each start; 0 while it does not run."""
        return self.run * 1000 + 1 + zlib.crc32(self.id.encode()) % 999 if self.running else 0

    @property
    def labels(self) -> dict[str, str]:
        found: dict[str, str] = self.body.get("Labels") or {}
        return found

    @property
    def task_id(self) -> str:
        return self.labels.get("com.docker.swarm.task.id", "")


class FakeEngine:
    """One host's engine. ``registry`` is what can be pulled."""

    def __init__(self, name: str, rng: random.Random, *, cpus: int = 4, memory: int = 8 * GiB) -> None:
        self.name = name
        self.cpus = cpus
        self.memory = memory
        self._rng = rng
        self.faults = EngineFaults()
        self.registry: dict[str, Program] = {}
        self.settings: dict[str, Any] = {}  # of daemon.json
        self.images: dict[str, Program] = {}
        self.loopback = SimLoopback()
        self.abandoned: list[Container] = []  # removed, while their process ran
        self.containers: dict[str, Container] = {}  # by name
        self.records = FakeRecords()  # the agent's, which last until the host reboots
        self.volumes: dict[str, dict[str, Any]] = {}  # by name, as the engine lists them
        self.fill = lambda _folder, _files: None  # copies an image's files into an empty volume
        self.discard = lambda _folder: None  # deletes the files of a deleted volume
        self.api = ApiVersions(newest=(1, 48), oldest=(1, 44))
        self.plugins: list[dict[str, Any]] = []  # managed ones, as the engine lists them
        self.permits: set[str] = set()  # the devices below /permits that exist
        self.execs: list[tuple[Container, list[str]]] = []
        self.boots = 0
        self.starts = 0  # of all containers together
        self.live_restore = True
        self.generic: list[dict[str, Any]] = []  # GenericResources of /info
        self.on_call: Callable[[str, str], None] = lambda method, path: None
        self.on_start: Callable[[Container], None] = lambda container: None
        self.now: Callable[[], int] = lambda: 0  # the host's clock, nanoseconds since the epoch
        self._serial = 0
        self._listeners: dict[int, tuple[dict[str, list[str]], asyncio.Queue[bytes | None]]] = {}
        self._context = contextvars.Context()  # its tasks are no daemon's
        self._work: dict[asyncio.Task[Any], None] = {}

    def client(self) -> FakeEngineClient:
        return FakeEngineClient(self)

    async def read_registry_facts(self, image: str, *_: Any) -> ImageFacts:
        if (program := self.registry.get(_tagged(image))) is None:
            raise Unavailable("HTTP Error 404: Not Found")
        return parse_facts(program.config)

    # --- what happens to it -----------------------------------------------------------------------------------------
    def go_down(self) -> None:
        """The daemon of the engine ends; streams break, containers run on."""
        self.faults.down = True
        for _, queue in self._listeners.values():
            queue.put_nowait(None)

    def come_up(self) -> None:
        self.faults.down = False

    def power_cut(self) -> None:
        """The machine reboots: every process is gone."""
        self.boots += 1
        self.records.clear()
        for container in (*self.containers.values(), *self.abandoned):
            if container.running:
                self._end(container, 255)
            container.is_exit_lost = False

    def fail(self, container: Container, exit_code: int = 1) -> None:
        """Its process ends by itself."""
        if container.running:
            self._end(container, exit_code)

    def running(self) -> list[Container]:
        """The containers that have a process, whatever the engine reports."""
        return [c for c in (*self.containers.values(), *self.abandoned) if c.running]

    async def meddle(self, container: Container) -> None:
        """Somebody at the host starts it, or starts it again, as ``docker start`` and ``docker restart`` do."""
        if container.running:
            self._end(container, 137)
        if self.containers.get(container.name) is container:
            await self._start(container)

    # --- serving ------------------------------------------------------------------------------------------------------
    async def answer(self, method: str, path: str, query: Mapping[str, str], body: Any) -> Answer:
        self.must_be_up()
        self.on_call(method, path)
        await asyncio.sleep(self._rng.uniform(self.faults.latency_min, self.faults.latency_max))
        await self._hang(path)
        self.must_be_up()
        if self._happens(self.faults.error):
            return _message(500, "planted error of the engine")
        lost = self._happens(self.faults.lost_answer)
        work = self._own(self._serve(method, path, query, body))
        found: Answer = await asyncio.shield(work)
        self.must_be_up()
        if lost:
            raise EngineUnreachable("lost the connection to the Docker Engine: planted")
        return found

    async def _hang(self, path: str) -> None:
        def hangs() -> bool:
            faults = self.faults
            needs_containerd = path == "/info" or path.endswith(("/start", "/stop", "/kill"))
            return (
                faults.frozen
                or (faults.containerd_hung and needs_containerd)
                or (faults.runtime_hung and path.endswith("/start"))
            )

        while hangs():
            await asyncio.sleep(0.2)

    def _find_write_error(self, size: int = 1 << 20) -> str:
        if self.faults.read_only:
            return "mkdir /var/lib/docker/tmp: read-only file system"
        return "write /var/lib/docker/tmp: no space left on device" if self.faults.disk_free < size else ""

    async def read_disks(self, info: Mapping[str, Any]) -> dict[Path, os.statvfs_result]:
        free, flags = self.faults.disk_free, os.ST_RDONLY * self.faults.read_only
        return {
            Path("/var/lib/docker"): os.statvfs_result((1, 1, DISK_SIZE, free, free, 0, 0, 0, flags, 255))
        }

    def describe_version(self) -> Answer:
        self.must_be_up()
        newest, oldest = (".".join(map(str, version)) for version in self.api)
        return _json(200, {"Version": "28.0.0", "ApiVersion": newest, "MinAPIVersion": oldest})

    def parse_target(self, target: str) -> tuple[str, dict[str, str]]:
        """Return the path and the query. Raises EngineError for an unsupported API version."""
        path, _, query = target.partition("?")
        if match := re.fullmatch(r"/v([\d.]+)(/.*)", path):
            version, path = parse_version(match[1]), match[2]
            if not self.api.oldest <= version <= self.api.newest:
                age = "old" if version < self.api.oldest else "new"
                raise EngineError(400, f"client version {match[1]} is too {age}")
        return path, dict(parse_qsl(query, keep_blank_values=True))

    def must_be_up(self) -> None:
        if self.faults.down:
            raise EngineUnreachable(f"cannot reach the Docker Engine of {self.name}: planted outage")

    def _happens(self, probability: float) -> bool:
        return bool(probability) and self._rng.random() < probability

    def _own(self, work: Any) -> asyncio.Task[Any]:
        task: asyncio.Task[Any] = asyncio.get_running_loop().create_task(work, context=self._context.copy())
        self._work[task] = None
        task.add_done_callback(lambda done: self._work.pop(done, None))
        return task

    async def _serve(self, method: str, path: str, query: Mapping[str, str], body: Any) -> Answer:
        if method == "GET" and path == "/info":
            return _json(200, self._info())
        if method == "GET" and path == "/version":
            return self.describe_version()
        if path == "/_ping":
            return Answer(200, (), b"OK")
        if method == "POST" and path == "/images/create":  # an import: it has no program
            if error := self._find_write_error():
                return _json(200, {"error": error})
            self.images[_tagged(query["repo"])] = Program(start_error='exec: "{}": executable file not found')
            return _json(200, {"status": "sha256:0"})
        if path == "/commit":
            (source,) = (one for one in self.containers.values() if one.id == query["container"])
            self.images[f"{query['repo']}:{query['tag']}"] = Program(config=source.image_config)
            return _json(201, {"Id": f"sha256:{source.id}"})
        if match := re.fullmatch(r"/images/(.+)/tag", path):
            self.images[f"{query['repo']}:{query['tag']}"] = self.images[_tagged(match[1])]
            return Answer(201, (), b"")
        if method == "DELETE" and path.startswith("/images/"):
            known = self.images.pop(_tagged(path.removeprefix("/images/")), None)
            return _json(200, []) if known else _message(404, "No such image")
        if method == "GET" and path == "/plugins":
            return _json(200, self.plugins)
        if method == "GET" and path == "/containers/json":
            return self._list(query)
        if method == "POST" and path == "/containers/create":
            return await self._create(query.get("name", ""), body)
        if method == "GET" and path == "/networks":
            return _json(200, [])
        if path == "/images/json":
            return _json(200, [{"Id": name} for name in self.images])
        if match := re.fullmatch(r"/images/(.+)/json", path):
            found, inspected = (
                _tagged(match[1]) in self.images,
                {"Id": match[1], "RepoTags": [_tagged(match[1])]},
            )
            inspected["Config"] = self.images[_tagged(match[1])].config if found else None
            return _json(200, inspected) if found else _message(404, f"No such image: {match[1]}")
        if path == "/volumes" or path.startswith("/volumes/"):
            return self._volume(method, path.removeprefix("/volumes").strip("/"), query, body)
        if re.fullmatch(r"/networks/[^/]+/connect", path):
            return Answer(200, (), b"")
        if match := re.fullmatch(r"/(?:containers(?=/[^/]+/exec)|exec)/([^/]+)/(exec|start|json)", path):
            return self._exec(match[1], match[2], body)
        match = re.fullmatch(r"/containers/([^/]+)(/json|/start|/stop|/kill)?", path)
        if match is None:
            return _message(404, "page not found")
        return await self._container(method, match[1], match[2] or "", query)

    async def _container(self, method: str, wanted: str, verb: str, query: Mapping[str, str]) -> Answer:
        container = self.containers.get(wanted) or next(
            (c for c in self.containers.values() if c.id == wanted), None
        )
        if container is None:
            return _message(404, f"No such container: {wanted}")
        if verb == "/json":
            found = _inspect(container)
            if container.is_exit_lost or (container.unnoticed_pid and self.faults.misses_exits):
                found["State"] |= {"Status": "running", "Running": True, "Pid": container.unnoticed_pid}
            if container.is_abandoned:
                found["State"] |= {"Status": "exited", "Running": False, "Pid": 0}
            return _json(200, found)
        if verb == "/kill":  # does not wait for a stop in progress
            return self._kill(container)
        async with container.lock:
            if self.containers.get(container.name) is not container:
                return _message(404, f"No such container: {wanted}")
            if verb == "/start":
                return await self._start(container)
            if verb == "/stop":
                return await self._stop(
                    container, float(query.get("t", container.body.get("StopTimeout", 10)))
                )
            if method == "DELETE":
                yes = ("1", "true")
                return self._delete(container, force=query.get("force") in yes, too=query.get("v") in yes)
        return _message(404, "page not found")

    def _exec(self, id_: str, verb: str, body: Any) -> Answer:
        """Every command is taken for the health check."""
        if verb == "exec":
            container = next((one for one in self.running() if one.id == id_), None)
            if container is None:
                return _message(409, f"Container {id_} is not running")
            self.execs.append((container, body["Cmd"]))
            return _json(201, {"Id": str(len(self.execs) - 1)})
        passes = asyncio.get_running_loop().time() >= self.execs[int(id_)][0].passes_at
        return _json(200, {"Running": False, "ExitCode": int(not passes)})

    def _info(self) -> dict[str, Any]:
        return {
            "Name": self.name,
            "Architecture": "x86_64",
            "OSType": "linux",
            "NCPU": self.cpus,
            "MemTotal": self.memory,
            "ServerVersion": "28.0.0",
            "LiveRestoreEnabled": self.live_restore,
            "Swarm": {"LocalNodeState": "inactive"},
            "Plugins": {"Volume": ["local"], "Network": ["bridge", "host"], "Log": ["json-file"]},
            "LoggingDriver": self.settings.get("log-driver", "json-file"),
            "Labels": [],
            "GenericResources": self.generic or None,
        }

    def _volume(self, method: str, name: str, query: Mapping[str, str], body: Any) -> Answer:
        if method == "GET" and not name:
            drivers = msgspec.json.decode(query.get("filters", "{}")).get("driver", [])
            found = [v for v in self.volumes.values() if not drivers or v["Driver"] in drivers]
            return _json(200, {"Volumes": found, "Warnings": None})
        if method == "POST" and name == "create":
            given = body.get("Name") or f"{self._rng.getrandbits(256):064x}"
            made = self._make_volume(given, labels=body.get("Labels"))
            return _json(201, made)
        if name not in self.volumes:
            return _message(404, f"get {name}: no such volume")
        if method == "GET":
            return _json(200, self.volumes[name])
        if any(name in c.volumes for c in self.containers.values()):
            return _message(409, f"remove {name}: volume is in use")
        self._drop_volume(name)
        return Answer(204, (), b"")

    def _make_volume(self, name: str, options: Any = None, labels: Any = None) -> dict[str, Any]:
        if name not in self.volumes:
            self.volumes[name] = {"Name": name, "Driver": "local", "Scope": "local", "Options": options}
            self.volumes[name]["Labels"] = labels or None
            self.volumes[name]["Mountpoint"] = f"/fake/volumes/{name}"
            self._tell("volume", "create", name, {"driver": "local"})
        return self.volumes[name]

    def _drop_volume(self, name: str) -> None:
        self.discard(Path(self.volumes.pop(name).get("Mountpoint", name)))
        self._tell("volume", "destroy", name, {"driver": "local"})

    def _list(self, query: Mapping[str, str]) -> Answer:
        wanted = msgspec.json.decode(query.get("filters", "{}")).get("label", [])
        found = [
            {
                "Id": c.id,
                "Names": [f"/{c.name}"],
                "Labels": c.labels,
                "State": c.reported_status,
                "Created": c.created,
                "Command": " ".join([*(c.body.get("Entrypoint") or ()), *(c.body.get("Cmd") or ())]),
                "Image": c.body["Image"],
                "Mounts": [_show_mount(m) | {"Destination": m.get("Target")} for m in c.list_mounts()],
                "ImageID": _tagged(c.body["Image"]),
            }
            for c in self.containers.values()
            if (c.reported_status == "running" or query.get("all") in ("1", "true"))
            and all(_has(c.labels, w) for w in wanted)
        ]
        return _json(200, found)

    async def _create(self, name: str, body: Any) -> Answer:
        if name in self.containers:
            taken = self.containers[name]
            return _message(
                409, f'Conflict. The container name "/{name}" is already in use by container {taken.id}.'
            )
        if _tagged(body["Image"]) not in self.images:
            return _message(404, f"No such image: {body['Image']}")
        if error := self._find_write_error():
            return _message(500, error)
        program = self.images[_tagged(body["Image"])]
        await asyncio.sleep(program.create_s)
        self._serial += 1
        if name in self.containers:
            return _message(409, f'Conflict. The container name "/{name}" is already in use.')
        container = Container(f"{self._serial:08x}{self._rng.getrandbits(224):056x}", name, body)
        container.created = self.now() // 10**9
        mounts = list((body.get("HostConfig") or {}).get("Mounts") or ())
        of_image = program.config.get("Volumes") or ()
        container.image_config = program.config
        uncovered = sorted(set(of_image) - {mount["Target"] for mount in mounts})
        for mount in (*mounts, *({"Type": "volume", "Target": path} for path in uncovered)):
            if mount["Type"] == "volume":
                source = mount.get("Source") or f"{self._rng.getrandbits(256):064x}"
                container.volumes[source] = not mount.get("Source")
                given = mount.get("VolumeOptions", {})
                self._make_volume(source, given.get("DriverConfig", {}).get("Options"), given.get("Labels"))
                if not given.get("NoCopy") and (files := program.files.get(mount["Target"])):
                    self.fill(Path(self.volumes[source]["Mountpoint"]), files)
                container.mounts.append({**mount, "Source": source})
            else:
                container.mounts.append(mount)
        self.containers[name] = container
        self._emit(container, "create")
        return _json(201, {"Id": container.id, "Warnings": list(self.faults.create_warnings)})

    async def _start(self, container: Container) -> Answer:
        if container.running:
            return Answer(304, (), b"")
        program = self.images[_tagged(container.body["Image"])]
        for device in (container.body.get("HostConfig") or {}).get("Devices") or ():
            if (path := device["PathOnHost"]).startswith("/permits/") and path not in self.permits:
                return _message(
                    500, f'error gathering device information while adding custom device "{path}"'
                )
        boots = self.boots
        await asyncio.sleep(program.start_s)
        if self.boots != boots:
            return _message(500, "the host lost power")
        if self.faults.netd_error and container.body["HostConfig"].get("NetworkMode") != "none":
            return _message(500, self.faults.netd_error)
        if self.faults.containerd_stopped:
            return _message(500, "connection error: dial unix:///run/containerd/containerd.sock: timeout")
        if error := self.faults.start_error or program.start_error.format(*container.body.get("Cmd") or ()):
            container.exit_code, container.error = 127, error
            return _message(400, error)
        container.ended, container.unnoticed_pid, container.is_abandoned = asyncio.Event(), 0, False
        container.status, container.exit_code, container.error = "running", 0, ""
        container.listens_at = asyncio.get_running_loop().time() + program.listens_after_s
        container.responds_at = asyncio.get_running_loop().time() + program.responds_after_s
        container.http_status = program.http_status
        container.run += 1
        self.starts += 1
        self._emit(container, "start")
        self.on_start(container)
        if program.runs_s is not None:
            self._later(program.runs_s, container, lambda: self._end(container, program.exit_code))
        self._start_checks(container, program)
        return Answer(204, (), b"")

    def _start_checks(self, container: Container, program: Program) -> None:
        if program.check_passes_after_s is not None:
            container.check = program.config.get("Healthcheck", {}) | container.body.get("Healthcheck", {})
            container.passes_at = asyncio.get_running_loop().time() + program.check_passes_after_s
            container.health = "starting"
            start_period_s = container.check.get("StartPeriod", 0) / 10**9
            self._schedule_check(
                container, container.check, asyncio.get_running_loop().time() + start_period_s
            )
        elif container.body.get("Healthcheck"):
            container.health = "starting"
            after = program.healthy_after_s
            word = "unhealthy" if after is None else "healthy"
            self._later(2.0 if after is None else after, container, lambda: self._judge(container, word))

    def _schedule_check(self, container: Container, check: dict[str, Any], counts_from: float) -> None:
        def run() -> None:
            now = asyncio.get_running_loop().time()
            passes = now >= container.passes_at
            is_counted = container.health != "starting" or now >= counts_from
            container.failing_streak = 0 if passes else container.failing_streak + is_counted
            self._emit(container, "exec_die")
            if passes or container.failing_streak >= check.get("Retries", 3):
                self._judge(container, "healthy" if passes else "unhealthy")
            self._schedule_check(container, check, counts_from)

        self._later(check.get("Interval", 30 * 10**9) / 10**9, container, run)

    async def _stop(self, container: Container, grace_s: float) -> Answer:
        if self.faults.containerd_stopped and (container.running or container.is_exit_lost):
            await asyncio.sleep(13)  # then the engine sends SIGKILL itself
            self.fail(container, 137)
            return _message(500, "tried to kill container, but did not receive an exit event")
        if container.is_exit_lost:
            await asyncio.sleep(grace_s)
            container.is_exit_lost = False
            self._emit(container, "die")
            return Answer(204, (), b"")
        if not container.running or container.is_abandoned:
            return Answer(304, (), b"")
        if self.faults.runtime_missing:
            await asyncio.sleep(grace_s + 2)
            container.is_abandoned = True
            self._emit(container, "die")
            return Answer(204, (), b"")
        run = container.run
        stop_s = self.images.get(_tagged(container.body["Image"]), Program()).stop_s  # it may be untagged
        number = int(parse_signal(container.body.get("StopSignal") or ""))
        self._tell("container", "kill", container.id, container.labels | {"signal": str(number)})
        container.engine_signals += 1
        ends_at = asyncio.get_running_loop().time() + stop_s
        try:
            await asyncio.sleep(min(stop_s, grace_s))
        except asyncio.CancelledError:  # the client has left, but the process has the signal
            left_s = ends_at - asyncio.get_running_loop().time()
            self._later(left_s, container, lambda: self.fail(container, 0))
            raise
        if container.running and container.run == run:
            self._end(container, 0 if stop_s <= grace_s else 137)
        self._emit(container, "stop")
        return Answer(204, (), b"")

    def _kill(self, container: Container) -> Answer:
        if not container.running or container.is_abandoned:
            return _message(409, f"cannot kill container: {container.id}: container is not running")
        if self.faults.runtime_missing:
            container.is_abandoned = True
            self._emit(container, "die")
        else:
            self._end(container, 137)
        return Answer(204, (), b"")

    def _delete(self, container: Container, *, force: bool, too: bool) -> Answer:
        if container.running and not container.is_abandoned and not force:
            return _message(409, f"You cannot remove a running container {container.id}.")
        if container.running and (self.faults.runtime_missing or container.is_abandoned):
            self.abandoned.append(container)
        elif container.running:
            self._end(container, 137)
        del self.containers[container.name]
        self._emit(container, "destroy")
        for name, anonymous in container.volumes.items():
            if too and anonymous and not any(name in c.volumes for c in self.containers.values()):
                self._drop_volume(name)
        return Answer(204, (), b"")

    # --- processes ----------------------------------------------------------------------------------------------------
    def _later(self, seconds: float, container: Container, what: Callable[[], None]) -> None:
        run = container.run

        def then() -> None:
            if container.running and container.run == run:
                what()

        asyncio.get_running_loop().call_later(seconds, then, context=self._context.copy())

    def _end(self, container: Container, exit_code: int) -> None:
        container.unnoticed_pid = container.pid if self.faults.misses_exits else 0
        container.status, container.exit_code = "exited", exit_code
        container.health = ""
        container.ended.set()
        if container.is_abandoned or container in self.abandoned:
            return  # the engine has reported its end before
        if self.faults.containerd_stopped:
            container.is_exit_lost = True
        elif not (self.faults.frozen or self.faults.misses_exits):
            self._emit(container, "die")
        else:
            self._own(self._emit_late(container))

    async def _emit_late(self, container: Container) -> None:
        await self._hang("/info")
        self._emit(container, "die")

    def _judge(self, container: Container, word: str) -> None:
        container.health = word
        self._emit(container, f"health_status: {word}")

    # --- streams --------------------------------------------------------------------------------------------------------
    def _emit(self, container: Container, action: str) -> None:
        self._tell("container", action, container.id, container.labels)

    def _tell(self, kind: str, action: str, id_: str, attributes: dict[str, str]) -> None:
        event = {"Type": kind, "Action": action, "Actor": {"ID": id_, "Attributes": attributes}}
        line = msgspec.json.encode(event) + b"\n"
        for filters, queue in self._listeners.values():
            kinds, actions, labels = (filters.get(key, []) for key in ("type", "event", "label"))
            if (
                (not kinds or kind in kinds)
                and (not actions or action.partition(":")[0] in actions)
                and all(_has(attributes, label) for label in labels)
            ):
                queue.put_nowait(line)

    @contextlib.asynccontextmanager
    async def stream(
        self, method: str, path: str, query: Mapping[str, str], login: str = ""
    ) -> AsyncIterator[AsyncIterator[bytes]]:
        self.must_be_up()
        await asyncio.sleep(self._rng.uniform(self.faults.latency_min, self.faults.latency_max))
        await self._hang(path)
        self.must_be_up()
        if path == "/events":
            self._serial += 1
            number, queue = self._serial, asyncio.Queue[bytes | None]()
            self._listeners[number] = (msgspec.json.decode(query.get("filters", "{}")), queue)
            try:
                yield _drain(queue)
            finally:
                del self._listeners[number]
        elif method == "POST" and path == "/images/create":
            image = query["fromImage"]
            yield self._pull_from_relay(image, login) if image.startswith("127.0.0.1:") else self._pull(image)
        elif match := re.fullmatch(r"/containers/([^/]+)/logs", path):
            if match[1] not in self.containers:
                raise EngineError(404, f"No such container: {match[1]}")
            yield _pieces(_frame(f"log of {match[1]}\n".encode()))
        else:
            raise EngineError(404, "page not found")

    async def _pull_from_relay(self, image: str, login: str) -> AsyncIterator[bytes]:
        try:
            program = await self.loopback.pull(image, login)
        except OSError as err:
            raise EngineError(500, str(err)) from err
        self.images[image] = Program(**program)
        yield msgspec.json.encode({"status": "Pull complete"}) + b"\n"

    async def _pull(self, image: str) -> AsyncIterator[bytes]:
        program = self.registry.get(_tagged(image))
        if program is None:
            raise EngineError(404, f"pull access denied for {image}")
        if self._happens(self.faults.error):
            yield msgspec.json.encode({"errorDetail": {"message": "planted error of the registry"}}) + b"\n"
            return
        if _tagged(image) not in self.images and (error := self._find_write_error(program.size)):
            yield msgspec.json.encode({"errorDetail": {"message": error}}) + b"\n"
            return
        await asyncio.sleep(program.pull_s)
        self.must_be_up()
        self.images[_tagged(image)] = program
        yield msgspec.json.encode({"status": "Pull complete"}) + b"\n"


class FakeRecords(dict[str, Any]):
    def list_names(self) -> dict[str, str]:
        return {id_: record["Names"][0].lstrip("/") for id_, record in self.items()}

    def read(self, container_id: str) -> Any:
        return self.get(container_id)

    def write(self, record: Any) -> None:
        self[record["Id"]] = record

    def remove(self, container_id: str) -> None:
        self.pop(container_id, None)


class FakeProcesses:
    """The kernel's view of an engine's containers. ``client``: that of the daemon, which may be frozen or dead."""

    def __init__(self, engine: FakeEngine, client: FakeEngineClient | None = None) -> None:
        self._engine = engine
        self._client = client

    def _find(self, container_id: str) -> Container | None:
        known = (*self._engine.containers.values(), *self._engine.abandoned)
        return next((c for c in known if c.id == container_id), None)

    async def find(self, container_id: str) -> list[int]:
        container = self._find(container_id)
        return [container.pid] if container is not None and container.running else []

    async def wait(self, status: Any) -> bool:
        container = self._find(status.container_id)
        if container is None or container.pid != status.pid:
            return False
        await container.ended.wait()
        return True

    def send_signal(self, status: Any, number: int) -> None:
        container, engine = self._find(status.container_id), self._engine
        frozen = self._client is not None and (self._client.gone or not self._client.moves.is_set())
        if container is None or container.pid != status.pid or frozen:
            return
        container.signals.append(number)
        if number == signal.SIGKILL:
            engine.fail(container, 137)
        else:
            stop_s = engine.images[_tagged(container.body["Image"])].stop_s
            engine._later(stop_s, container, lambda: engine.fail(container, 0))

    async def read_exit_code(self, status: Any) -> int | None:
        container = self._find(status.container_id)
        return None if container is None or self._engine.faults.shims_lost else container.exit_code


def open_containers(engine: Any, fake: FakeEngine | None = None) -> HostContainers:
    """``engine``: a client of ``fake``. Without ``fake``, the kernel has no process of any container."""
    fake = fake or FakeEngine("other", random.Random(0))
    client = engine if isinstance(engine, FakeEngineClient) else None
    return HostContainers(engine, FakeProcesses(fake, client), fake.records)


def watch_engine(engine: Any, fake: FakeEngine | None = None) -> tuple[EngineHealth, HostContainers]:
    """The health and containers that a controller needs, for tests that run no health checks."""
    fake = fake or FakeEngine("other", random.Random(0))
    return EngineHealth(engine, LocalConditions(), fake.read_disks), open_containers(engine, fake)


class FakeEngineClient(EngineClient):
    """One daemon's way to its engine. ``gone``: the daemon was killed, its calls never return. ``moves``: cleared, the daemon is
    stopped in its tracks, and its calls go out once it is set again."""

    def __init__(self, engine: FakeEngine) -> None:
        super().__init__(f"fake://{engine.name}")
        self._fake = engine
        self.gone = False
        self.moves = asyncio.Event()
        self.moves.set()

    async def answer(self, method: str, path: str, **more: Any) -> Answer:
        await self.moves.wait()
        return await super().answer(method, path, **more)

    async def _exchange(self, method: str, target: str, body: Any, headers: Mapping[str, str]) -> Answer:
        if target == "/version":
            return self._fake.describe_version()
        try:
            path, query = self._fake.parse_target(target)
        except EngineError as err:
            return _message(err.status, str(err))
        return await self._alive(self._fake.answer(method, path, query, body))

    @contextlib.asynccontextmanager
    async def opened(
        self, method: str, target: str, headers: Mapping[str, str]
    ) -> AsyncIterator[tuple[dict[str, str], AsyncIterator[bytes]]]:
        login = headers.get("X-Registry-Auth", "")
        async with self._fake.stream(method, *self._fake.parse_target(target), login) as pieces:
            yield {}, pieces

    async def _alive(self, work: Awaitable[T]) -> T:
        if self.gone:
            if asyncio.iscoroutine(work):
                work.close()
            await asyncio.get_running_loop().create_future()
        return await work


def _inspect(container: Container) -> dict[str, Any]:
    state: dict[str, Any] = {
        "Status": container.status,
        "Running": container.running,
        "Pid": container.pid,
        "ExitCode": container.exit_code,
        "Error": container.error,
        "StartedAt": f"2026-01-01T00:00:00.{container.run:09d}Z",
    }
    if container.health:
        state["Health"] = {"Status": container.health, "FailingStreak": container.failing_streak}
    config = {"Image": container.body["Image"], "Labels": container.labels}
    config["Healthcheck"] = container.check
    config["User"] = container.body.get("User", "")
    config |= {
        key: container.body.get(key) for key in ("Entrypoint", "Cmd", "Env", "StopSignal", "StopTimeout")
    }
    inherited = ["Volumes", "WorkingDir", *(() if config["Entrypoint"] else ("Entrypoint", "Cmd"))]
    config |= {key: container.body.get(key) or container.image_config.get(key) for key in inherited}
    own = {line.partition("=")[0] for line in config["Env"] or ()}
    of_image = [one for one in container.image_config.get("Env") or () if one.partition("=")[0] not in own]
    config["Env"] = [*(config["Env"] or ()), *of_image] if of_image else config["Env"]
    mounts = container.list_mounts()
    host = {"RestartPolicy": (container.body.get("HostConfig") or {}).get("RestartPolicy") or {"Name": "no"}}
    return {
        "Id": container.id,
        "Image": container.body["Image"],  # the image's id, which is its name here
        "Name": f"/{container.name}",
        "State": state,
        "Config": config,
        "HostConfig": host,
        "Mounts": [_show_mount(one) | {"Destination": one["Target"]} for one in mounts],
    }


def _show_mount(mount: dict[str, Any]) -> dict[str, Any]:
    source = mount.get("Source", "")
    shown = {"Type": mount["Type"], "Source": source, "RW": not mount.get("ReadOnly")}
    return (
        shown | {"Name": source, "Source": f"/fake/volumes/{source}"} if mount["Type"] == "volume" else shown
    )


def _has(labels: Mapping[str, str], wanted: str) -> bool:
    key, equals, value = wanted.partition("=")
    return key in labels and (not equals or labels[key] == value)


def _tagged(image: str) -> str:
    return image if ":" in image.rpartition("/")[2] else f"{image}:latest"


def _json(status: int, value: Any) -> Answer:
    return Answer(status, (), msgspec.json.encode(value))


def _message(status: int, text: str) -> Answer:
    return _json(status, {"message": text})


async def _drain(queue: asyncio.Queue[bytes | None]) -> AsyncIterator[bytes]:
    while True:
        piece = await queue.get()
        if piece is None:
            raise EngineUnreachable("the Docker Engine ended its response early")
        yield piece


def _frame(line: bytes) -> bytes:
    return b"\1\0\0\0" + len(line).to_bytes(4, "big") + line


async def _pieces(*pieces: bytes) -> AsyncIterator[bytes]:
    for piece in pieces:
        yield piece
