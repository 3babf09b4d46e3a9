"""Installed hosts with systemd and mixed engines, services to try faults on, and their clients."""

import contextlib
import ctypes
import ipaddress
import json
import re
import shlex
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from devtools.hosts import engine
from devtools.hosts.hosts import REGISTRY_NAME, ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.image import Kind
from devtools.hosts.shell import Failure, run, stretch
from devtools.hosts.swarm import SOCKET, play
from tests.cluster.network.daemon_side import engine_request

KINDS = {1: "bookworm", 2: "engine26", 3: "engine28", 4: "engine28-containerd"}
MANAGERS, CLONE, POOL_HOST = (1, 2, 3), 5, 1
LOGS = ROOT / ".cache/logs/host-faults"
PORTS = {"web": 8080, "relay": 8081}
REPLICAS = {"web": 3, "relay": 2, "writer": 1}
TIMEOUT_S = 75
SECOND = 10**9
WRITER = "trap 'echo stopped >/data/log; exit' USR1; while :; do sleep 999 & wait; done"
COMMANDS = {
    "web": ["/server", "echo", "8080"],
    "relay": ["nc", "-ll", "-p", "8080", "-e", "/server", "get", "web", "8080", "/"],
    "writer": ["sh", "-c", WRITER],
    "extra": ["/server", "echo", "8080"],
}
# Written into the installed modules. The simulations and the soak run with the real delays.
SHORT_DELAYS = {
    "rules": {"LASTING": 10 * SECOND, "CONSEQUENCES_DELAY": 0, "CLEARING": 5 * SECOND, "SPACING": 2 * SECOND},
    "notifier": {"EVALUATION_PERIOD_S": 1.0},
}
# File systems that can be filled or broken without harm to the machine. Their files are sparse.
DISKS = """
cat >/root/disks <<'END'
mknod /dev/loop-control c 10 237
for number in $(seq 0 127); do mknod /dev/loop$number b 7 $number; done
for name in docker containerd swarm-agent; do
    disk=/root/$name.img
    [ -e $disk ] || mkfs.ext4 -q -m 0 -N INODES -J size=4 -E assume_storage_prezeroed=1 $disk 4G
    mkdir -p /var/lib/$name
    mount -o loop,nobarrier,errors=remount-ro $disk /var/lib/$name
done
END
cat >/etc/systemd/system/disks.service <<'END'
[Unit]
DefaultDependencies=no
Before=local-fs.target
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -e /root/disks
[Install]
WantedBy=local-fs.target
END
systemctl stop docker.socket docker containerd
systemctl enable --now disks
systemctl start containerd docker.socket docker
"""


class TaskProcess(NamedTuple):
    host: int
    pid: int  # in the host's namespace
    service: str


def wait_until(check, what, timeout_s=TIMEOUT_S):
    """Return the first true result of ``check``. An API that is between leaders counts as not yet."""
    deadline, last = time.monotonic() + stretch(timeout_s), None
    while time.monotonic() < deadline:
        try:
            if last := check():
                return last
        except (OSError, Failure) as error:
            last = error
        time.sleep(0.25)
    raise Failure(f"timed out waiting for {what}" + (f": {last}" if last else ""))


class FaultLab:
    def __init__(self):
        subnet = ipaddress.IPv4Network(TEST_SUBNET)
        self.hosts = HostSet(engine.start(), TEST_PREFIX, subnet, ROOT / ".cache" / TEST_PREFIX)
        self.via = 1  # the manager that gets the API requests
        self.node_ids = {}
        self._inits = {}

    def install(self):
        hosts = self.hosts
        hosts.up(list(KINDS), kinds={number: Kind.parse(kind) for number, kind in KINDS.items()})
        for number in KINDS:
            self.prepare_host(number)
        inventory = hosts.write_inventory(MANAGERS, [n for n in KINDS if n not in MANAGERS])
        (inventory.parent / "host_vars").mkdir(exist_ok=True)
        pool = {"swarm_agent_volumes": True, "swarm_agent_volume_pool_size": "1G"}
        (inventory.parent / "host_vars" / f"{hosts.name(POOL_HOST)}.yml").write_text(json.dumps(pool))
        result = play(inventory, timeout=1200)
        assert result.code == 0, result.said
        self.call("POST", "/networks/create", {"Name": "app", "Driver": "overlay"})
        for number in reversed(MANAGERS):
            self._shorten_notification_delays(number)

    def prepare_host(self, number, inodes=8192):
        """Give a new host the disks and the certificate that faults need."""
        folder = self.hosts.ca.parent
        pair = "".join((folder / f"{name}.pem").read_text() for name in ("registry", "registry-key"))
        disks = DISKS.replace("INODES", str(inodes))
        self.run(number, f"{disks}\necho {shlex.quote(pair)} >/root/registry.pem")

    def _shorten_notification_delays(self, number):
        for module, constants in SHORT_DELAYS.items():
            (path,) = (self.find_root(number) / "opt/swarm-agent").rglob(f"notifications/{module}.py")
            text = path.read_text()
            for name, value in constants.items():
                text, count = re.subn(f"(?m)^{name} = .*", f"{name} = {value}", text)
                assert count == 1, f"{path} has no constant {name}"
            path.write_text(text)
            for compiled in path.parent.glob(f"__pycache__/{module}.*"):
                compiled.unlink()
        self.run(number, "systemctl restart swarm-agent")
        wait_until(lambda: self.call("GET", "/nodes", via=number), f"the manager on host {number}")

    def subscribe(self, receiver):
        """Make it the only receiver, without a history. A host with several faults would be flapping."""
        for receivers in ({}, {"test": receiver.url}):
            request = "POST", "/swarm-agent/notifications", {"Receivers": receivers, "Replace": True}
            wait_until(lambda request=request: [self.call(*request)], "the change of receivers")

    def read_node_ids(self):
        self.node_ids = {n: self.call("GET", "/info", via=n)["Swarm"]["NodeID"] for n in KINDS}

    # Hosts are entered through their namespaces, because some faults would break SSH.

    def find_init(self, number):
        name = self.hosts.name(number)
        # The name guards against a process id that another process has taken.
        with contextlib.suppress(KeyError, OSError):
            if Path(f"/proc/{self._inits[number]}/root/etc/hostname").read_text().strip() == name:
                return self._inits[number]
        self._inits[number] = self.hosts.engine.docker("inspect", "--format={{.State.Pid}}", name)
        if self._inits[number] == "0":
            raise Failure(f"host {number} is powered off")
        return self._inits[number]

    def find_root(self, number):
        return Path(f"/proc/{self.find_init(number)}/root")

    def run(self, number, script, **variables):
        variables |= {
            "PATH": "/usr/local/bin:/usr/sbin:/usr/bin",
            "ADDRESS": self.hosts.address(number),
            "NEW_ADDRESS": self.hosts.address(number + 30),
            "GATEWAY": self.hosts.subnet.network_address + 1,
            "REGISTRY": self.hosts.registry_address,
        }
        env = ["env", "-i", *(f"{name}={value}" for name, value in variables.items())]
        return run(["nsenter", "-at", self.find_init(number), *env, "sh", "-ec", script], timeout=120).stdout

    def reboot(self, number):
        self.hosts.engine.docker("restart", "--time=60", self.hosts.name(number))
        wait_until(lambda: self.call("GET", "/info", via=number), f"the agent of host {number}")

    def clone(self, number):
        """Start a copy of a host's installation and state at another address."""
        self.hosts.up([CLONE], kinds={CLONE: Kind.parse(KINDS[number])}, with_registry=False)
        paths = (
            "opt/swarm-agent etc/swarm-agent etc/docker etc/systemd/system/swarm-agent* var/lib/swarm-agent"
        )
        source, target = self.find_root(number), self.find_root(CLONE)
        run(["sh", "-c", f"cd {source} && tar -c {paths} | tar -xC {target}"])
        self.run(CLONE, "systemctl daemon-reload; systemctl restart docker; systemctl start swarm-agent")

    def remove_clone(self, _number):
        if self.hosts.name(CLONE) in self.hosts.all():
            self.hosts.remove(CLONE)

    def save_logs(self, folder):
        folder.mkdir(parents=True, exist_ok=True)
        for path in ("nodes", "services", "tasks", "swarm-agent/doctor"):
            with contextlib.suppress(OSError, Failure):
                (folder / f"{Path(path).name}.json").write_text(json.dumps(self.get(f"/{path}"), indent=1))
        for number in KINDS:
            with contextlib.suppress(Failure):
                journal = self.run(number, "journalctl -S -10min -o short-precise")
                (folder / f"host{number}.log").write_text(journal)

    def find_processes(self):
        """Return the live main process of each task, by task id. No engine or agent is asked."""
        found = {}
        for number in KINDS:
            with contextlib.suppress(OSError, Failure):
                for folder in (self.find_root(number) / "proc").glob("[0-9]*"):
                    with contextlib.suppress(OSError):
                        for entry in (folder / "environ").read_bytes().split(b"\0"):
                            if entry.startswith(b"TASK=") and _is_container_init(folder):
                                service, task_id = entry.decode().removeprefix("TASK=").split()
                                found[task_id] = TaskProcess(number, int(folder.name), service)
        return found

    # The API

    def call(self, method, path, body=None, via=None):
        status, response = engine_request(f"{self.find_root(via or self.via)}{SOCKET}", method, path, body)
        if status >= 400:
            raise Failure(f"{method} {path}: {status} {response}")
        return response

    def get(self, path):
        return wait_until(lambda: [self.call("GET", path)], path)[0]

    def update(self, path, change):
        def write():
            current = self.call("GET", path)
            change(current["Spec"])
            return [
                self.call("POST", f"{path}/update?version={current['Version']['Index']}", current["Spec"])
            ]

        wait_until(write, f"the update of {path}")

    def read_status(self, number):
        return self.get(f"/nodes/{self.node_ids[number]}")["Status"]

    def list_conditions(self, number):
        return {condition["Type"] for condition in self.read_status(number).get("Conditions") or ()}

    def list_findings(self):
        return {(found["Code"], found["Node"]) for found in self.get("/swarm-agent/doctor")["Findings"]}

    def find_running(self, service):
        """Return the processes of the tasks that are shown as running and meant to run, by task id."""
        shown = {
            task["ID"]
            for task in self.get("/tasks")
            if task["DesiredState"] == task["Status"]["State"] == "running"
        }
        return {
            key: one for key, one in self.find_processes().items() if key in shown and one.service == service
        }

    def wait_running(self, service, count):
        def check():
            return len(found := self.find_running(service)) == count and found

        return wait_until(check, f"{count} running tasks of {service}")

    def create(self, service, constraints=(), volume_affinity="prefer", **container):
        spec = _build_spec(service, volume_affinity)
        spec["TaskTemplate"]["ContainerSpec"] |= container
        spec["TaskTemplate"]["Placement"] = {"Constraints": constraints}
        wait_until(lambda: self.call("POST", "/services/create", spec), f"the creation of {service}")

    def scale(self, service, count):
        self.update(f"/services/{service}", lambda spec: spec["Mode"]["Replicated"].update(Replicas=count))

    def deploy(self, number, volume_affinity):
        """Create the services with exactly one task each on the given host."""
        others = [f"/nodes/{node_id}" for other, node_id in self.node_ids.items() if other != number]
        for path in others:
            self.update(path, lambda spec: spec.update(Availability="pause"))
        try:
            for name in REPLICAS:
                self.create(name, volume_affinity=volume_affinity)
            for name in REPLICAS:
                self.wait_running(name, 1)
        finally:
            for path in others:
                self.update(path, lambda spec: spec.update(Availability="active"))
        for name in PORTS:
            self.scale(name, REPLICAS[name])
        for name in PORTS:
            self.wait_running(name, REPLICAS[name])

    def remove_services(self):
        for service in self.get("/services"):
            target = f"/services/{service['ID']}?force=1"
            wait_until(lambda path=target: [self.call("DELETE", path)], "the removal")

        def is_empty():
            return not any(self.run(number, "docker -H unix:///run/docker.sock ps -aq") for number in KINDS)

        wait_until(is_empty, "the containers of removed services to be removed")

    # Clients

    def request(self, number, service):
        """Return whether a request to a host's published port got the web service's response."""
        try:
            with socket.create_connection((self.hosts.address(number), PORTS[service]), 2) as connection:
                if service == "web":
                    connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
                with connection.makefile("rb") as response:
                    return b"host=" in response.read()
        except OSError:
            return False

    def connect_from(self, process, address):
        """Open a connection to ``web`` from a task's network namespace."""

        def connect():
            with open(self.find_root(process.host) / f"proc/{process.pid}/ns/net") as namespace:
                assert ctypes.CDLL(None).setns(namespace.fileno(), 0) == 0
            return socket.create_connection((address, 8080), 10)

        with ThreadPoolExecutor(1) as pool:  # the thread ends in that namespace
            return pool.submit(connect).result()

    @contextlib.contextmanager
    def load(self, numbers):
        """Send five requests a second to each service through each host. Yields (service, success) pairs."""
        results, over = [], threading.Event()

        def send(number, service):
            results.append((service, self.request(number, service)))

        def pace():
            while not over.wait(0.2):
                for number in numbers:
                    for service in PORTS:
                        pool.submit(send, number, service)

        # Requests do not wait for each other, so one that hangs does not hide the next.
        with ThreadPoolExecutor(128) as pool:
            pacer = pool.submit(pace)
            try:
                yield results
            finally:
                over.set()
                pacer.result()


def _is_container_init(folder):
    (pids,) = (line for line in (folder / "status").read_text().splitlines() if line.startswith("NSpid"))
    return pids.split()[2:] == ["1"]


def _build_spec(name, volume_affinity):
    container = {
        "Image": f"{REGISTRY_NAME}:5000/echo:latest",  # without a digest, so that the registry is asked
        "Command": COMMANDS[name],
        "Env": [f"TASK={name} {{{{.Task.ID}}}}"],
        "StopGracePeriod": SECOND,
    }
    spec = {
        "Name": name,
        "Mode": {"Replicated": {"Replicas": 1}},
        "TaskTemplate": {"ContainerSpec": container, "Networks": [{"Target": "app"}]},
    }
    if name in PORTS:
        spec["EndpointSpec"] = {"Ports": [{"TargetPort": 8080, "PublishedPort": PORTS[name]}]}
        spec["UpdateConfig"] = {"Order": "start-first", "FailureAction": "rollback", "Monitor": SECOND}
    if name == "writer":
        # An earlier test may have left a backed-up volume, and the doctor would then report this one.
        spec["Labels"] = {"swarm-agent.volume-affinity": volume_affinity, "swarm-agent.no-backup": "*"}
        container["Mounts"] = [{"Type": "volume", "Source": f"data-{time.time_ns()}", "Target": "/data"}]
        container |= {"StopSignal": "SIGUSR1", "StopGracePeriod": 10 * SECOND}
    return spec
