"""The rows of ``./run bench distant`` that run playbooks through the slow link: ours, and a peer's."""

from __future__ import annotations

import contextlib
import json
import os
import re
import subprocess
import sys
import tarfile
import tempfile
import time
import zipfile
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from devtools.hosts import image
from devtools.hosts.controller import copy_checkout
from devtools.hosts.hosts import REGISTRY_NAME, HostSet
from devtools.hosts.package_index import PackageIndex, fetch_wheels
from devtools.hosts.packages import build_once, download_debian, list_sources
from devtools.hosts.registry import OPEN_PORT
from devtools.hosts.shell import Failure, run
from devtools.hosts.ssh_calls import SshCall, SshRecorder
from devtools.hosts.swarm import Swarm
from tests.bench.distant_laptop import Sample
from tests.bench.playbook import ECHO, choose_kind
from tests.lib.slow_link import SlowLink

MANAGERS, WORKER = (1, 2, 3), 4
PEER_PLAY = Path(__file__).with_name("peer_play.yml")
# It has community.docker 4.8.5.
PEER_PACKAGE = (
    "ansible==12.3.0 --hash=sha256:cd156f82fa87f7a899212b0efa9f7ca3a24d609212de9f78428a572eb01e5414"
)
PROGRAM_TASK = "Install the program"
TIMEOUT_S = 1200


class PlaybookCost(NamedTuple):
    seconds: float
    calls: list[SshCall]
    program_bytes: int  # sent to all hosts during PROGRAM_TASK
    changed: int
    lines: int


def fetch_peer_collection() -> Path:
    """Return a path for ``ANSIBLE_COLLECTIONS_PATH`` that has community.docker."""

    def build(directory: Path) -> None:
        with tempfile.TemporaryDirectory() as scratch:
            Path(scratch, "peer.txt").write_text(PEER_PACKAGE)
            pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-deps", "--require-hashes"]
            run([*pip, f"--dest={scratch}", f"--requirement={scratch}/peer.txt"], timeout=600)
            with zipfile.ZipFile(next(Path(scratch).glob("*.whl"))) as wheel:
                wanted = re.compile(r"ansible_collections/community/docker/(?!tests/)")
                wheel.extractall(directory, filter(wanted.match, wheel.namelist()))

    return build_once(f"bench/peer-{PEER_PACKAGE[-8:]}", build)


def fetch_peer_client() -> Path:
    """Return a directory with ``python3-docker``, and with its dependencies that the usual host lacks."""
    host = image.tarball(image.USUAL)

    def build(directory: Path) -> None:
        with tarfile.open(host) as tar:
            status = next(tar.extractfile(one) for one in tar if one.name.endswith("var/lib/dpkg/status"))
            assert status is not None
            installed = status.read().decode()
        download_debian(list_sources(image.USUAL.suite), ["python3-docker"], directory, status=installed)

    return build_once(f"bench/peer-client-{host.stem}", build)


class DistantController:
    """Runs playbooks without ``ansible.cfg``. All its connections share one slow link."""

    def __init__(self, hosts: HostSet, folder: Path) -> None:
        self._hosts, self._folder = hosts, folder
        self._links = {n: SlowLink((hosts.address(n), 22)) for n in (*MANAGERS, WORKER)}
        first = self._links[MANAGERS[0]]
        self._uplink = first.up
        for link in self._links.values():
            link.up, link.down = first.up, first.down
        servers = "".join(
            f"Host {hosts.name(n)}\nHostKeyAlias {hosts.name(n)}\nPort {link.port}\n"
            for n, link in self._links.items()
        )
        (folder / "ssh_config").write_text(
            f"{servers}Host *\nHostName 127.0.0.1\nIdentityFile {hosts.key}\n"
            f"UserKnownHostsFile {hosts.directory}/ssh/known_hosts\n"
        )
        (folder / "empty.cfg").touch()
        self._recorder = SshRecorder(folder / "bin")
        self._recorder.install("-F", str(folder / "ssh_config"))
        self.write_inventory()

    def write_inventory(self, workers: Sequence[int] = ()) -> None:
        """Write the README's inventory, with the registry of these hosts."""
        managers, others = (
            "".join(f"{self._hosts.name(n)} ansible_user=root\n" for n in group)
            for group in (MANAGERS, workers)
        )
        registries = [{"name": f"{REGISTRY_NAME}:{OPEN_PORT}", "ca": str(self._hosts.ca)}]
        variables = f"swarm_defaults=recommended\nswarm_engine_registries={json.dumps(registries)}\n"
        (self._folder / "hosts.ini").write_text(
            f"[managers]\n{managers}[workers]\n{others}[all:vars]\n{variables}"
        )

    def run(self, collections: Path, *words: str, **settings: str) -> PlaybookCost:
        """Run ``ansible-playbook`` with these variables of the environment. Each run logs in again."""
        self._recorder.clear()
        environment = {key: value for key, value in os.environ.items() if not key.startswith("ANSIBLE_")}
        environment |= settings | {
            "PATH": f"{self._recorder.directory}:{os.environ['PATH']}",
            "PYTHONUNBUFFERED": "1",
            "ANSIBLE_CONFIG": str(self._folder / "empty.cfg"),
            "ANSIBLE_COLLECTIONS_PATH": str(collections),
            "ANSIBLE_SSH_CONTROL_PATH_DIR": tempfile.mkdtemp(dir=self._folder),
        }
        lines, sent, task, total, started = [], 0, "", self._uplink.total, time.monotonic()
        with subprocess.Popen(
            ["timeout", str(TIMEOUT_S), "ansible-playbook", "--inventory=hosts.ini", *words],
            cwd=self._folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
        ) as process:
            for line in process.stdout or ():
                lines.append(line)
                if line.startswith(("TASK [", "PLAY ")):
                    sent += (self._uplink.total - total) * (f"{PROGRAM_TASK}]" in task)
                    task, total = line, self._uplink.total
        seconds, output = time.monotonic() - started, "".join(lines)
        if process.returncode:
            raise Failure(output)
        changed = sum(map(int, re.findall(r" changed=(\d+) ", output)))
        return PlaybookCost(seconds, self._recorder.list_calls(), sent, changed, len(lines))

    def close(self) -> None:
        for link in self._links.values():
            link.close()


def start_hosts(hosts: HostSet, numbers: Sequence[int]) -> None:
    """Start hosts without the cache of module bytecode, which real hosts lack."""
    hosts.up(numbers, kinds=dict.fromkeys(numbers, choose_kind()))
    for number in numbers:
        hosts.ssh(number, "mount --bind /dev/null /usr/lib/python3/dist-packages/zip_bytecode.pth")


@contextlib.contextmanager
def open_controller(hosts: HostSet) -> Iterator[DistantController]:
    """Replace all hosts with three new ones."""
    hosts.down()
    start_hosts(hosts, MANAGERS)
    with (
        tempfile.TemporaryDirectory() as folder,
        contextlib.closing(DistantController(hosts, Path(folder))) as controller,
    ):
        yield controller


def check_nodes(hosts: HostSet) -> None:
    states = Swarm(hosts).docker(MANAGERS[0], "node", "ls", "--format={{.Status}}").split()
    if states != ["Ready"] * len(MANAGERS):
        raise Failure(f"three nodes should be ready after the playbook, but their states are {states}")


def measure_peer(hosts: HostSet) -> tuple[PlaybookCost, PlaybookCost]:
    """Return the costs of its first run and of an unchanged one."""
    collections, client = fetch_peer_collection(), fetch_peer_client()
    with open_controller(hosts) as controller:
        for number in MANAGERS:
            hosts.engine.docker("cp", str(client), f"{hosts.name(number)}:/srv/client")
            hosts.ssh(number, "dpkg --force-unsafe-io --install /srv/client/*.deb", timeout=600)
        first = controller.run(collections, str(PEER_PLAY), ANSIBLE_PIPELINING="true")
        check_nodes(hosts)
        return first, controller.run(collections, str(PEER_PLAY), ANSIBLE_PIPELINING="true")


class SiteRunner(NamedTuple):
    controller: DistantController
    checkout: Path
    index: str

    def run(self, *words: str, **variables: object) -> PlaybookCost:
        variables = {"swarm_agent_index": self.index, **variables}
        if "swarm_agent_index" not in (self.checkout / "roles/swarm_agent/defaults/main.yml").read_text():
            del variables["swarm_agent_index"]  # an earlier release
        extra = f"--extra-vars={json.dumps(variables)}"
        return self.controller.run(self.checkout / "collections", "swarm.cluster.site", extra, *words)


def measure_counts(hosts: HostSet, site: SiteRunner) -> Iterator[Sample]:
    """Measure what does not vary between runs."""
    if (site.checkout / "roles/swarm_workloads").exists():
        for version in "12":
            service = {"name": "web", "image": ECHO, "env": {"VERSION": version}}
            release = site.run("--tags=workloads", swarm_services=[service])
        if not release.changed:
            raise Failure("the release changed nothing")
        yield Sample("release", sum(call.runs_module for call in release.calls))
        Swarm(hosts).docker(MANAGERS[0], "service", "rm", "web")
    start_hosts(hosts, [WORKER])
    site.controller.write_inventory([WORKER])
    alone = (f"--limit={hosts.name(WORKER)}", "--tags=engine,agent")
    yield Sample("upload", site.run(*alone, swarm_agent_index="none").program_bytes / 1e6)
    with tempfile.TemporaryDirectory() as folder:
        source = copy_checkout(Path(folder), "another version\n", "py.typed")
        upgrade = site.run(*alone, swarm_agent_index="none", swarm_agent_source=str(source))
    yield Sample("upgrade", upgrade.program_bytes / 1e6)
    hosts.remove(WORKER)
    start_hosts(hosts, [WORKER])
    yield Sample("lines", site.run(f"--limit={hosts.name(WORKER)}").lines)
    hosts.remove(WORKER)


def measure_installation(hosts: HostSet, checkout: Path, runs: int) -> Iterator[Sample]:
    for remaining in reversed(range(runs)):
        peer_first, peer_unchanged = measure_peer(hosts)
        gateway = str(hosts.subnet.network_address + 1)
        with open_controller(hosts) as controller, PackageIndex(gateway, fetch_wheels()) as index:
            site = SiteRunner(controller, checkout, index.url)
            first = site.run()
            check_nodes(hosts)
            unchanged = site.run()
            if unchanged.changed:
                raise Failure("the second run of site.yml changed a host")
            yield Sample("program", first.program_bytes / len(MANAGERS) / 1e6)
            yield Sample("calls", len(first.calls), len(peer_first.calls))
            yield Sample("first", first.seconds, peer_first.seconds)
            yield Sample("repeat", unchanged.seconds, peer_unchanged.seconds)
            if not remaining:
                yield from measure_counts(hosts, site)
