"""A stack of stores whose only backup setting is ``x-swarm-backup``, and the clients of its services."""

import contextlib
import json
import subprocess
import time
from pathlib import Path
from typing import NamedTuple

from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import SwarmHost

HERE = Path(__file__).parent
CLIENTS = "images.test/clients"
TIMEOUT_S = 600


class Write(NamedTuple):
    number: int
    started: float
    ended: float
    error: str


class Backup(NamedTuple):
    id: str
    started: float
    ended: float


def describe_mapped(volume, mapped_megabytes=0, other_megabytes=0):
    """Return the service of ``mapped_server``."""
    script = (HERE / "mapped_server.py").read_text()
    return {
        "image": CLIENTS,
        "command": ["python3", "-c", script, str(mapped_megabytes), str(other_megabytes)],
        "stop_signal": "SIGINT",
        "volumes": [f"{volume}:/data"],
    }


def build_client(server, *arguments):
    """Return the arguments of ``docker run`` for a client of the container ``server``."""
    script = (HERE / "clients.py").read_text()
    return (f"--network=container:{server}", CLIENTS, "python3", "-c", script, *arguments)


class StoreSite:
    """The stack ``shop``, with host 1 as the manager. Each service has one volume of its own name."""

    def __init__(self, lab, folder):
        self.lab, self.host, self.folder = lab, lab[1], folder

    def create_swarm(self, images):
        host, archive, repository = self.host, self.folder / "image.tar", self.folder / "repository"
        for image in images:
            archive.write_bytes(image.archive(f"images.test/{image.name}"))
            for one in self.lab.hosts.values():
                one.docker("load", "--input", str(archive))
        repository.mkdir()
        host.swarm("swarm", "init", "--advertise-addr", host.address, "--dispatcher-heartbeat=60s")
        token = host.swarm("swarm", "join-token", "-q", "worker").strip()
        for number in self.lab.hosts.keys() - {1}:
            self.lab[number].swarm("swarm", "join", "--token", token, f"{host.address}:2377")
        host.swarm("secret", "create", "password", "-", input="hunter2")
        target = {"repository": str(repository), "secret": "password"}  # backups run only on request
        labels = {f"swarm-agent.backup-target.offsite.{key}": value for key, value in target.items()}
        swarm = host.get("/swarm")
        path = f"/swarm/update?version={swarm['Version']['Index']}"
        assert host.call_api("POST", path, swarm["Spec"] | {"Labels": labels})[0] == 200

    def ctl(self, *words):
        done = self.host.run_ctl(*words)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def deploy(self, services, backup="offsite"):
        file = self.folder / "compose.yaml"
        project = {"x-swarm-backup": backup, "services": services, "volumes": dict.fromkeys(services)}
        file.write_text(json.dumps(project))
        self.ctl("stack", "deploy", "--detach", "--resolve-image=never", "-c", str(file), "shop")

    def inspect(self, name):
        return self.host.get(f"/swarm-agent/volumes/shop_{name}")

    def back_up(self, name):
        started = time.time()
        self.ctl("volume", "backup", f"shop_{name}")
        return Backup(self.inspect(name)["LastBackup"]["ID"], started, time.time())

    def restore(self, name, backup):
        self.ctl("volume", "restore", f"shop_{name}", f"--backup={backup.id}")

    def find_container(self, name):
        """Return the host that runs a service, and the id of its container."""
        found = until(lambda: self.lab.containers(f"shop_{name}"), f"a task of {name}", TIMEOUT_S)
        number, ids = found.popitem()
        return self.lab[number], ids[0]

    def read(self, name, client):
        """Return the numbers in a store, or the client's error."""
        host, server = self.find_container(name)
        docker = ("docker", "-H", f"unix://{host.engine_socket}", "run", "--rm")
        command = (*docker, *build_client(server, "read", client))
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
        return done.stderr.strip().splitlines()[-1] if done.returncode else set(json.loads(done.stdout))

    @contextlib.contextmanager
    def writing(self, name, client):
        """Write throughout the block, from a container that a backup does not freeze."""
        host, server = self.find_container(name)
        container = host.docker("run", "--detach", *build_client(server, "write", client)).strip()
        try:
            writer = Writer(host, container)
            writer.wait_for_more()
            yield writer
        finally:
            host.docker("rm", "--force", container)


class Writer(NamedTuple):
    host: SwarmHost
    container: str

    def list_writes(self, count="all"):
        log = self.host.docker("logs", f"--tail={count}", self.container)
        return [Write(*json.loads(line)) for line in log.splitlines()]

    def wait_for_more(self):
        """Wait for three requests that begin after this call."""
        now = time.time()
        until(lambda: sum(one.started > now for one in self.list_writes(3)) == 3, "writes", TIMEOUT_S)
