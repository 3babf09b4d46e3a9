"""The site's hosts and inventory, and what an operator or a provider does with them."""

import contextlib
import json
import os
import shutil
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

from devtools.hosts import registry
from devtools.hosts.hosts import ROOT, TEST_PREFIX
from devtools.hosts.images import notes, projects, vendors
from devtools.hosts.shell import Failure, say
from devtools.hosts.swarm import play
from tests.cluster import backup_programs
from tests.faults.fault_lab import SOCKET, FaultLab, wait_until
from tests.servers.observers import repeating
from tests.vendors.runners import REGISTRY

LOGS = ROOT / ".cache/logs/servers" / TEST_PREFIX
GRACE_S = 15
MAX_LOSS_S = 120  # the default
POOL = "/var/lib/swarm-volumes"
BACKUP_PORT = 8000  # at the lab's own gateway. It is fixed, because kept hosts store it
LOGIN = f"RESTIC_REST_USERNAME={backup_programs.USER}\nRESTIC_REST_PASSWORD={backup_programs.PASSWORD}\n"
SECRETS = {"restic": "for-volumes", "login": LOGIN}
# A container has no udev, and the pool is mounted at each boot.
_LOOP_DEVICES = r"""
cat >/etc/systemd/system/loop-devices.service <<'UNIT'
[Unit]
DefaultDependencies=no
Before=local-fs.target var-lib-swarm\x2dvolumes.mount
[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=sh -c 'cd /dev; mknod loop-control c 10 237; for n in $$(seq 0 127); do mknod loop$$n b 7 $$n; done'
[Install]
WantedBy=local-fs.target
UNIT
systemctl enable --quiet --now loop-devices
"""
_ENGINE = "docker.socket docker containerd"
_KILL_ENGINE = f"""
engine="docker -H unix:///run/docker.sock"
pids=$($engine inspect --format '{{{{.State.Pid}}}}' $($engine ps --quiet) | grep -vx 0)
systemctl mask --quiet --runtime {_ENGINE}
systemctl kill --signal KILL docker containerd
kill -KILL $pids
systemctl stop {_ENGINE}
"""
_REMOVE_IMAGES = """
engine="docker -H unix:///run/docker.sock"
ip route add unreachable $REGISTRY
$engine image ls --format '{{.ID}} {{.Repository}}' | grep -E '/(nginx|python|postgres|redis)$' |
    cut -d' ' -f1 | sort -u | xargs $engine image rm --force
systemctl restart swarm-agent
"""
_DROP = """nft 'add table ip partition
add chain ip partition in {{ type filter hook prerouting priority -400; }}
add rule ip partition in ip saddr {{ {} }} drop'"""


def build_images():
    images = {image.name: image for image in (*notes.build(), *projects.build(), *vendors.build())}
    python = replace(images["images.test/python"], name="python:latest")  # it has psycopg2
    return [python, images["postgres:15"], images["nginx:latest"], images["redis:latest"]]


class ServerLab:
    """``managers`` has each host of the inventory, in order, with its ``swarm_node_state``.

    The playbooks are those of ``checkout``.
    """

    def __init__(self, checkout=ROOT):
        self.checkout = checkout
        self.machines = FaultLab()
        self.hosts = self.machines.hosts
        self.logs = LOGS
        self.project, self._state = self.hosts.directory / "shop", self.hosts.directory / "servers.json"
        self.managers, self.has_standbys = {}, False
        self.containers = {}  # their ids, by host
        self.edits = self.commands = 0

    @property
    def present(self):
        return [number for number, state in self.managers.items() if state == "present"]

    def log(self, line, details=""):
        line = f"{time.strftime('%T')} load {os.getloadavg()[0]:.0f}: {line}"
        say(line)
        with (self.logs / "run.log").open("a") as file:
            file.write("\n    ".join([line, *details.splitlines()]) + "\n")

    @contextlib.contextmanager
    def open(self, keep=False):
        """Install three servers with the site. With ``keep``, reuse an earlier run's, and leave them."""
        is_new = not (keep and self._state.exists())
        if is_new:
            self.hosts.down()
            shutil.rmtree(self.logs, ignore_errors=True)
        self.logs.mkdir(parents=True, exist_ok=True)
        try:
            self.hosts.up([])
            registry.fill(self.hosts.registry_address, self.hosts.ca, build_images())
            gateway, backups = self.hosts.subnet[1], self.hosts.directory / "backups"
            with backup_programs.serve_repositories(backups, gateway, port=BACKUP_PORT):
                self._install() if is_new else self._resume()
                yield self
        finally:
            if not keep:
                self.hosts.down()

    def _install(self):
        self.edit(dict.fromkeys(self.rent(3), "present"), has_standbys=False)
        self.play()

    def _resume(self):
        state = json.loads(self._state.read_text())
        self.managers, self.has_standbys = dict(state["managers"]), state["has_standbys"]
        self._start(self.present)

    # The provider

    def list_rented(self):
        return list(self.containers)

    def rent(self, count):
        """Return the numbers of new, blank hosts."""
        first = max([0, *self.managers, *self.containers]) + 1
        numbers = list(range(first, first + count))
        self._start(numbers)
        return numbers

    def _start(self, numbers):
        self.hosts.up(numbers, with_registry=False)
        for number in numbers:
            self.machines.run(number, _LOOP_DEVICES)
            container = self.hosts.engine.docker("inspect", "--format={{.Id}}", self.hosts.name(number))
            self.containers = self.containers | {number: container}  # other threads read it

    def give_up(self, number):
        self.containers = {other: one for other, one in self.containers.items() if other != number}
        self.hosts.remove(number)

    def power_off(self, number):
        """The link goes first, or the kernel would reset the connections of the killed processes."""
        self.machines.run(number, "ip link set eth0 down")
        self.hosts.kill(number)

    def shut_down(self, numbers):
        for number in numbers:
            self.machines.run(number, "systemctl --no-block poweroff")
        names = set(map(self.hosts.name, numbers))
        wait_until(lambda: names.isdisjoint(self.hosts.running()), "the hosts to turn off", 240)

    def power_on(self, numbers):
        with ThreadPoolExecutor() as pool:
            list(pool.map(self.hosts.start, numbers))

    @contextlib.contextmanager
    def powering_on(self, numbers):
        """Boot hosts during the block."""
        with ThreadPoolExecutor(1) as pool:
            booted = pool.submit(self.power_on, numbers)
            yield
            booted.result()

    @contextlib.contextmanager
    def without_engine(self, number):
        self.machines.run(number, _KILL_ENGINE)
        try:
            yield
        finally:
            self.machines.run(number, f"systemctl unmask --runtime {_ENGINE}; systemctl start {_ENGINE}")

    @contextlib.contextmanager
    def without_images(self, number):
        """The host lacks the writers' images, and cannot reach the registry. A restart makes it check."""
        self.machines.run(number, _REMOVE_IMAGES)
        try:
            yield
        finally:
            self.machines.run(number, "ip route del unreachable $REGISTRY; systemctl restart swarm-agent")

    @contextlib.contextmanager
    def without_pool(self, number):
        """Its file stays, because mount would otherwise reuse another host's loop device of that name."""
        self.machines.run(number, "sed -i s/,nofail,/,nofail,noauto,/ /etc/fstab; sync /etc/fstab")
        self.power_off(number)
        self.hosts.start(number)
        try:
            yield
        finally:
            self.machines.run(
                number, f"sed -i s/,noauto,/,/ /etc/fstab; systemctl daemon-reload; mount {POOL}"
            )

    def copy_pool(self, number):
        """As a provider's snapshot of the data disk."""
        copy = f"cp --sparse=always {POOL}.img {POOL}.copy"
        self.machines.run(number, f"fsfreeze -f {POOL}; trap 'fsfreeze -u {POOL}' EXIT; {copy}")

    def boot_from_copy(self, number):
        """Until the power is cut, the loop device keeps the replaced file."""
        self.machines.run(number, f"mv {POOL}.copy {POOL}.img")
        self.power_off(number)
        self.hosts.start(number)

    @contextlib.contextmanager
    def without_power(self, number):
        self.power_off(number)
        try:
            yield
        finally:
            self.hosts.start(number)

    @contextlib.contextmanager
    def without_network(self, number):
        """Drop the packets between this host and the others. The customers still reach both sides."""
        others = [other for other in self.present if other != number]
        sources = {number: others, **{other: [number] for other in others}}
        for host, peers in sources.items():
            self.machines.run(host, _DROP.format(", ".join(map(self.hosts.address, peers))))
        try:
            yield
        finally:
            for host in sources:
                self.machines.run(host, "nft delete table ip partition")

    def supplying_power(self):
        """A host that reboots is a container that has ended."""

        def start_ended():
            running = self.hosts.running()
            for number in self.present:
                if self.hosts.name(number) not in running:
                    self.hosts.start(number)

        return repeating(start_ended, 1)

    # The operator

    def edit(self, managers=None, has_standbys=None):
        """Change the repository, which has the inventory and the Compose file."""
        self.managers = self.managers if managers is None else managers
        self.has_standbys = self.has_standbys if has_standbys is None else has_standbys
        self.edits += 1
        state = {"managers": list(self.managers.items()), "has_standbys": self.has_standbys}
        self._state.write_text(json.dumps(state))

    def _write_project(self):
        shutil.copytree(Path(__file__).with_name("shop"), self.project, dirs_exist_ok=True)
        if not self.has_standbys:
            return ["compose.yaml"]
        labels = {"swarm-agent.volume.failover.grace-period": f"{GRACE_S}s"}
        services = {
            name: {"deploy": {"labels": labels}} for name in ("front", "web", "worker", "db", "redis")
        }
        (self.project / "grace.yaml").write_text(json.dumps({"services": services}))
        with (self.project / "compose.yaml").open("a") as file:
            file.write("x-swarm-standbys: 1\n")
        return ["compose.yaml", "grace.yaml"]

    def get_host_variables(self, number):
        return {} if number in self.present else {"swarm_node_state": self.managers[number]}

    def _write_inventory(self):
        path = self.hosts.write_inventory(list(self.managers), [])
        inventory = json.loads(path.read_text())
        swarm = inventory["all"]["children"]["swarm"]
        for number in self.managers:
            swarm["children"]["managers"]["hosts"][self.hosts.name(number)] |= self.get_host_variables(number)
        inventory["swarm_proxies"] = {"children": {"managers": None}}
        repository = f"rest:http://{self.hosts.subnet[1]}:{BACKUP_PORT}"
        target = {"repository": repository, "schedule": "@yearly", "secret": "restic", "env_secret": "login"}
        stack = {"name": "shop", "project_dir": str(self.project), "compose": self._write_project()}
        route = {"swarm-agent.http.hosts": "status.internal", "swarm-agent.http.port": "8080"}
        status = {"name": "status", "image": f"{REGISTRY}/echo", "replicas": 2, "labels": route}
        swarm["vars"] |= {
            "swarm_defaults": "recommended",
            "swarm_agent_volumes": True,
            "swarm_agent_volume_pool_size": "1G",
            "swarm_backup_targets": {"offsite": target},
            "swarm_secrets": [{"name": name, "data": data} for name, data in SECRETS.items()],
            "swarm_stacks": [stack | {"environment": {"REGISTRY": REGISTRY}}],
            "swarm_services": [status],
        }
        path.write_text(json.dumps(inventory, indent=1))
        return path

    def play(self, playbook="site", *options):
        self.commands += 1
        command = " ".join([f"{playbook}.yml", *options])
        self.log(command)
        source = {} if self.checkout == ROOT else {"collections": self.checkout / "collections"}
        path, inventory = f"playbooks/{playbook}.yml", self._write_inventory()
        done = play(inventory, *options, playbook=path, cwd=self.checkout, timeout=1800, **source)
        self.log(f"{command} exited with {done.code}", done.said)
        if done.code:
            raise Failure(f"{command} exited with {done.code}:\n{done.said[-5000:]}")
        return done

    def swarmctl(self, command):
        self.commands += 1
        output = self.hosts.ssh(self.present[0], f"swarmctl {command} 2>&1", timeout=600)
        self.log(f"swarmctl {command}", output)
        return output

    def docker(self, number, command):
        self.commands += 1
        self.machines.run(number, f"docker -H unix://{SOCKET} {command}")
        self.log(f"docker {command}")

    # The swarm's view

    def get(self, path, via=None):
        return wait_until(lambda: [self.machines.call("GET", path, via=via or self.present[0])], path)[0]

    def read_nodes(self, via=None):
        return {
            int(one["Description"]["Hostname"].rpartition("-")[2]): one for one in self.get("/nodes", via)
        }

    def find_leader(self):
        def list_leaders():
            return [n for n, one in self.read_nodes().items() if one.get("ManagerStatus", {}).get("Leader")]

        return wait_until(list_leaders, "a leader")[0]

    def list_volumes(self):
        return [one for one in self.get("/swarm-agent/volumes") if one["Claims"]]

    def save_logs(self, name):
        folder = self.logs / name
        folder.mkdir(exist_ok=True)
        for number in self.list_rented():
            with contextlib.suppress(Failure):
                journal = self.machines.run(number, "journalctl -S -15min -o short-precise -u 'swarm-*'")
                (folder / f"{self.hosts.name(number)}.log").write_text(journal)
        for path in ("nodes", "tasks", "swarm-agent/volumes"):
            with contextlib.suppress(OSError, Failure):
                found = self.machines.call("GET", f"/{path}", via=self.present[-1])
                (folder / f"{Path(path).name}.json").write_text(json.dumps(found, indent=1))
