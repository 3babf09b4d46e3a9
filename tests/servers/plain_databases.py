"""Three hosts without any setting, PostgreSQL from two clients, and a writer that relies on no agent."""

import contextlib
import json
import re
import shlex
from collections import Counter, defaultdict
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from devtools.hosts import registry
from devtools.hosts.images import tutorial
from devtools.hosts.images.recipes import POSTGRES
from devtools.hosts.shell import Failure
from devtools.hosts.swarm import Swarm, play
from tests.faults.fault_lab import FaultLab, wait_until
from tests.servers import lab
from tests.servers.observers import repeating
from tests.vendors.runners import REGISTRY

HOSTS = OWNER, MANAGER, SPARE = 1, 2, 3  # all databases begin on the first; the user works on the second
DATA = "/var/lib/postgresql/data"
IMAGE = f"{REGISTRY}/postgres:15"
SERVICES = ("module_named", "module_image", "stack_named", "stack_image")
PERIOD_S = 0.5


class DatabaseServer(NamedTuple):
    service: str
    host: int
    pid: int  # in the host's namespace
    directory: int  # its inode


def build_images():
    return [*lab.build_images(), *(one for one in tutorial.build() if one.name.startswith("prom/"))]


def _build_environment(service):
    return {"POSTGRES_PASSWORD": "password", "SERVICE": service}


def _build_task(service, **options):
    options |= {"name": service, "image": IMAGE, "env": _build_environment(service)}
    return {"name": f"Run {service}", "swarm.cluster.swarm_service": options}


_TASKS = [
    _build_task("module_named", mounts=[{"type": "volume", "source": "orders", "target": DATA}]),
    _build_task("module_image"),
]
_STACK = {
    "version": "3.8",
    "services": {
        "named": {
            "image": IMAGE,
            "environment": _build_environment("stack_named"),
            "volumes": [f"data:{DATA}"],
        },
        "image": {"image": IMAGE, "environment": _build_environment("stack_image")},
    },
    "volumes": {"data": {}},
}


class PlainDatabases:
    def __init__(self):
        self.machines = FaultLab()
        self.hosts = self.machines.hosts
        self.swarm = Swarm(self.hosts)
        self.inventory = self.hosts.directory / "inventory/hosts.yml"
        self.acknowledged = defaultdict(set)  # the ids of rows, by service
        self.empty = set()  # the servers that have run without the table
        self.sharing = set()  # those that have run beside another one in their directory

    @contextlib.contextmanager
    def open(self):
        self.hosts.down()
        try:
            self._install()
            yield self
        finally:
            with contextlib.suppress(Failure, OSError):  # shown if the test fails
                print(self.hosts.ssh(MANAGER, "swarmctl doctor; swarmctl volume ls", check=False))
            self.hosts.down()

    def _install(self):
        hosts = self.hosts
        hosts.up(HOSTS)
        registry.fill(hosts.registry_address, hosts.ca, build_images())
        for number in HOSTS:
            folder = self.machines.find_root(number) / "etc/docker/certs.d" / REGISTRY
            folder.mkdir(parents=True)
            (folder / "ca.crt").write_bytes(hosts.ca.read_bytes())
        groups = json.loads(hosts.write_inventory(HOSTS, []).read_text(), object_hook=_keep_connection)
        self.inventory.write_text(json.dumps(groups, indent=1))
        self.play("site.yml")

    def play(self, playbook, *words, code=0):
        done = play(self.inventory, *words, playbook=playbook, timeout=1200)
        assert done.code == code, done.said[-5000:]
        return done

    def drain(self, *words, code=0):
        done = self.play("playbooks/drain.yml", "--limit", self.hosts.name(OWNER), *words, code=code)
        print(done.said, flush=True)
        return done

    def deploy_role(self):
        """Run Redis and Prometheus."""
        playbook = self.hosts.directory / "stores.yml"
        role = {"role": str(Path(__file__).with_name("stores")), "vars": {"stores_registry": REGISTRY}}
        plays = [{"hosts": self.hosts.name(MANAGER), "gather_facts": False, "roles": [role]}]
        playbook.write_text(json.dumps(plays))
        self.play(str(playbook))

    def find_host(self, service):
        (name,) = self.swarm.running(MANAGER, service)
        return next(number for number in HOSTS if self.hosts.name(number) == name)

    def call_redis(self, *words):
        host = self.find_host("redis")
        (container,) = self.swarm.docker(host, "ps", "--quiet", "--filter=name=redis").split()
        return self.swarm.docker(host, "exec", container, "redis-cli", *words)

    def list_samples(self):
        """Return the times at which Prometheus has scraped itself; none while it starts."""
        url = f"http://{self.hosts.address(MANAGER)}:9090/api/v1/query?query={quote('up[1h]')}"
        with contextlib.suppress(Failure):
            found = json.loads(self.hosts.ssh(MANAGER, f"curl -sf --max-time 5 {shlex.quote(url)}"))
            return {at for series in found["data"]["result"] for at, _ in series["values"]}
        return set()

    def docker(self, *words):
        return self.swarm.docker(MANAGER, *words)

    def set_availability(self, number, availability):
        self.docker("node", "update", "--availability", availability, self.hosts.name(number))

    def scale(self, replicas):
        self.docker("service", "scale", "--detach", *(f"{service}={replicas}" for service in SERVICES))

    def deploy(self):
        playbook = self.hosts.directory / "databases.yml"
        plays = [{"hosts": self.hosts.name(MANAGER), "gather_facts": False, "tasks": _TASKS}]
        playbook.write_text(json.dumps(plays))
        self.play(str(playbook))
        self.hosts.ssh(MANAGER, f"echo {shlex.quote(json.dumps(_STACK))} | docker stack deploy -c - stack")

    def power_off(self, number):
        """The link goes first, or the kernel would reset the connections of the killed processes."""
        self.machines.run(number, "ip link set eth0 down")
        self.hosts.kill(number)

    def list_states(self, service):
        """Return the state of each task that should run. A pending one counts once it has a reason."""
        query = quote(json.dumps({"service": [service], "desired-state": ["ready", "running"]}))
        statuses = (
            one["Status"] for one in self.machines.call("GET", f"/tasks?filters={query}", via=MANAGER)
        )
        return sorted(one["State"] for one in statuses if one["State"] != "pending" or one.get("Err"))

    def list_servers(self):
        """Read the hosts' process tables. A server is the first process of its container."""
        found = []
        for number in HOSTS:
            with contextlib.suppress(OSError, Failure):
                for folder in (self.machines.find_root(number) / "proc").glob("[0-9]*"):
                    with contextlib.suppress(OSError):
                        found += _read_server(number, folder)
        return found

    def query(self, server, statement):
        psql = f"{POSTGRES}/bin/psql -U postgres -qAtc {shlex.quote(statement)}"
        return self.machines.run(server.host, f"nsenter -t {server.pid} -m -r -w {psql}").split()

    def await_servers(self):
        """Return the only server of each service, once all accept connections."""

        def list_ready():
            servers = self.list_servers()
            is_complete = sorted(one.service for one in servers) == sorted(SERVICES)
            return is_complete and all(self.query(one, "select 1") for one in servers) and servers

        return wait_until(list_ready, "one server of each service", 180)

    @contextlib.contextmanager
    def writing(self):
        for server in self.await_servers():
            self.query(server, "create table orders (id uuid default gen_random_uuid())")
        with repeating(self._write, PERIOD_S):
            yield

    def _write(self):
        servers = self.list_servers()
        users = Counter((one.host, one.directory) for one in servers)
        self.sharing.update(one for one in servers if users[one.host, one.directory] > 1)
        for server in servers:
            try:
                rows = self.query(server, "insert into orders default values returning id")
            except Failure as failure:
                if 'relation "orders" does not exist' in str(failure):
                    self.empty.add(server)
            else:
                self.acknowledged[server.service].update(rows)

    def count_missing(self):
        """Return how many acknowledged rows each service lacks, once it has acknowledged another."""
        before = {service: len(self.acknowledged[service]) for service in SERVICES}
        servers, missing = self.await_servers(), {}
        for server in servers:
            rows = self.acknowledged[server.service]
            wait_until(lambda: len(rows) > before[server.service] or server in self.empty, "a write")  # noqa: B023
            wanted = set(rows)
            stored = () if server in self.empty else self.query(server, "select id from orders")
            missing[server.service] = len(wanted.difference(stored))
        return missing


def _keep_connection(mapping):
    return {key: value for key, value in mapping.items() if not key.startswith(("swarm_", "cluster_"))}


def _read_server(host, folder):
    if (folder / "comm").read_text() != "postgres\n":
        return []
    if not re.search(r"(?m)^NSpid:.*\t1$", (folder / "status").read_text()):
        return []
    names = re.findall(r"\0SERVICE=(\w+)", "\0" + (folder / "environ").read_text())
    inode = (folder / f"root{DATA}").stat().st_ino
    return [DatabaseServer(name, host, int(folder.name), inode) for name in names]
