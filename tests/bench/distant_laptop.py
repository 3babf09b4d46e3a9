"""The rows of ``./run bench distant`` that cross the slow link.

One host is the swarm, and one runs Compose. A third lends the laptop its engine and its network, so that
builds share no cache with other runs, and that engine reaches swarmctl's loopback address.
"""

from __future__ import annotations

import contextlib
import ctypes
import gzip
import json
import os
import secrets
import shutil
import sys
import tarfile
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from devtools.hosts import releases
from devtools.hosts.hosts import REGISTRY_NAME, ROOT, HostSet
from devtools.hosts.image import Kind
from devtools.hosts.images import Image, Layer, digest, notes
from devtools.hosts.registry import OPEN_PORT, Registry
from devtools.hosts.shell import Failure, run, wait_for
from devtools.hosts.swarm import Swarm
from tests.bench.playbook import run_site
from tests.lib.loopback_sshd import write_script
from tests.lib.slow_link import SlowLink

SWARM, COMPOSE, LAPTOP = HOSTS = (1, 2, 3)
REGISTRY = f"{REGISTRY_NAME}:{OPEN_PORT}"
DOCKERFILE = """\
FROM {base}
WORKDIR /app
COPY requirements.txt .
RUN pip install --no-cache-dir -r requirements.txt
COPY app.py .
CMD ["python3", "app.py"]
"""
PROGRAM = """\
import http.server, socket, time

LINE = "{line}"
PAGE = " ".join((LINE, socket.gethostname(), str(time.time())))

class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(PAGE.encode())

print(LINE, flush=True)
http.server.HTTPServer(("", 8000), Handler).serve_forever()
"""


class Sample(NamedTuple):
    """One run of a row."""

    row: str
    value: float
    baseline: float = 1.0
    remark: str = ""


class Cost(NamedTuple):
    seconds: float
    logins: int
    sent: int  # bytes
    output: str
    started_after: float = 0.0  # seconds until the deployed program ran


@contextlib.contextmanager
def enter_network(pid: str) -> Iterator[None]:
    """Move this thread, with the threads and programs that it starts, into the network of a process."""

    def enter(descriptor: int) -> None:
        if ctypes.CDLL(None).setns(descriptor, 0):
            raise Failure(f"cannot change between this machine's network and that of process {pid}")

    with open("/proc/thread-self/ns/net") as own, open(f"/proc/{pid}/ns/net") as other:
        enter(other.fileno())
        try:
            yield
        finally:
            enter(own.fileno())


class Laptop:
    """Runs the commands of ``checkout``, with an ``ssh`` that reaches each server through its link."""

    def __init__(self, hosts: HostSet, checkout: Path, home: Path) -> None:
        self.hosts, self.checkout, self.home = hosts, checkout, home
        self._pid = hosts.engine.docker("inspect", "--format={{.State.Pid}}", hosts.name(LAPTOP))
        with enter_network(self._pid):
            self.links = links = {n: SlowLink((hosts.address(n), 22)) for n in (SWARM, COMPOSE)}
        servers = "".join(
            f"Host {hosts.name(n)}\nHostKeyAlias {hosts.name(n)}\nPort {links[n].port}\n" for n in links
        )
        (home / "ssh_config").write_text(
            f"{servers}Host *\nHostName 127.0.0.1\nIdentityFile {hosts.key}\n"
            f"UserKnownHostsFile {hosts.directory}/ssh/known_hosts\n"
        )
        write_script(home / "bin/ssh", f'exec {shutil.which("ssh")} -F {home}/ssh_config "$@"')
        (home / "bin/docker").symlink_to(releases.fetch_engine("28") / "usr/bin/docker")
        plugins = home / ".docker/cli-plugins"
        plugins.mkdir(parents=True)
        for program in (releases.fetch_compose(), releases.fetch_buildx("forky")):  # Compose needs 0.17
            (plugins / program.name).symlink_to(program)
        self.environment = {
            "HOME": str(home),
            "PATH": f"{home}/bin:{os.defpath}",
            "PYTHONPATH": str(checkout),
            "PYTHONPYCACHEPREFIX": os.environ.get("PYTHONPYCACHEPREFIX", str(home / "pycache")),
        }
        endpoint = f"host=unix:///proc/{self._pid}/root/run/docker.sock"
        self.run(home, "docker", "context", "create", "laptop", "--docker", endpoint)
        self.run(home, "docker", "context", "use", "laptop")

    def close(self) -> None:
        for link in self.links.values():
            link.close()

    def run(self, folder: Path, *words: str) -> str:
        with enter_network(self._pid):
            return run(["env", f"--chdir={folder}", *words], env=self.environment).stdout

    def measure(self, server: int, folder: Path, *words: str) -> Cost:
        link = self.links[server]
        logins, sent, began = link.logins, link.up.total, time.monotonic()
        output = self.run(folder, *words)
        return Cost(time.monotonic() - began, link.logins - logins, link.up.total - sent, output)

    def format_login(self, server: int) -> str:
        return f"root@{self.hosts.name(server)}"


class Project:
    """A project that nothing has deployed, on a base image that only the laptop and Compose's host have."""

    def __init__(self, laptop: Laptop, number: int) -> None:
        self.laptop, self.name, self.port = laptop, f"site{number}", 8000 + number
        self.folder, self.line = laptop.home / self.name, ""
        (self.folder / "app").mkdir(parents=True)
        hosts, base = laptop.hosts, make_base_image(f"python:{self.name}")
        Registry(hosts.registry_address, OPEN_PORT, hosts.ca).push(base)
        for host in (LAPTOP, COMPOSE):
            hosts.engine.docker("exec", hosts.name(host), "docker", "pull", f"{REGISTRY}/{base.name}")
        (self.folder / "app/Dockerfile").write_text(DOCKERFILE.format(base=f"{REGISTRY}/{base.name}"))
        shutil.copy(ROOT / "examples/notes/app/requirements.txt", self.folder / "app")
        service = {"build": "app", "init": True, "ports": [f"{self.port}:8000"]}
        (self.folder / "compose.yaml").write_text(json.dumps({"services": {"web": service}}))
        self.change()
        self._swarmctl = (sys.executable, "-m", "swarm_agent.cli")
        laptop.run(self.folder, *self._swarmctl, "init", laptop.format_login(SWARM))
        self._is_remembered = (self.folder / "swarmctl.toml").exists()  # since release 0.9.0
        if not self._is_remembered:
            self._swarmctl += ("-H", f"ssh://{laptop.format_login(SWARM)}")

    def change(self) -> None:
        self.line = secrets.token_hex(8)
        (self.folder / "app/app.py").write_text(PROGRAM.format(line=self.line))

    def fetch_page(self, server: int) -> str:
        """Return the line, the container's name and its start time, or "" without a response."""
        return Swarm(self.laptop.hosts).answer(server, self.port) or ""

    def _release(self, server: int, *words: str) -> Cost:
        began = time.time()  # the hosts share this clock
        cost = self.laptop.measure(server, self.folder, *words)
        wait_for("the new line", lambda: self.line in self.fetch_page(server), timeout=60, every=0.02)
        seconds, started = time.time() - began, float(self.fetch_page(server).split()[-1])
        return cost._replace(seconds=seconds, started_after=started - began)

    def deploy(self) -> Cost:
        name = () if self._is_remembered else (self.name,)
        return self._release(SWARM, *self._swarmctl, "stack", "deploy", *name)

    def deploy_unchanged(self) -> Cost:
        before, cost = self.fetch_page(SWARM), self.deploy()
        if self.fetch_page(SWARM) != before:
            raise Failure("an unchanged deployment has replaced the container")
        return cost

    def compose_up(self) -> Cost:
        host = f"DOCKER_HOST=ssh://{self.laptop.format_login(COMPOSE)}"
        return self._release(COMPOSE, host, "docker", "compose", "up", "--build", "--detach")

    def read_logs(self) -> Cost:
        service = "web" if self._is_remembered else f"{self.name}_web"
        cost = self.laptop.measure(SWARM, self.folder, *self._swarmctl, "logs", service)
        if self.line not in cost.output:
            raise Failure(f"the logs lack the line {self.line}: {cost.output!r}")
        return cost

    def time_login(self) -> float:
        return self.laptop.measure(SWARM, self.folder, "ssh", self.laptop.format_login(SWARM), "true").seconds

    def count_own_bytes(self) -> int:
        """Return the compressed size of the layers above the base image, which has one."""
        archive = self.laptop.home / "image.tar"
        image = f"swarm.internal/{self.name}/web"
        self.laptop.run(self.folder, "docker", "save", f"--output={archive}", image)
        with tarfile.open(archive) as tar:
            (manifest,) = json.load(tar.extractfile("manifest.json"))
            return sum(len(gzip.compress(tar.extractfile(one).read(), 6)) for one in manifest["Layers"][1:])


def make_base_image(name: str) -> Image:
    """Return the tutorial's Python image, with a layer of a new digest."""
    python = next(image for image in notes.build() if image.name.startswith("python:"))
    (layer,) = python.layers
    data = tarfile.TarInfo(secrets.token_hex(8)).tobuf() + gzip.decompress(layer.blob)
    config = json.loads(python.config) | {"rootfs": {"type": "layers", "diff_ids": [digest(data)]}}
    return Image(name, json.dumps(config).encode(), (Layer(digest(data), gzip.compress(data, 1)),))


def install(project: Project) -> None:
    """Run ``site.yml`` with the inventory of ``swarmctl init``, but not through the link."""
    hosts = project.laptop.hosts
    variables = {
        "swarm_engine_registries": [{"name": REGISTRY, "ca": str(hosts.ca)}],
        "ansible_ssh_common_args": f"-F {hosts.directory}/ssh/config",
    }
    run_site(project.folder / "hosts.ini", "-e", json.dumps(variables), checkout=project.laptop.checkout)


@contextlib.contextmanager
def open_laptop(hosts: HostSet, checkout: Path) -> Iterator[Laptop]:
    hosts.up(HOSTS, kinds=dict.fromkeys(HOSTS, Kind.parse("engine28")))
    trust = f"install -D /dev/stdin /etc/docker/certs.d/{REGISTRY}/ca.crt <<END\n{hosts.ca.read_text()}END"
    for number in (COMPOSE, LAPTOP):
        hosts.ssh(number, f"systemctl start docker && {trust}")
    with (
        tempfile.TemporaryDirectory(prefix="swarm-bench-") as home,
        contextlib.closing(Laptop(hosts, checkout, Path(home))) as laptop,
    ):
        yield laptop


def measure_project(project: Project, *, compose_first: bool) -> Iterator[Sample]:
    first = project.deploy()
    yield Sample("bytes", first.sent / 1e6, project.count_own_bytes() / 1e6, f"in {first.seconds:.1f} s")
    link = project.laptop.links[COMPOSE]
    rtt_s, link.rtt_s = link.rtt_s, 0  # Compose's first deployment is only set-up
    project.compose_up()
    link.rtt_s = rtt_s
    project.change()
    if compose_first:
        compose, change = project.compose_up(), project.deploy()
    else:
        change, compose = project.deploy(), project.compose_up()
    starts = f"the programs started after {change.started_after:.1f} and {compose.started_after:.1f} s"
    yield Sample("change", change.seconds, compose.seconds, f"{starts}; Compose made {compose.logins} logins")
    unchanged, login, logs = project.deploy_unchanged(), project.time_login(), project.read_logs()
    yield Sample("logs", logs.seconds, login, f"with {logs.logins} logins")
    logins = [cost.logins for cost in (first, change, unchanged)]
    yield Sample("logins", max(logins), remark=f"first, changed and unchanged: {logins}")


def measure_link(hosts: HostSet, checkout: Path, runs: int) -> Iterator[Sample]:
    with open_laptop(hosts, checkout) as laptop:
        for number in range(runs):
            project = Project(laptop, number)
            if not number:
                install(project)
            yield from measure_project(project, compose_first=bool(number % 2))


def measure_unchanged(hosts: HostSet, checkout: Path, runs: int) -> Iterator[Sample]:
    with open_laptop(hosts, checkout) as laptop:
        project = Project(laptop, 0)
        install(project)
        project.deploy()
        for _ in range(runs):
            yield Sample("unchanged", project.deploy_unchanged().seconds, project.time_login())
