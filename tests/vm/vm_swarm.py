"""A manager and a worker, installed by site.yml, optionally as guests of a real Docker Swarm."""

import contextlib
import http.client
import json
import os
import shlex
import subprocess
import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from devtools.hosts import images
from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import Failure, wait_for
from devtools.hosts.swarm import SOCKET

MANAGER, WORKER = NUMBERS = (1, 2)
IMAGE = "127.0.0.1:5000/echo:1"  # no registry listens there, so pulls fail at once
DOCKER = "docker --host unix:///var/run/docker.sock"
OURS = f"docker --host unix://{SOCKET}"
PORTS = {"swarm_agent_join_port": 2387, "swarm_agent_raft_port": 7956, "swarm_data_path_port": 4799}


def until(what, condition):
    wait_for(what, condition, timeout=300, every=2)


class VmSwarm:
    def __init__(self, hosts, logs):
        self.hosts = hosts
        self.ssh = hosts.ssh
        self._logs = logs
        logs.mkdir(parents=True, exist_ok=True)

    def install(self, *, guest):
        installed = self.hosts.directory / "installed"
        if installed.exists():
            return
        archive = next(image for image in images.build() if image.name == "echo:latest").archive(IMAGE)

        def load(number):
            command = [*self.hosts.build_ssh_command(number), f"{DOCKER} load --quiet"]
            subprocess.run(command, input=archive, check=True)

        with ThreadPoolExecutor() as pool:
            list(pool.map(load, NUMBERS))
        if guest and self.read_docker_state(WORKER) != "active":
            output = self.ssh(MANAGER, f"{DOCKER} swarm init --advertise-addr {self.hosts.address(MANAGER)}")
            self.ssh(WORKER, next(line for line in output.splitlines() if "--token" in line))
        mode = {"swarm_engine_guest": True} if guest else {"swarm_agent_smoke_test": False}
        self.play("site.yml", swarm_agent_socket="own", **mode)
        installed.touch()

    def play(self, playbook, *options, **variables):
        inventory = self.hosts.write_inventory([MANAGER], [WORKER])
        command = ["ansible-playbook", playbook, "-i", inventory, "-e", json.dumps(PORTS | variables)]
        command += options
        env = os.environ | {"ANSIBLE_LOG_PATH": str(self._logs / "ansible.log")}
        done = subprocess.run(
            command, cwd=ROOT, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
        )
        assert done.returncode == 0, done.stdout[-4000:] + done.stderr

    def save_journals(self):
        for number in NUMBERS:
            journal = self.ssh(number, "journalctl --unit='swarm-agent*' --unit=docker", check=False)
            (self._logs / f"{self.hosts.name(number)}.log").write_text(journal)

    def get(self, path, number=MANAGER, socket=SOCKET):
        """None while the API is unavailable."""
        command = f"curl --silent --fail --unix-socket {socket} http://swarm{path}"
        return json.loads(self.ssh(number, command, check=False) or "null")

    def read_docker_state(self, number):
        return self.get("/info", number, "/var/run/docker.sock")["Swarm"]["LocalNodeState"]

    def deploy(self, docker, name, stack):
        deploy = f"{docker} stack deploy --resolve-image=never --compose-file=- {name}"
        self.ssh(MANAGER, f"echo {shlex.quote(json.dumps({'version': '3.8'} | stack))} | {deploy}")

    def create_service(self, name, options, image=IMAGE, command=""):
        """The service counts as a stack of the same name."""
        common = f"--detach --no-resolve-image --container-label com.docker.stack.namespace={name}"
        self.ssh(MANAGER, f"{OURS} service create --name {name} {common} {options} {image} {command}")

    def remove_services(self, *names):
        self.ssh(MANAGER, f"{OURS} service rm {' '.join(names)}", check=False)

    def expect(self, what, condition, timeout=180):
        """Wait for a condition. A failure shows the tasks, the findings and the agents' last lines."""
        try:
            wait_for(what, condition, timeout=timeout, every=2)
        except Failure as failure:
            raise AssertionError(f"{failure}\n{self.describe()}") from None

    def describe(self):
        state = f"{OURS} node ls; {OURS} service ps --no-trunc $({OURS} service ls -q); swarmctl doctor"
        journal = "journalctl --quiet --lines=25 --unit=swarm-agent"
        commands = [(MANAGER, state), *((number, journal) for number in NUMBERS)]
        return "\n".join(self.ssh(number, f"({text}) 2>&1", check=False) for number, text in commands)

    def read_boot_id(self, number):
        """Empty while the machine is down."""
        return self.ssh(number, "cat /proc/sys/kernel/random/boot_id", check=False)

    def reboot(self, number):
        before = self.read_boot_id(number)
        assert before
        self.ssh(number, "systemctl reboot", check=False)
        until("the next boot", lambda: self.read_boot_id(number) not in ("", before))

    def list_processes(self, name, number):
        """The process ids of a service's running tasks on a host, as the manager knows them."""
        nodes = [
            n["ID"]
            for n in self.get("/nodes") or ()
            if n["Description"]["Hostname"] == self.hosts.name(number)
        ]
        return {
            task["Status"]["ContainerStatus"]["PID"]
            for task in self._list_running(name)
            if task["NodeID"] in nodes
        }

    def list_tasks(self, stack):
        """The running tasks' container ids."""
        return {task["Status"]["ContainerStatus"]["ContainerID"] for task in self._list_running(stack)}

    def _list_running(self, stack):
        return [
            task
            for task in self.get("/tasks") or ()
            if task["Status"]["State"] == task["DesiredState"] == "running"
            and task["Spec"]["ContainerSpec"].get("Labels", {}).get("com.docker.stack.namespace") == stack
        ]

    def connect(self, number, port, timeout=30):
        connection = http.client.HTTPConnection(self.hosts.address(number), port, timeout=timeout)
        connection.connect()
        return connection

    def request(self, number, port, timeout=3):
        """The echo server's fields, or ``error``."""
        try:
            return complete(self.connect(number, port, timeout))
        except (OSError, http.client.HTTPException) as error:
            return {"error": repr(error)}

    def list_backends(self, number, port):
        """The host names of the tasks that respond through a host, and None if a request fails."""
        return {self.request(number, port).get("host") for _ in range(4)}

    def identify(self, response):
        """Docker's mesh hides the client's address, and ours keeps it."""
        return "ours" if response["client"] == str(self.hosts.subnet[1]) else "docker"

    @contextlib.contextmanager
    def load(self, port, numbers=NUMBERS):
        """Send requests during the block, and fail if one is lost. Yields each host's sequence of sides."""
        sides, lost, stop = {number: [] for number in numbers}, [], threading.Event()

        def send(number):
            while not stop.wait(0.2):
                response = self.request(number, port, timeout=30)
                if "host" in response:
                    sides[number].append(self.identify(response))
                else:
                    lost.append((time.strftime("%X"), number, response))

        with ThreadPoolExecutor() as pool:
            clients = pool.map(send, numbers)
            try:
                yield sides
            finally:
                stop.set()
                list(clients)
                print({number: Counter(seen) for number, seen in sides.items()}, f"lost: {len(lost)}")
        assert not lost, lost[:10]
        assert all(sides.values())


def complete(connection):
    with contextlib.closing(connection):
        connection.request("GET", "/")
        return dict(field.split("=") for field in connection.getresponse().read().decode().split())
