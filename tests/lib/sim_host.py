"""A host of a simulated cluster: a machine with disk, engine and network that outlives the daemons run on it.

The daemon is the real ``Daemon`` with everything below it; ``Process`` is one run of it. A killed process does nothing any more, not even in
its clean-up: its connections, its disk and its engine are taken away before its tasks are cancelled.
"""

from __future__ import annotations

import asyncio
import contextvars
import random
import shutil
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any, TypeVar

import h11
import msgspec
from cryptography.hazmat.primitives.asymmetric import ec

from swarm_agent.core.agent.containers.listeners import ContainerActivity, ListeningSocket
from swarm_agent.core.agent.disk_room import Room
from swarm_agent.core.agent.tasks.draining import Connections
from swarm_agent.core.ca import ca
from swarm_agent.core.config import AgentConfig
from swarm_agent.core.daemon import Daemon
from swarm_agent.core.environment import Environment
from swarm_agent.core.http.server import Request, Streamed, error_response
from swarm_agent.core.manager.manager import Manager
from swarm_agent.core.network.kernel.bound_sockets import BoundSocket
from swarm_agent.core.objects.errors import SwarmError
from swarm_agent.core.objects.labels.host_paths import list_parents
from swarm_agent.core.objects.stored.path_records import PathState
from swarm_agent.core.raft import Disk, SameLoop
from tests.lib.fake_addresses import FakeAddresses
from tests.lib.fake_disk import FakeDisk
from tests.lib.fake_engine import FakeEngine, open_containers
from tests.lib.fake_files import FakeFiles
from tests.lib.fake_folders import FakeFolders
from tests.lib.fake_guard import FakeGuard
from tests.lib.fake_network import FakeNodeNetwork
from tests.lib.fake_rpc import FakeLinks, RpcEndpoint, RpcNet
from tests.lib.inline_writes import write_inline
from tests.lib.stored_forms import load_membership

T = TypeVar("T")
EPOCH = 1_800_000_000 * 1_000_000_000
FRONT_DOOR = 2377
SIM_LOW = 1000  # bytes left on a disk that counts as full; less than what a test leaves, now and then

_process: contextvars.ContextVar[Process | None] = contextvars.ContextVar("process", default=None)


class Killed(SwarmError):
    """The process that worked on this was killed."""


class ApiError(SwarmError):
    """The API answered with an error."""

    def __init__(self, status: int, message: str, body: Any = None) -> None:
        super().__init__(message)
        self.status = status
        self.body = body or {"message": message}


def task_factory(loop: asyncio.AbstractEventLoop, work: Any, **more: Any) -> asyncio.Task[Any]:
    """Every task belongs to the process it was started in."""
    task: asyncio.Task[Any] = asyncio.Task(work, loop=loop, **more)
    context = more.get("context")
    process = context.get(_process) if context is not None else _process.get()
    if process is not None:
        process.adopt(task)
    return task


class SimSource(ca.Source):
    """Keys from a seed."""

    def __init__(self, rng: random.Random, now: Callable[[], int]) -> None:
        self._rng = rng
        self._now = now

    def now(self) -> int:
        return self._now()

    def key(self) -> ec.EllipticCurvePrivateKey:
        return ec.derive_private_key(self._rng.getrandbits(250) | 1, ec.SECP256R1())

    def bits(self, count: int) -> int:
        return self._rng.getrandbits(count)

    def serial(self) -> int:
        return self._rng.getrandbits(150) | 1 << 149


class SimHost:
    """One machine. ``start`` a daemon on it, ``kill`` or ``stop`` that, ``power_cut`` it all."""

    def __init__(self, name: str, addr: str, net: RpcNet, rng: random.Random, directory: Path) -> None:
        self.name = name
        self.addr = addr
        self.addresses = FakeAddresses({addr: "eth0"})
        self.boots = 0
        self.is_off = False  # from a power cut until the next start
        self.net = net
        self.rng = rng
        self.directory = directory
        self.engine = FakeEngine(name, self._random())
        self.engine.now = self.now
        self.network = FakeNodeNetwork()
        self.files = FakeFiles()
        self.engine.fill = self.files.fill
        self.engine.discard = lambda folder: self.files.folders.pop(folder, None)
        self.files.read_rows = lambda name: self.engine.volumes.get(name, {}).get("Rows", ())
        self.paths = set()  # that exist
        self.firewall = None  # its active ufw or firewalld
        self.mounted = {"/": "ext4"}  # the types of its file systems, by mount point
        self.unmounted = set()  # of those: their disk is gone
        self.path_delay_s = 0
        self.path_faults = {}  # by path: "hang", or the error of creating it
        self.sockets = [BoundSocket("tcp", 80, "0.0.0.0"), BoundSocket("udp", 53, "0.0.0.0")]  # of each task
        self.resolver_error = ""
        self.path_limits: dict[str, int] = {}  # by gateway: echo requests of this size or more are dropped
        self.deaf: dict[int, str] = {}  # why its tasks accept no connections, by port
        self.peers = {}  # all hosts, by name
        self.requests = []  # that it sent to tasks, with their addresses
        self.forwarded: list[tuple[str, int, str]] = []
        self.volumes = None  # see sim_volumes
        self.transmit: Any = None  # sends its notifications; see sim_receivers
        self.folders = FakeFolders()
        self.image_space = 1 << 40
        self.image_delay_s = 0.0
        self.run_certificate_job: Any = None  # see sim_acme
        self.skew_ns = 0
        self.pace = 1.0  # of the clock nobody sets, against the others'
        self.guard = FakeGuard(self.engine, self.boottime)
        self.feature_level: int | None = None  # what agent.toml says at the next start
        self.settings: dict[str, Any] = {}  # likewise, everything else
        self.process: Process | None = None
        self._disks: dict[str, FakeDisk] = {}

    def _random(self) -> random.Random:
        return random.Random(self.rng.getrandbits(64))

    def now(self) -> int:
        return EPOCH + int(asyncio.get_running_loop().time() * 1e9) + self.skew_ns

    def boottime(self) -> float:
        """Of no meaning but on this host."""
        return 1000.0 * len(self.name) + asyncio.get_running_loop().time() * self.pace

    async def connect(self, address: str, port: int) -> str:
        now = asyncio.get_running_loop().time()
        requests = (
            self.network.attached.get(one.task_id) for one in self.engine.running() if one.listens_at > now
        )
        early = any(request is not None and request.node_address == address for request in requests)
        return self.deaf.get(port, "connection refused" if early else "")

    async def send_request(self, address, request):
        from swarm_agent.https.node.route_response import ReadyResult  # noqa: PLC0415 - a feature

        self.requests.append((address, request))
        for host in self.peers.values():
            local = host.network.view.local if host.network.view is not None else ()
            ids = {known.task_id for known in local if known.address.partition("/")[0] == address}
            for one in host.engine.running():
                if one.task_id in ids:
                    if one.responds_at > asyncio.get_running_loop().time():
                        return ReadyResult("gets status 500", status=500)
                    return ReadyResult(status=one.http_status)
        return ReadyResult("gets no valid response", is_connected=False)

    async def forward_port(self, pid, address, port, target):
        self.forwarded.append((address, port, target))
        self.deaf.pop(port, None)

    async def read_sockets(self, pids):
        return dict.fromkeys(pids, self.sockets)

    async def read_activity(self, pid):
        now = asyncio.get_running_loop().time()
        listens = any(one.pid == pid and one.listens_at <= now for one in self.engine.running())
        return ContainerActivity(listeners=(ListeningSocket("80", "0.0.0.0"),) if listens else ())

    async def inspect_path(self, path, create, _memory):
        await asyncio.sleep(self.path_delay_s)
        if path in self.unmounted:
            return PathState(missing=1, unmounted=True)
        while self.path_faults.get(path) == "hang":
            await asyncio.sleep(1)
        parts, error = {path, *list_parents(path)}, self.path_faults.get(path, "") if create else ""
        if create and not error:
            self.paths |= parts
        return PathState() if path in self.paths else PathState(missing=len(parts - self.paths), error=error)

    async def check_resolver(self):
        return self.resolver_error

    # --- the daemon's life ----------------------------------------------------------------------------------------------
    def build_extensions(self):
        from tests.lib.sim_features import build_extensions  # noqa: PLC0415 - the core also runs alone

        return build_extensions(self)

    def start(self) -> Process:
        if self.process is not None:
            raise RuntimeError(f"{self.name} runs already")
        self.is_off = False
        self.process = Process(self)
        self.process.resume()
        return self.process

    async def kill(self) -> None:
        """As SIGKILL; containers run on."""
        process, self.process = self.process, None
        if process is not None:
            await process.kill()

    async def stop(self) -> None:
        """As SIGTERM."""
        process, self.process = self.process, None
        if process is not None:
            try:
                await process.stop()
            finally:  # whoever loses patience kills it: another one is started here
                if not process.dead:
                    await process.kill()

    async def power_cut(self) -> None:
        """The machine is gone, with everything that ran on it."""
        await self.kill()
        self.is_off = True
        self.engine.power_cut()
        self.guard.power_cut()
        self.boots += 1
        self.files.reboot()

    def _is_silent(self, peer: SimHost) -> bool:
        """A frozen daemon is simulated by a partition, but its kernel still replies."""
        is_frozen = any(one.process and not one.process.engine.moves.is_set() for one in (self, peer))
        return peer.is_off or (self.net.is_partitioned(self.addr, peer.addr) and not is_frozen)

    def is_gateway_off(self, gateway: str) -> bool:
        """Whether this address of the node network belongs to a peer that is cut off or has no power."""
        off, view = {host.addr for host in self.peers.values() if self._is_silent(host)}, self.network.view
        peers = view.peers if off and view else ()
        return any(one.data_addr in off and view.underlay.gateway(one.number) == gateway for one in peers)

    async def shut_down(self) -> None:
        """As ``poweroff``: the daemon stops the tasks first."""
        await self.process.run(self.daemon.stop_tasks())
        await self.process.run(self.daemon.stop())
        await self.power_cut()

    def kill_engine(self) -> None:
        """End the engine and its containers, but not the daemon. ``engine.come_up`` repairs it."""
        self.engine.go_down()
        for container in self.engine.running():
            self.engine.fail(container, 137)

    def readdress(self, addr: str) -> None:
        """Replace the host's address, as a new DHCP lease does."""
        self.net.move(self.addr, addr)
        self.addr = addr
        self.addresses.set({addr: "eth0"})
        if self.process is not None:
            self.process.endpoint.host = addr

    async def lose_state(self) -> None:
        """As a reinstalled system: the daemon knows of no swarm, and its containers run on."""
        await self.kill()
        for path in list(self.directory.iterdir()):
            if path.is_dir():
                shutil.rmtree(path)
            else:
                path.unlink()
        self.start()

    # --- what is asked of it -------------------------------------------------------------------------------------------
    @property
    def daemon(self) -> Daemon:
        if self.process is None:
            raise Killed(f"no daemon runs on {self.name}")
        return self.process.daemon

    @property
    def manager(self) -> Manager | None:
        member = self.process.daemon.member if self.process is not None else None
        return member.manager if member is not None else None

    @property
    def is_manager(self) -> bool:
        """By what its disk says: whether its manager side runs or not."""
        membership = load_membership(self.directory)
        return membership is not None and membership.role == "manager"

    @property
    def node_id(self) -> str:
        return self.process.daemon.node_id if self.process is not None else ""

    async def api(self, method: str, path: str, body: Any = None, query: str = "", syntax: str = "") -> Any:
        """A call at this host's socket; the decoded answer. ``ApiError``, or ``Killed`` with the outcome unknown."""
        if self.process is None:
            raise Killed(f"no daemon runs on {self.name}")
        payload = b"" if body is None else body if isinstance(body, bytes) else msgspec.json.encode(body)
        target = f"{path}?{query}" if query else path
        head = h11.Request(
            method=method, target=target, headers=[("Host", "swarm"), ("Swarm-Client", syntax)]
        )
        status, answer = await self.process.run(_serve(self.process.daemon, Request(head, None, payload)))
        if status < 400 and (path.endswith("/logs") or "/dashboard/" in path):
            return answer
        decoded: Any = msgspec.json.decode(answer) if answer else None
        if status >= 400:
            raise ApiError(status, str(decoded["message"]), decoded)
        return decoded

    # --- disks ------------------------------------------------------------------------------------------------------------
    def open_disk(self, directory: Path) -> Disk:
        """Raft's disk: as old as its directory, so that removing that wipes it."""
        marker = directory / "disk"
        if not marker.exists():
            number = str(len(self._disks) + 1)
            self._disks[number] = FakeDisk(self._random())
            marker.write_text(number)
        return self._disks[marker.read_text()].open()

    def raft_disk(self) -> FakeDisk:
        """The one Raft uses now."""
        return self._disks[(self.directory / "raft" / "disk").read_text()]

    def fill_disk(self, room: int) -> bool:
        """Let Raft's disk take so many bytes more and then no more; whether there is one that was not full already."""
        if not (self.directory / "raft" / "disk").exists():
            return False
        disk = self.raft_disk()
        if disk.faults.capacity is not None:
            return False
        disk.faults.capacity = disk.used + room
        return True

    def disk_is_full(self) -> bool:
        """Whether a small write may fail."""
        if all(disk.faults.capacity is None for disk in self._disks.values()):
            return False  # without reading a file, which would be a noticeable part of a simulation's time
        if not (self.directory / "raft" / "disk").exists():
            return False
        disk = self.raft_disk()
        return disk.faults.capacity is not None and disk.faults.capacity - disk.used < SIM_LOW

    def free_disks(self) -> None:
        for disk in self._disks.values():
            disk.faults.capacity = None

    def crash_disks(self) -> None:
        for disk in self._disks.values():
            disk.crash()


async def report_no_traffic():
    for address in ():
        yield address


class SimEchoes:
    """Every reachable kernel replies, unless a test limits the path: simulated hosts have no packets."""

    def __init__(self, limits=None, is_off=lambda address: False) -> None:
        self._is_off = is_off
        self._limits = {} if limits is None else limits
        self._asked: set[str] = set()

    def ask(self, address: str, size: int = 0) -> None:
        if size < self._limits.get(address, size + 1) and not self._is_off(address):
            self._asked.add(address)

    def answered(self) -> dict[str, float]:
        asked, self._asked = self._asked, set()
        return dict.fromkeys(asked, 0.001)

    def close(self) -> None:
        self._asked.clear()


class SimClients:
    """Of tasks that are to stop. One in three never had any, one in three had some, one has some for three seconds more."""

    def __init__(self) -> None:
        self._since: dict[int, float] = {}

    async def __call__(self, pid: int) -> Connections:
        now = asyncio.get_running_loop().time()
        return Connections(int(pid % 3 == 0 and now - self._since.setdefault(pid, now) < 3), int(pid % 3 < 2))


class SimUsage:
    """A host has no counters, unless a test sets its ``read_usage`` to a function of the containers."""

    def __init__(self, host):
        self._host = host

    async def read(self, containers):
        read = getattr(self._host, "read_usage", None)
        return read(containers) if read else None


class SimRoom(Room):
    """Of a host whose file systems are Raft's disk alone."""

    def __init__(self, host: SimHost, folder: Path) -> None:
        super().__init__(folder)
        self._host = host

    def look(self) -> str:
        self.trouble = "No space left on device" if self._host.disk_is_full() else ""
        return self.trouble

    async def adjust_ballast(self, need: str) -> None:
        """The simulated engine needs no space."""


async def _serve(daemon: Daemon, request: Request) -> tuple[int, bytes]:
    try:
        answer = await daemon.api.handle(request)
    except SwarmError as err:
        answer = error_response(err)
    if isinstance(answer, Streamed):
        return answer.status, b"".join([piece async for piece in answer.pieces])
    return answer.status, answer.body


class Process:
    """One run of a daemon."""

    def __init__(self, host: SimHost) -> None:
        self.host = host
        self.dead = False
        self._tasks: dict[asyncio.Task[Any], None] = {}
        self._context = contextvars.Context()
        self._context.run(_process.set, self)
        self.engine = host.engine.client()
        # What the real one keeps on disk, it derives anew from the first view.
        old, host.network = host.network, FakeNodeNetwork()
        host.network.has_wireguard, host.network.unreached = old.has_wireguard, old.unreached
        host.network.netd_error = lambda: host.engine.faults.netd_error
        random_ = random.Random(host.rng.getrandbits(64))
        endpoint = self.endpoint = RpcEndpoint(host.net, host.addr, host.now, self.spawn)
        environment = Environment(
            now=host.now,
            boottime=host.boottime,
            guard=lambda _: host.guard,
            rpc=endpoint,
            join_transport=endpoint,
            links=FakeLinks(endpoint),
            home=SameLoop,
            write_state=write_inline,
            disk=host.open_disk,
            files=host.files,
            engine_settings=lambda: host.engine.settings,
            echoes=lambda: SimEchoes(host.path_limits, host.is_gateway_off),
            unanswered=report_no_traffic,
            engine_disks=lambda: host.engine.read_disks,
            containers=lambda engine: open_containers(engine, host.engine),
            usage=lambda _: SimUsage(host),
            room=lambda folder: SimRoom(host, folder),
            port_is_free=lambda protocol, port: True,
            connections=SimClients(),
            sockets=host.read_sockets,
            activity=host.read_activity,
            forward_port=host.forward_port,
            check_resolver=host.check_resolver,
            certificates=SimSource(random.Random(host.rng.getrandbits(64)), host.now),
            address=_address,
            addresses=lambda: host.addresses,
            boot_id=lambda: f"{host.name}-{host.boots}",
        )
        # The clean-up's engine calls would change every seed's run.
        settings = {"image_cleanup_threshold": 0, **host.settings}
        config = AgentConfig(state_dir=str(host.directory), feature_level=host.feature_level, **settings)
        guard = config.source_guard is not False
        host.network.own_net = msgspec.structs.replace(host.network.own_net, source_guard=guard)
        self.daemon = Daemon(config, self.engine, host.network, random_, host.build_extensions(), environment)

    def adopt(self, task: asyncio.Task[Any]) -> None:
        self._tasks[task] = None
        task.add_done_callback(lambda done: self._tasks.pop(done, None))
        if self.dead:
            task.cancel()

    def spawn(self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start something in this process."""
        return asyncio.get_running_loop().create_task(work, context=self._context.copy())

    async def run(self, work: Coroutine[Any, Any, T]) -> T:
        """Do something in this process and wait for it. ``Killed`` when the process ends first."""
        if self.dead:
            work.close()
            raise Killed("this process is dead")
        task = self.spawn(work)
        try:
            await asyncio.wait([task])
        finally:
            task.cancel()
        if task.cancelled():
            raise Killed(f"the daemon of {self.host.name} was killed")
        return task.result()

    def resume(self) -> None:
        self._context.run(self.daemon.resume)

    async def stop(self) -> None:
        await self.run(self.daemon.stop(pausing=True))
        await self.kill()

    async def kill(self) -> None:
        """Nothing it does from here on reaches anything."""
        self.dead = True
        self.engine.gone = True
        self.host.net.vanish(self.host.addr)
        self.host.crash_disks()
        member = self.daemon.member
        manager = member.manager if member is not None else None
        if manager is not None and manager.replica.raft is not None:
            manager.replica.raft.abandon()
        for _ in range(20):
            for task in list(self._tasks):
                task.cancel()
            await asyncio.sleep(0)
        deadline = asyncio.get_running_loop().time() + 1.0
        while self._tasks:
            if asyncio.get_running_loop().time() > deadline:
                raise AssertionError(f"tasks that cannot be cancelled: {list(self._tasks)}")
            for task in list(self._tasks):
                task.cancel()
            await asyncio.sleep(0.01)


async def _address(wanted: str, word: str) -> str:
    return wanted
