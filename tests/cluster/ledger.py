"""A PostgreSQL service on one of two workers, and clients that insert numbered rows wherever it runs."""

import contextlib
import itertools
import json
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from typing import NamedTuple

from tests.cluster.network.lab import until

WORKERS = (2, 3)
FROZEN = "cannot exec in a paused container"


class Row(NamedTuple):
    number: int
    host: int
    acknowledged_at: float


def form_swarm(lab, image, *options):
    lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address, *options)
    token = lab[1].swarm("swarm", "join-token", "-q", "worker").strip()
    archive = lab[1].folder / "postgres.tar.gz"
    archive.write_bytes(image.layers[0].blob)
    for number in WORKERS:
        lab[number].docker("import", str(archive), image.name)
        lab[number].swarm("swarm", "join", "--token", token, f"{lab[1].address}:2377")


class Ledger:
    def __init__(self, lab, image, stack):
        self.lab, self.image, self.stack = lab, image, stack
        self.service, self.volume = f"{stack}_db", f"{stack}_data"
        self.ids = {number: lab.node_id(number) for number in WORKERS}
        self.constraint = "node.role==worker"
        self.rows, self._numbers = [], itertools.count(1)

    def deploy(self, labels, *, wal=False, others=None, **more):
        """``wal``: with a volume for the write-ahead log. ``others``: services. ``more``: keys of ``db``."""
        config = json.loads(self.image.config)["config"]
        service = {
            "image": self.image.name,
            "command": [word.replace("$", "$$") for word in config["Cmd"]],
            "environment": [*config["Env"], "POSTGRES_PASSWORD_FILE=/etc/hostname", "PGUSER=postgres"],
            "stop_signal": config["StopSignal"],
            "volumes": ["data:/var/lib/postgresql/data"],
            "deploy": {
                "labels": {f"swarm-agent.{key}": value for key, value in labels.items()},
                "placement": {"constraints": [self.constraint]},
            },
        }
        volumes = {"data": {}}
        if wal:
            script = service["command"].pop().replace(" initdb ", " initdb --waldir=/wal/pg ")
            service["command"].append(f"chown postgres /wal\n{script}")
            service["volumes"].append("wal:/wal")
            volumes["wal"] = {}
        services = {"db": service | more, **(others or {})}
        volumes |= {mount.partition(":")[0]: {} for one in services.values() for mount in one["volumes"]}
        stack = json.dumps({"version": "3.8", "services": services, "volumes": volumes})
        self.lab[1].swarm("stack", "deploy", "--resolve-image=never", "-c", "-", self.stack, input=stack)
        create = "create table if not exists ledger (number int primary key)"
        until(lambda: self.find_host() and "CREATE" in self.query(create, check=False), "PostgreSQL", 120)

    def find_container(self, host):
        running = self.lab[host].api("GET", "/containers/json")[1]
        return next((c["Id"] for c in running if c["Names"][0].startswith(f"/{self.service}.")), "")

    def find_host(self):
        return next(filter(self.find_container, WORKERS), None)

    def list_roles(self):
        """The worker that runs the database, and the other."""
        host = until(self.find_host, "a container", 60)
        return host, sum(WORKERS) - host

    def execute(self, *command, **more):
        host, _ = self.list_roles()
        while True:
            try:
                return self.lab[host].docker("exec", self.find_container(host), *command, **more)
            except AssertionError as error:
                if FROZEN not in str(error):  # a task with several volumes is frozen for their snapshots
                    raise

    def query(self, sql, **more):
        return self.execute("psql", "-Atc", sql, **more)

    def inspect(self):
        return self.lab[1].get(f"/swarm-agent/volumes/{self.volume}")

    def get_result(self, kind):
        return next(result for result in self.inspect()["Results"] if result["Kind"] == kind)

    def get_snapshot_time(self):
        times = [standby["SnapshotAt"] for standby in self.inspect()["Standbys"]]
        return max((datetime.fromisoformat(at).timestamp() for at in times if at), default=0)

    def wait_for_snapshot(self):
        now = time.time()
        until(lambda: self.get_snapshot_time() > now or time.sleep(0.2), "a new snapshot", 180)

    def wait_for_writes(self, host):
        start = len(self.rows)
        until(lambda: sum(row.host == host for row in self.rows[start:]) >= 10, f"writes on host {host}", 120)

    def move(self, host):
        self.lab[1].ctl("volume", "move", self.volume, self.ids[host])

    def list_missing(self):
        acknowledged = list(self.rows)
        stored = set(map(int, self.query("select number from ledger").split()))
        return [row for row in acknowledged if row.number not in stored]

    def list_writers(self):
        """The hosts in the order in which they acknowledged rows. Two writers would alternate."""
        return [host for host, _ in itertools.groupby(row.host for row in self.rows)]

    def crash(self, host):
        self.lab.cut(host)
        self.lab[host].kill_agent()
        if container := self.find_container(host):
            self.lab[host].docker("kill", container)

    def revive(self, host):
        self.lab.mend(host)
        if self.lab[host].agent is None:
            self.lab[host].start_agent()

    @contextlib.contextmanager
    def writing(self):
        stop = threading.Event()
        with ThreadPoolExecutor() as pool:
            clients = [pool.submit(self._write, host, stop) for host in WORKERS]
            try:
                yield
            finally:
                stop.set()
        for client in clients:
            client.result()

    def _write(self, host, stop):
        """Write through the host's own engine, which also reaches a database that is cut off."""
        docker = ("docker", "-H", f"unix://{self.lab[host].engine_socket}")
        script = "until pg_isready -q; do sleep 0.05; done; exec psql -Atq -v ON_ERROR_STOP=1"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        while not stop.wait(0.1):
            if not (container := self.find_container(host)):
                continue
            command = [*docker, "exec", "-i", container, "sh", "-c", script]
            with subprocess.Popen(command, bufsize=0, **pipes) as psql, contextlib.suppress(BrokenPipeError):
                while not stop.wait(0.02):
                    number = next(self._numbers)
                    psql.stdin.write(b"insert into ledger values (%d) returning number;\n" % number)
                    if psql.stdout.readline() != b"%d\n" % number:
                        break
                    self.rows.append(Row(number, host, time.time()))
