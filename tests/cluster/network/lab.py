"""Hosts for the network's tests: each a pair of own namespaces (network, mounts) with its own engine, netd and daemon.

    client 10.93.0.100 -- router -- lan 10.92.0.0/24 -- host 1 (10.92.0.1), host 2, host 3

A host's ``/run`` is its own, so namespaces, plugin sockets and engines do not meet. Everything ends with the
processes started here, and only those are ended.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import select
import shutil
import signal
import socket
import subprocess
import sys
import tarfile
import time
import tomllib
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import msgspec

from devtools.hosts import limits, releases
from devtools.hosts.shell import stretch
from swarm_agent.core.network.dns import resolvconf
from swarm_agent.core.network.kernel.wireguard import public_key
from swarm_agent.core.network.model.contract import (
    Endpoint,
    NetworkView,
    Overlay,
    Peer,
    PublishedPort,
    TaskAddress,
    VirtualIP,
)
from swarm_agent.core.objects.underlay import WIREGUARD_PORT, Underlay
from tests.cluster.network.daemon_side import engine_request
from tests.lib.subnets import a_subnet

OPEN_FILES = {"Name": "nofile", "Soft": limits.OPEN_FILES[0], "Hard": limits.OPEN_FILES[1]}
HERE = Path(__file__).parent
ROOT = HERE.parents[2]
CLIENT = "10.93.0.100"
RESOLV_CONFS = {
    "ndots:0": f"nameserver {CLIENT}\noptions ndots:0\n",
    "ndots:5": f"search corp.example\nnameserver {CLIENT}\noptions ndots:5 timeout:2\n",
    "edns0": f"nameserver {CLIENT}\noptions edns0 trust-ad\nsearch .\n",
    "stub": "nameserver 127.0.0.53\noptions edns0 trust-ad\n",
    "three": f"nameserver 10.92.0.254\nnameserver {CLIENT}\nnameserver 192.0.2.53\n",
    "empty": "",
    "plain": f"nameserver {CLIENT}\n",
}
"""What hosts have in ``/etc/resolv.conf``; those of the lab differ, as the hosts of a cluster may."""
_USUAL = ("plain", "ndots:0", "ndots:5", "edns0")
IMAGE = "swnet-task"


def until(condition: Callable[[], Any], what: str, seconds: float = 20.0) -> Any:
    """Return the condition's first true value. ``seconds`` are those of an idle machine."""
    start = polled = time.monotonic()
    last: Any = None
    while polled <= start + stretch(seconds):  # one slow call must not use up the wait
        polled = time.monotonic()
        try:
            last = condition()
        except (OSError, subprocess.CalledProcessError, KeyError) as error:
            last = error
        else:
            if last:
                return last
        # A costly condition must not take a core from the hosts during a long wait.
        time.sleep(max(0.02, min(4 * (time.monotonic() - polled), (polled - start) / 10, 0.5)))
    raise AssertionError(f"waited {seconds} s for {what}; last seen: {last!r}")


def run(*command: str, check: bool = True, **more: Any) -> str:
    done = subprocess.run(command, capture_output=True, text=True, timeout=stretch(120), check=False, **more)
    if check and done.returncode != 0:
        raise AssertionError(f"{' '.join(command)} failed: {done.stdout}{done.stderr}")
    said: str = done.stdout
    return said


def side_by_side(act: Callable[[Any], object], several: Iterable[Any]) -> None:
    """Do it for all at once, as most of it is waiting; the first error is raised when all are done."""
    with ThreadPoolExecutor() as pool:
        for done in [pool.submit(act, one) for one in several]:
            done.result()


class Space:
    """A process that holds namespaces open."""

    def __init__(self, name: str, *, mounts: bool = False) -> None:
        self.name = name
        prepare = ""
        if mounts:  # a /run and a resolv.conf of its own
            prepare = (
                "conf=$(readlink -f /etc/resolv.conf) && mount -t tmpfs -o noexec,nosuid,nodev tmpfs /run && "
                'mkdir -p "$(dirname "$conf")" && touch /run/swnet-resolv.conf "$conf" && '
                'mount --bind /run/swnet-resolv.conf "$conf" && '
            )
        flags = ["-n", "-m", "--propagation", "private"] if mounts else ["-n"]
        self._flags = ["-n", "-m"] if mounts else ["-n"]
        script = f"{prepare}ip link set lo up && echo up && exec sleep infinity"
        self.holder = subprocess.Popen(
            ["unshare", *flags, "sh", "-c", script], stdout=subprocess.PIPE, text=True
        )
        assert self.holder.stdout is not None
        assert self.holder.stdout.readline() == "up\n"
        self.holder.stdout.close()

    @property
    def enter(self) -> list[str]:
        return ["nsenter", "-t", str(self.holder.pid), *self._flags]

    def run(self, *command: str, check: bool = True, **more: Any) -> str:
        return run(*self.enter, *command, check=check, **more)

    def close(self) -> None:
        self.holder.kill()
        self.holder.wait()


def probe_command(*arguments: object) -> list[str]:
    return [sys.executable, str(HERE / "probe.py"), *map(str, arguments)]


@contextlib.contextmanager
def running(command: Iterable[str], **more: Any) -> Iterator[subprocess.Popen[Any]]:
    """A program whose output is read, until the block ends, however it ends."""
    with subprocess.Popen([*command], stdout=subprocess.PIPE, **more) as process:
        try:
            yield process
        finally:
            process.kill()


def probe(enter: list[str], *arguments: object) -> list[dict[str, Any]]:
    out = run(*enter, *probe_command(*arguments))
    return [json.loads(line) for line in out.splitlines()]


class Held:
    """Connections kept open by a client in some namespace."""

    def __init__(self, enter: list[str], host: str, port: int, count: int, sport: int = 0) -> None:
        command = [*enter, *probe_command("hold", host, port, count, sport)]
        self._process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        self.first = self._read()

    def _read(self) -> list[dict[str, Any]]:
        assert self._process.stdout is not None
        line = self._process.stdout.readline()
        assert line, "the client that held connections ended"
        result: list[dict[str, Any]] = json.loads(line)
        return result

    def again(self) -> list[dict[str, Any]]:
        assert self._process.stdin is not None
        self._process.stdin.write("\n")
        self._process.stdin.flush()
        return self._read()

    def close(self) -> None:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.close()
        self._process.wait(timeout=20)
        self._process.stdout.close()


class Listener:
    """A probe that listens in some namespace and says what comes, line by line."""

    def __init__(self, enter: list[str], what: str, *arguments: object) -> None:
        command = [*enter, *probe_command(what, *arguments)]
        self._process = subprocess.Popen(command, stdout=subprocess.PIPE)
        self._came = b""
        assert self.next() == "listening"

    def next(self) -> str:
        assert self._process.stdout is not None
        while b"\n" not in self._came:
            readable, _, _ = select.select([self._process.stdout], [], [], 20)
            assert readable, "nothing came within 20 s"
            more = os.read(self._process.stdout.fileno(), 4096)
            assert more, "the listener ended"
            self._came += more
        line, self._came = self._came.split(b"\n", 1)
        return str(json.loads(line))

    def close(self) -> None:
        self._process.kill()
        self._process.wait()
        assert self._process.stdout is not None
        self._process.stdout.close()


class Refused(Exception):
    """The daemon's side answered with an error."""


class Host:
    """Life: ``start_engine``, ``start_netd``, ``start_daemon`` in any order that a real host may see; ``close``."""

    log_level = "debug"

    def __init__(self, number: int, folder: Path) -> None:
        self.number = number
        self.source = ROOT  # the checkout whose programs it runs
        self.node_id = f"node{number}"
        self.address = f"10.92.0.{number}"
        self.folder = folder
        self.folder.mkdir(parents=True)
        self.space = Space(f"host{number}", mounts=True)
        self.set_resolv_conf(_USUAL[number % len(_USUAL)])
        self.engine_socket = str(folder / "docker.sock")
        self.state = folder / "net"
        self._logs: list[Any] = []
        self.engine_options: dict[str, Any] = {}  # beside those that all engines of the lab have
        self.containerd_store: bool | None = None  # None: the release's default
        self.engine_release = releases.get_default_engine()
        self.engine_environment: dict[str, str] = {}
        self.daemon_path = os.environ["PATH"]
        self.engine: subprocess.Popen[str] | None = None
        self.netd: subprocess.Popen[str] | None = None
        self.daemon: subprocess.Popen[str] | None = None
        self.helpers: list[subprocess.Popen[str]] = []  # what else runs on the host, ended with it
        self.seconds = 0.0  # what the daemon's last call took
        self.tunnel_key = hashlib.sha256(self.node_id.encode()).digest()  # private; for encrypted networks
        self.wireguard: subprocess.Popen[str] | None = None

    def spawn(self, *command: str, log: str, **more: Any) -> subprocess.Popen[str]:
        out = (self.folder / log).open("a")
        self._logs.append(out)
        return subprocess.Popen(
            [*self.space.enter, *command], stderr=out, text=True, **({"stdout": out} | more)
        )

    @contextlib.contextmanager
    def serving(self, program: str, *arguments: str) -> Iterator[subprocess.Popen[str]]:
        """A Python program that runs on the host until the block ends; it prints ``up`` once it listens."""
        process = self.spawn(
            sys.executable, "-c", program, *arguments, log="program.log", stdout=subprocess.PIPE
        )
        try:
            assert process.stdout is not None
            assert process.stdout.readline() == "up\n", (self.folder / "program.log").read_text()
            process.stdout.close()
            yield process
        finally:
            process.kill()
            process.wait()

    def set_resolv_conf(self, form: str) -> None:
        """The host's ``/etc/resolv.conf`` from now on; a key of ``RESOLV_CONFS``."""
        self.space.run("sh", "-c", "cat >/run/swnet-resolv.conf", input=RESOLV_CONFS[form])

    # --- the engine

    @property
    def engine_major(self) -> int:
        return releases.read_major_version(releases.build_search_path(self.engine_release))

    def start_engine(self, *, live_restore: bool = True) -> None:
        if self.containerd_store is None:
            self.containerd_store = self.engine_major >= 29
        config = self.folder / "daemon.json"
        resources = {"node-generic-resources": ["gpu=one", "gpu=two", "disk=3"]}
        store = {"features": {"containerd-snapshotter": True}} if self.containerd_store else {}
        ulimits = {"default-ulimits": {"nofile": OPEN_FILES}}
        config.write_text(json.dumps(resources | store | ulimits | self.engine_options))
        self.engine = self.spawn(
            "dockerd", "--config-file", str(config), "--data-root", str(self.folder / "docker"),
            "--exec-root", "/run/docker", "--pidfile", "/run/docker.pid", "-H", f"unix://{self.engine_socket}",
            *(["--live-restore"] if live_restore else []), "--bip", "172.30.0.1/24",
            "--storage-driver", "overlayfs" if self.containerd_store else "overlay2",
            log="dockerd.log",
            env={**os.environ, "PATH": releases.build_search_path(self.engine_release), **self.engine_environment},
        )  # fmt: skip
        until(lambda: self.api("GET", "/version")[0] == 200, f"engine of host {self.number}", 60)

    def stop_engine(self, number: int = signal.SIGTERM) -> None:
        if self.engine is not None:
            self.engine.send_signal(number)
            self.engine.wait(timeout=stretch(60))
            self.engine = None

    def api(self, method: str, path: str, body: Any = None) -> tuple[int, Any]:
        return engine_request(self.engine_socket, method, path, body)

    def docker(self, *arguments: str, check: bool = True) -> str:
        return run("docker", "-H", f"unix://{self.engine_socket}", *arguments, check=check)

    # --- netd

    def start_netd(self) -> None:
        ready = self.folder / "notify.sock"
        ready.unlink(missing_ok=True)
        scripts = tomllib.loads((self.source / "pyproject.toml").read_text())["project"]["scripts"]
        module = scripts["swarm-agent-net"].removesuffix(":main")  # each release has its own
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as notify:
            notify.bind(str(ready))
            notify.settimeout(stretch(20))
            self.netd = self.spawn(
                sys.executable, "-P", "-m", module, "--state-dir", str(self.state), "--log-level", self.log_level,
                log="netd.log", env={**os.environ, "NOTIFY_SOCKET": str(ready), "PYTHONPATH": str(self.source)},
            )  # fmt: skip
            assert notify.recv(100) == b"READY=1"

    def kill_netd(self, number: int = signal.SIGKILL) -> None:
        if self.netd is not None:
            self.netd.send_signal(number)
            self.netd.wait(timeout=20)
            self.netd = None

    # --- wireguard-go, for kernels without WireGuard

    def start_wireguard(self) -> None:
        ready = [*self.space.enter, "test", "-S", "/run/wireguard/swarm-wg.sock"]
        self.wireguard = self.spawn("wireguard-go", "-f", "swarm-wg", log="wireguard.log")
        until(lambda: subprocess.run(ready, check=False).returncode == 0, "wireguard-go")

    def kill_wireguard(self) -> None:
        if self.wireguard is not None:
            self.wireguard.kill()
            self.wireguard.wait()
            self.space.run("rm", "-f", "/run/wireguard/swarm-wg.sock")
            self.wireguard = None

    def lose_namespaces(self) -> None:
        """As in a reboot, which also restarts wireguard-go."""
        had_wireguard = self.wireguard is not None
        self.kill_wireguard()
        for netns in self.netns():
            self.space.run("ip", "netns", "del", netns)
        if had_wireguard:
            self.start_wireguard()

    # --- the daemon

    def start_daemon(self, cut: int = 0) -> None:
        """``cut``: the daemon dies before its so-manieth act upon the kernel after start."""
        self.daemon = self.spawn(
            "env", f"PATH={self.daemon_path}", sys.executable, "-m", "tests.cluster.network.daemon_side", self.engine_socket, str(self.state),
            str(cut), log="daemon.log", stdin=subprocess.PIPE, stdout=subprocess.PIPE,
            env={**os.environ, "PYTHONPATH": str(ROOT)},
        )  # fmt: skip
        self.call("start")
        self.call("use_key", self.tunnel_key.hex())

    def kill_daemon(self) -> None:
        if self.daemon is not None:
            self.daemon.kill()
            self.daemon.wait()
            for pipe in (self.daemon.stdin, self.daemon.stdout):
                assert pipe is not None
                pipe.close()
            self.daemon = None

    def call(self, name: str, argument: Any = None) -> Any:
        assert self.daemon is not None
        assert self.daemon.stdin is not None
        assert self.daemon.stdout is not None
        self.daemon.stdin.write(json.dumps([name, msgspec.to_builtins(argument)]) + "\n")
        self.daemon.stdin.flush()
        line = self.daemon.stdout.readline()
        assert line, f"the daemon of host {self.number} ended: see {self.folder}/daemon.log"
        answer = json.loads(line)
        if "error" in answer:
            raise Refused(answer["error"])
        self.seconds = answer["seconds"]
        return answer["result"]

    # --- looking

    def in_netns(self, netns: str) -> list[str]:
        return [*self.space.enter, "ip", "netns", "exec", netns]

    def ask_engine(self, path: str) -> Any:
        status, answer = self.api("GET", path)
        assert status == 200, f"GET {path} on engine {self.number}: {status} {answer}"
        return answer

    def find_pid(self, container: str) -> str:
        return str(self.ask_engine(f"/containers/{container}/json")["State"]["Pid"])

    def in_container(self, container: str) -> list[str]:
        return ["nsenter", "-t", self.find_pid(container), "-n"]

    def resolve(self, container: str, name: str) -> list[str]:
        """Addresses as a program in the container finds them: the C library, its resolv.conf, the engine's resolver."""
        pid = self.find_pid(container)
        return run("nsenter", "-t", pid, "-n", "-m", "-r", "/task", "resolve", name, check=False).split()

    def resolv_conf(self, container: str) -> str:
        """What a program in the container reads in ``/etc/resolv.conf``."""
        pid = self.find_pid(container)
        return self.space.run("cat", f"/proc/{pid}/root/etc/resolv.conf")

    def netns(self) -> list[str]:
        return sorted(line.split()[0] for line in self.space.run("ip", "netns").splitlines())

    def close(self) -> None:
        self.kill_daemon()
        with contextlib.suppress(Exception):
            if containers := self.docker("ps", "-aq").split():
                self.docker("rm", "-f", *containers, check=False)
        self.kill_netd()
        self.kill_wireguard()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.stop_engine()
        for helper in self.helpers:
            helper.kill()
            helper.wait()
        self.space.close()
        for log in self._logs:
            log.close()


@dataclass
class Task:
    """A task of the tests' cluster: where it runs and what addresses the manager gave it."""

    id: str
    host: int
    service: str
    node_address: str
    addresses: dict[str, str]  # network id -> address
    ready: bool = True
    starting: bool = False
    service_address: str = ""
    net_admin: bool = False

    @property
    def name(self) -> str:
        return f"{self.service}.{self.id}"


@dataclass
class Cluster:
    """The manager's part, by hand: holds the truth, makes each host's view, starts and stops task containers."""

    hosts: dict[int, Host]
    client: Space
    router: Space
    underlay: Underlay = field(default_factory=Underlay)
    encrypted: bool = False  # the node network
    overlays: dict[str, Overlay] = field(default_factory=dict)
    tasks: dict[str, Task] = field(default_factory=dict)
    vips: list[VirtualIP] = field(default_factory=list)
    ports: list[tuple[str, str, int, int, str]] = field(
        default_factory=list
    )  # service, protocol, published, target, mode
    options: dict[int, dict[str, Any]] = field(default_factory=dict)  # of published ports, by number

    def view(self, number: int) -> NetworkView:
        host = self.hosts[number]
        aliases = {(vip.network_id, vip.service_id): vip.aliases for vip in self.vips}
        ports = []
        for service, protocol, published, target, mode in self.ports:
            ready = [t.node_address for t in self.tasks.values() if t.service == service and t.ready]
            ports.append(
                PublishedPort(
                    service,
                    protocol,
                    published,
                    target,
                    mode,
                    tuple(ready),
                    **self.options.get(published, {}),
                )
            )
        return NetworkView(
            node_id=host.node_id,
            number=number,
            data_addr=host.address,
            peers=tuple(
                Peer(h.node_id, h.number, h.address, True, public_key(h.tunnel_key), WIREGUARD_PORT)
                for h in self.hosts.values()
            ),
            encrypted=self.encrypted,
            tunnel_key=public_key(host.tunnel_key),
            overlays=tuple(self.overlays.values()),
            endpoints=tuple(
                Endpoint(
                    network,
                    t.id,
                    t.name,
                    t.service,
                    t.service,
                    f"node{t.host}",
                    address,
                    aliases.get((network, t.service), ()),
                    t.ready,
                    starting=t.starting,
                    service_address=t.service_address,
                )
                for t in self.tasks.values()
                for network, address in t.addresses.items()
            ),
            vips=tuple(self.vips),
            ports=tuple(ports),
            local=tuple(
                TaskAddress(t.id, t.node_address, tuple(t.addresses))
                for t in self.tasks.values()
                if t.host == number
            ),
            underlay=self.underlay,
        )

    def apply(self, *numbers: int) -> None:
        for number in numbers or self.hosts:
            self.hosts[number].call("apply", self.view(number))

    def overlay(
        self,
        network_id: str,
        vni: int,
        subnet: str,
        *,
        internal: bool = False,
        subnet6: str = "",
        encrypted: bool = False,
    ) -> None:
        subnets = (a_subnet(subnet, subnet6),)
        self.overlays[network_id] = Overlay(
            network_id, network_id, vni, subnets, internal=internal, encrypted=encrypted
        )

    def task(self, task_id: str, host: int, service: str, number: int, **addresses: str) -> Task:
        task = Task(task_id, host, service, str(self.underlay.subnet(host)[number]), addresses)
        self.tasks[task_id] = task
        return task

    def start(
        self, task: Task, port: int = 7000, *, search: tuple[str, ...] = (), options: tuple[str, ...] = ()
    ) -> None:
        """As the node does: attach, create with one network, connect the others, start."""
        host = self.hosts[task.host]
        overlays: list[tuple[str, str, list[str]]] = [
            (network, address, []) for network, address in task.addresses.items()
        ]
        request = {
            "task_id": task.id,
            "node_address": task.node_address,
            "overlays": overlays,
            "search": search,
            "dns_options": options,
            "net_admin": task.net_admin,
        }
        net = host.call("attach", request)
        binds = [f"{net['resolv_conf']}:{resolvconf.TARGET}"] if net["resolv_conf"] else []
        body = {
            "Image": IMAGE,
            "Cmd": ["/task", "serve", task.name, str(port)],
            "HostConfig": {
                "NetworkMode": net["network_mode"],
                "Dns": net["dns"],
                "DnsSearch": search,
                "DnsOptions": net["dns_options"],
                "Binds": binds,
                "CapAdd": ["NET_ADMIN"] if task.net_admin else [],
            },
            "NetworkingConfig": {"EndpointsConfig": net["first"]},
        }
        self._ok(host, "POST", f"/containers/create?name={task.name}", body)
        for network, endpoint in net["connect"]:
            self._ok(
                host,
                "POST",
                f"/networks/{network}/connect",
                {"Container": task.name, "EndpointConfig": endpoint},
            )
        self._ok(host, "POST", f"/containers/{task.name}/start")

    def remove(self, task: Task) -> None:
        host = self.hosts[task.host]
        self._ok(host, "DELETE", f"/containers/{task.name}?force=1")
        host.call("detach", task.id)
        self.tasks.pop(task.id, None)

    @staticmethod
    def _ok(host: Host, method: str, path: str, body: Any = None) -> Any:
        status, answer = host.api(method, path, body)
        assert status < 400, f"{method} {path} on host {host.number}: {status} {answer}"
        return answer

    def inside(self, task_id: str) -> list[str]:
        task = self.tasks[task_id]
        return self.hosts[task.host].in_container(task.name)


def build_image(folder: Path) -> Path:
    """A file system with one program and the C library it needs; no image registry is asked."""
    root = folder / "image"
    for name in ("etc", "lib64", "tmp", "proc", "sys", "dev"):
        (root / name).mkdir(parents=True)
    run("gcc", "-O1", "-Wall", "-Werror", "-o", str(root / "task"), str(HERE / "task.c"))
    for word in run("ldd", str(root / "task")).split():
        if word.startswith("/"):
            target = root / word.lstrip("/")
            target.parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(word, target)
    (root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
    archive = folder / "image.tar"
    with tarfile.open(archive, "w") as tar:
        tar.add(root, arcname="")
    return archive


@contextlib.contextmanager
def lab(
    folder: Path,
    numbers: tuple[int, ...] = (1, 2, 3),
    *,
    engines: bool = True,
    prepare: Callable[[Host], None] = lambda _host: None,
) -> Iterator[Cluster]:
    """``prepare``: what is done to a host before anything starts there."""
    with contextlib.ExitStack() as stack:
        router, client = Space("router"), Space("client")
        stack.callback(router.close)
        stack.callback(client.close)
        router.run("ip", "link", "add", "lan", "type", "bridge")
        router.run("ip", "addr", "add", "10.92.0.254/24", "dev", "lan")
        router.run("ip", "link", "set", "lan", "up")
        router.run("sysctl", "-qw", "net.ipv4.ip_forward=1", "net.bridge.bridge-nf-call-iptables=0")
        _wire(router, "toclient", client, "eth0", f"{CLIENT}/24", "10.93.0.1")
        router.run("ip", "addr", "add", "10.93.0.1/24", "dev", "toclient")
        hosts: dict[int, Host] = {}
        stack.callback(lambda: side_by_side(Host.close, hosts.values()))
        for number in numbers:
            host = hosts[number] = Host(number, folder / f"host{number}")
            _wire(router, f"h{number}", host.space, "eth0", f"{host.address}/24", "10.92.0.254")
            router.run("ip", "link", "set", f"h{number}", "master", "lan")
        if engines:
            image = build_image(folder)

            def start(host: Host) -> None:
                prepare(host)
                host.start_netd()  # before the engine, as its unit says
                host.start_engine()
                # as Docker leaves a host that did not forward before
                host.space.run("iptables", "-P", "FORWARD", "DROP")
                host.docker("import", str(image), IMAGE)
                host.start_daemon()

            side_by_side(start, hosts.values())
        yield Cluster(hosts, client, router)


@contextlib.contextmanager
def renewed(shared: Cluster) -> Iterator[Cluster]:
    """A new swarm on the hosts of a lab with engines. Afterwards they leave it, and get a new daemon."""
    keys = {host: host.tunnel_key for host in shared.hosts.values()}
    encrypting = {host for host in keys if host.wireguard}

    def reset(host: Host) -> None:
        host.tunnel_key = keys[host]
        if host.netd is None:
            host.start_netd()
        if host.engine is None:
            host.start_engine()
        if containers := host.docker("ps", "-aq").split():
            host.docker("rm", "-f", *containers)
        if host.daemon is None:
            host.start_daemon()
        host.call("leave")
        host.kill_daemon()
        host.space.run("conntrack", "--flush")
        if host in encrypting:
            host.kill_wireguard()
            host.start_wireguard()
        host.start_daemon()

    yield Cluster(dict(shared.hosts), shared.client, shared.router)
    side_by_side(reset, keys)


def _wire(router: Space, port: str, space: Space, name: str, address: str, gateway: str) -> None:
    router.run(
        "ip", "link", "add", port, "type", "veth", "peer", "name", name, "netns", str(space.holder.pid)
    )
    router.run("ip", "link", "set", port, "up")
    space.run("ip", "addr", "add", address, "dev", name)
    space.run("ip", "link", "set", name, "up")
    space.run("ip", "route", "add", "default", "via", gateway)
