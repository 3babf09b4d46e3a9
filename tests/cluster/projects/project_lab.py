"""Runs the projects in ``samples`` from a laptop whose files no other host sees.

Each project serves a page on ``$PORT`` with its release and its stored words. A query stores a word.
"""

import os
import shutil
import signal
import stat
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from devtools.hosts import releases
from devtools.hosts.images import projects
from devtools.hosts.shell import stretch
from tests.cluster.network.lab import Space, _wire, until

SAMPLES = Path(__file__).with_name("samples")
NAMES = sorted(path.name for path in SAMPLES.iterdir())
STEPS = {"deployed": 1, "updated": 2, "restored": 1}  # the word that each step stores, and its release


def prepare_host(host, *, has_music, has_sensor):
    (host.folder / "mnt").mkdir()
    (host.folder / "devices").mkdir()
    if has_music:
        (host.folder / "mnt/music").mkdir()
        (host.folder / "mnt/music/playlist").write_text("a song\n")
    if has_sensor:
        os.mknod(host.folder / "devices/sensor", stat.S_IFCHR | 0o666, Path("/dev/zero").stat().st_rdev)
    _mount_own_files(host)
    archive = host.folder / "image.tar"
    for image in projects.build():
        archive.write_bytes(image.archive(f"{image.name}:latest"))
        host.docker("load", "-i", str(archive))


def _mount_own_files(host):
    host.space.run("mount", "--bind", str(host.folder / "mnt"), "/mnt")
    host.space.run("mount", "--bind", str(host.folder / "devices"), "/dev/shm")


def reboot(lab, number, witness):
    """Shut a host down until it counts as down, and start it with new namespaces and a new /run."""
    host, node, router = lab[number], lab.node_id(number), lab._router
    host.agent.send_signal(signal.SIGTERM)
    host.agent.wait(timeout=stretch(180))
    assert not host.docker("ps", "-q")
    host.stop_engine()
    host.kill_netd(signal.SIGTERM)
    router.run("ip", "link", "del", f"h{number}")
    host.space.close()
    until(lambda: lab.nodes(witness)[node]["Status"]["State"] == "down", "the host to be down", 120)
    host.space = Space(f"host{number}", mounts=True)
    host.space.run("mount", "--bind", str(host.folder / "resolv.conf"), "/etc/resolv.conf")
    _mount_own_files(host)
    _wire(router, f"h{number}", host.space, "eth0", f"{host.address}/24", "10.92.0.254")
    router.run("ip", "link", "set", f"h{number}", "master", "lan")
    host.start_netd()
    host.provide_wireguard()
    host.start_engine()
    host.start_agent(timeout_s=90)


def run_each(function, names):
    """Return a finished future for each project's name, so that one failure does not hide the others."""
    with ThreadPoolExecutor(4) as pool:
        return {name: pool.submit(function, name) for name in names}


class SampleProject:
    """A copy of a sample in a folder of the laptop. ``address``: where its page is served."""

    def __init__(self, laptop, name, folder, address):
        self.laptop, self.name, self.address = laptop, name, address
        self.path = f"mnt/{folder}/{name}"
        self.port = 8000 + NAMES.index(name)

    def check_out(self, release):
        def copy(source, target):
            Path(target).write_text(Path(source).read_text().replace("release 1", f"release {release}"))
            shutil.copymode(source, target)

        target = self.laptop.host.folder / self.path
        shutil.copytree(SAMPLES / self.name, target, copy_function=copy, dirs_exist_ok=True)

    def run_compose(self, *words):
        variables = {"PORT": str(self.port), "DOCKER_BUILDKIT": "0"}  # Debian's buildx is too old for Compose
        return self.laptop.run(releases.fetch_compose(), *words, cwd=f"/{self.path}", **variables)

    def run_stack(self, manager, *words):
        command = ("--socket", manager.socket, "stack", *words, "--timeout=240", self.name)
        output = self.laptop.swarmctl(*command, cwd=f"/{self.path}", PORT=str(self.port))
        print(output)
        return output

    def request(self, query=""):
        url = f"http://{self.address}:{self.port}/{query}"
        return self.laptop.host.space.run("curl", "-sf", "--noproxy", "*", "-m", "20", url, check=False)

    def wait_for_page(self, text):
        deadline = time.monotonic() + stretch(120)
        while text not in (page := self.request()) and time.monotonic() < deadline:
            time.sleep(1)
        assert text in page, f"{self.name} serves {page!r}, without {text!r}"
        return page

    def store(self, step):
        """Store the step's word once its release serves, and return the page."""
        self.wait_for_page(f"release {STEPS[step]}")
        assert self.request(f"?{step}"), f"{self.name} did not store {step}"
        return self.wait_for_page(step)


def record_compose(laptop, name):
    """Return the page after each step under ``docker compose``."""
    project, pages = SampleProject(laptop, name, "compose", "127.0.0.1"), {}
    try:
        for step, release in STEPS.items():
            project.check_out(release)
            project.run_compose("up", "--detach", "--build", "--pull=never")
            pages[step] = project.store(step)
    except AssertionError:
        print(project.run_compose("logs", "--tail=20"))
        raise
    finally:
        project.run_compose("down", "--timeout=0")
    assert all(step in pages["restored"] for step in STEPS)
    return pages
