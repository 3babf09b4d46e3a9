"""The machine's own Docker Engine: use the one that runs, start one by hand where none does.

There may be no systemd to start it. An engine that we start has its own data, socket and pid file, so that it is
known as ours and can be taken away without a trace.
"""

from __future__ import annotations

import contextlib
import fcntl
import functools
import http.client
import os
import shutil
import signal
import socket
import subprocess
from collections.abc import Iterator, Mapping
from pathlib import Path

from devtools.hosts import apt_sources, traces
from devtools.hosts.packages import CACHE, hold_lock
from devtools.hosts.shell import Failure, run, say, wait_for

RUN_DIR = Path("/run/swarm-demo-engine")
DATA_DIR = Path("/var/lib/swarm-demo-engine")
OWN_SOCKET = RUN_DIR / "docker.sock"
PID_FILE = RUN_DIR / "docker.pid"
LOG = RUN_DIR / "dockerd.log"
BEFORE = RUN_DIR / "network-before.json"  # what this machine's network was like without it
CONFIG = RUN_DIR / "daemon.json"  # empty: what the machine's own configuration says is not for this engine
DEFAULT_SOCKET = Path("/var/run/docker.sock")
# The engine outlives this process. Collecting its Popen would raise a warning, which fails a test.
_STARTED: list[subprocess.Popen[bytes]] = []


class _UnixConnection(http.client.HTTPConnection):
    def __init__(self, path: Path) -> None:
        super().__init__("localhost", timeout=5)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX)
        self.sock.settimeout(5)
        self.sock.connect(str(self._path))


def answers(path: Path) -> bool:
    """Whether a Docker Engine answers at this socket."""
    connection = _UnixConnection(path)
    try:
        connection.request("GET", "/_ping")
        return connection.getresponse().status == 200
    except (OSError, http.client.HTTPException):
        return False
    finally:
        connection.close()


def find() -> Path | None:
    """The socket of an engine that runs on this machine."""
    for path in (DEFAULT_SOCKET, OWN_SOCKET):
        if answers(path):
            return path
    return None


def is_denied() -> bool:
    """Whether the machine's engine has a socket that this user may not open."""
    return DEFAULT_SOCKET.exists() and not os.access(DEFAULT_SOCKET, os.W_OK)


def environment(path: Path) -> Mapping[str, str]:
    """What makes the docker CLI talk to this engine, whatever the caller's shell points it at."""
    kept = {k: v for k, v in os.environ.items() if k not in {"DOCKER_CONTEXT", "DOCKER_TLS_VERIFY"}}
    return {**apt_sources.read_proxies(), **kept, "DOCKER_HOST": f"unix://{path}"}


class Engine:
    """The docker CLI against one engine of this machine."""

    def __init__(self, path: Path) -> None:
        self.socket = path
        self._env = environment(path)

    def docker(self, *argv: str, check: bool = True, timeout: float = 300) -> str:
        return run(["docker", *argv], env=self._env, check=check, timeout=timeout).stdout.strip()

    def read_architecture(self) -> str:
        """Return the architecture of its containers, such as ``amd64`` or ``arm64``."""
        return self.docker("version", "--format={{.Server.Arch}}", timeout=30)

    def has_image(self, name: str) -> bool:
        return bool(self.docker("image", "inspect", "--format={{.Id}}", name, check=False))

    def build(self, context: Path, tag: str, *options: str) -> None:
        """Build an image. Its steps reach the package mirror as this machine does."""
        proxies = [f"--build-arg={name}" for name in apt_sources.PROXY_VARIABLES if name in self._env]
        options = ("--force-rm", "--network=host", f"--tag={tag}", *proxies, *options)
        done = run(["docker", "build", *options, str(context)], env=self._env, check=False, timeout=3600)
        if done.returncode:
            # BuildKit ends with the failed step's source, twice, which would hide the cause.
            output = (done.stdout + done.stderr).partition("\nDockerfile:")[0]
            raise Failure(f"building {tag} failed:\n" + "\n".join(output.strip().splitlines()[-12:]))

    def console(self, name: str, *, lines: int) -> str:
        """What a container said last, to whichever of its outputs."""
        done = run(["docker", "logs", "--tail", str(lines), name], env=self._env, check=False, timeout=30)
        return (done.stdout + done.stderr).strip()


@functools.cache
def _open_users() -> int:
    """Return the file on which each process that uses the engine keeps a shared lock until it ends."""
    return os.open(CACHE / "engine-users.lock", os.O_RDWR | os.O_CREAT, 0o644)


@hold_lock("engine")
def start() -> Engine:
    """An engine that answers: the running one, else one started here."""
    fcntl.flock(_open_users(), fcntl.LOCK_SH)
    found = find()
    if found is not None:
        return Engine(found)
    if shutil.which("dockerd") is None:
        raise Failure("no Docker Engine runs and dockerd is not installed: apt-get install docker.io")
    if os.geteuid() != 0:
        raise Failure("no Docker Engine runs and only root can start one: run this as root")
    RUN_DIR.mkdir(mode=0o700, exist_ok=True)
    DATA_DIR.mkdir(mode=0o711, exist_ok=True)
    CONFIG.write_text("{}\n")
    if not BEFORE.exists():
        BEFORE.write_bytes(traces.encode(traces.look()))
    say(f"no Docker Engine runs on this machine: starting one at {OWN_SOCKET}")
    with LOG.open("ab") as log:
        process = subprocess.Popen(
            [
                "dockerd",
                f"--config-file={CONFIG}",
                f"--data-root={DATA_DIR}",
                f"--exec-root={RUN_DIR}/exec",
                f"--pidfile={PID_FILE}",
                f"--host=unix://{OWN_SOCKET}",
            ],
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            start_new_session=True,
        )
    _STARTED.append(process)

    def up() -> bool:
        if process.poll() is not None:
            last = "\n".join(LOG.read_text().splitlines()[-3:])[-1000:]
            raise Failure(
                f"dockerd exited with {process.returncode}. Start this machine's own Docker Engine, or use a "
                f"virtual machine or a privileged container. The end of {LOG}:\n{last}"
            )
        return answers(OWN_SOCKET)

    wait_for("the Docker Engine to answer", up, timeout=60)
    return Engine(OWN_SOCKET)


@contextlib.contextmanager
def borrow() -> Iterator[Engine]:
    """Provide an engine for a build, and stop it afterwards if none ran before and nobody else uses it."""
    was_running = find() is not None
    try:
        yield start()
    finally:
        if not was_running:
            with hold_lock("engine"), contextlib.suppress(BlockingIOError):
                fcntl.flock(_open_users(), fcntl.LOCK_EX | fcntl.LOCK_NB)
                fcntl.flock(_open_users(), fcntl.LOCK_UN)
                stop()


def stop() -> str | None:
    """Stop the engine that ``start`` made, unless others use it; why it was left running, if it was."""
    if not answers(OWN_SOCKET):
        _remove_data()
        return None
    engine = Engine(OWN_SOCKET)
    used = engine.docker("ps", "--all", "--format", "{{.Names}}").split()
    if used:
        return f"the Docker Engine at {OWN_SOCKET} stays: it still holds {', '.join(sorted(used)[:5])}"
    pid = int(PID_FILE.read_text())
    os.kill(pid, signal.SIGTERM)
    wait_for(
        "the Docker Engine to stop", lambda: not Path(f"/proc/{pid}").exists() or _is_zombie(pid), timeout=60
    )
    _remove_data()
    return None


def _is_zombie(pid: int) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def _remove_data() -> None:
    # Another engine that runs by now uses the same bridge and the same chains.
    if BEFORE.exists() and not answers(DEFAULT_SOCKET):
        traces.take_away(traces.decode(BEFORE.read_bytes()))
    for mount in list_own_mounts(Path("/proc/self/mounts").read_text()):
        run(["umount", "--lazy", mount], check=False)
    for directory in (RUN_DIR, DATA_DIR):
        if directory.exists():
            run(["rm", "-rf", "--one-file-system", str(directory)], timeout=120)


def list_own_mounts(table: str) -> list[str]:
    """Return what the engine has left mounted, innermost first. A build leaves a network namespace."""
    mounts = [Path(line.split()[1]) for line in table.splitlines()]
    own = [path for path in mounts if path.is_relative_to(RUN_DIR) or path.is_relative_to(DATA_DIR)]
    return sorted(map(str, own), reverse=True)
