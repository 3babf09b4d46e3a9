"""The hosts, the laptop and the servers of one run, and what a provider would do with the hosts."""

import contextlib
import json
import shutil
import threading
import time

from devtools.hosts import registry
from devtools.hosts.hosts import ROOT
from devtools.hosts.images import notes
from devtools.hosts.shell import Failure, say
from tests.faults.fault_lab import FaultLab
from tests.getting_started.world import DOMAIN, build_lab_variables
from tests.operations import inventory
from tests.operations.clients import Clients
from tests.operations.laptop import Laptop
from tests.operations.outside import serve_outside
from tests.operations.probes import Probes
from tests.operations.state import load_state, save_state

INODES = 40000
ROWS_PER_START = 10**6
# The pool's loop file needs the devices that this unit creates.
_ORDER_MOUNTS = r"""
mkdir -p /etc/systemd/system/disks.service.d
printf '[Unit]\nBefore=%s\n' 'var-lib-swarm\x2dvolumes.mount' >/etc/systemd/system/disks.service.d/pool.conf
"""


class Lab:
    def __init__(self):
        self.machines = FaultLab()
        self.hosts = self.machines.hosts
        self.folder = self.hosts.directory / "operations"
        self.logs = ROOT / ".cache/logs/operations" / self.hosts.prefix
        self.laptop = Laptop(self.folder / "home", self.hosts)
        self.gateway = str(self.hosts.subnet[1])
        self._path = self.folder / "state.json"
        self.state = load_state(self._path) if self._path.exists() else None
        self._saving = threading.Lock()
        self.outside = self.probes = self.clients = None

    def create(self, state):
        self.remove()
        shutil.rmtree(self.logs, ignore_errors=True)
        self.laptop.home.mkdir(parents=True)
        self.state = state
        self.save()

    def save(self):
        with self._saving:
            save_state(self._path, self.state)

    def log(self, line, details=""):
        line = f"{time.strftime('%T', time.gmtime())} {line}"
        say(line)
        self.logs.mkdir(parents=True, exist_ok=True)
        with (self.logs / "run.log").open("a") as file:
            file.write("\n    ".join([line, *details.splitlines()]) + "\n")

    @contextlib.contextmanager
    def open(self):
        """Start the network and the servers outside the swarm."""
        state = self.state
        state.starts += 1  # rows that were written after the last save keep their numbers
        self.save()
        self.hosts.up([])
        registry.fill(self.hosts.registry_address, self.hosts.ca, notes.build())
        with serve_outside(self.folder, self.gateway, state.ports, state.reports, self.log) as self.outside:
            self.probes = Probes(self.machines, self.laptop, self.outside.repository)
            roots, first_row = self.laptop.home / "root.pem", state.starts * ROWS_PER_START
            self.clients = Clients(self.hosts, roots, first_row, state.acknowledged)
            try:
                yield
            finally:
                self.laptop.close()
                self.save()

    # Hosts

    def rent(self, numbers):
        """Start these hosts, which are new if they do not exist."""
        self.hosts.up(numbers, with_registry=False)
        for number in numbers:
            if not (self.machines.find_root(number) / "root/registry.pem").exists():
                self.machines.run(number, f"echo nameserver {self.gateway} >/etc/resolv.conf{_ORDER_MOUNTS}")
                self.machines.prepare_host(number, INODES)

    def is_on(self, number):
        return self.hosts.name(number) in self.hosts.running()

    def destroy(self, number):
        if self.hosts.name(number) in self.hosts.all():
            self.hosts.remove(number)
        self.laptop.disconnect()

    def power_off(self):
        """Cut the power of all hosts, which keep their disks."""
        if running := self.hosts.running():
            self.hosts.engine.docker("kill", *running, check=False)  # one may be shutting down

    def remove(self):
        self.hosts.down()
        shutil.rmtree(f"/run/{self.hosts.prefix}-ssh", ignore_errors=True)

    def save_journals(self, name, numbers=()):
        folder = self.logs / name
        folder.mkdir(parents=True, exist_ok=True)
        for number in numbers or self.state.hosts:
            with contextlib.suppress(Failure):
                journal = self.machines.run(number, "journalctl -S -20min -o short-precise")
                (folder / f"{self.hosts.name(number)}.log").write_text(journal)

    # What the user declares

    def point_domain(self, numbers):
        self.outside.pebble.set_addresses(DOMAIN, *map(self.hosts.address, numbers))
        self.clients.proxies = list(numbers)

    def format_inventory_command(self):
        managers, workers = (map(self.hosts.name, one) for one in (self.state.managers, self.state.workers))
        return inventory.format_inventory_command(managers, workers, "hosts.ini")

    def write_variables(self):
        outside = self.outside
        target = {
            "repository": outside.repository,
            "env_secret": "s3.env",
            "secret": "volumes.password",
            "state_secret": "state.password",
            "schedule": "*/15 * * * *",
            "keep": "last=3",
        }
        variables = build_lab_variables(self.hosts, outside.acme_directory, outside.acme_ca_cert) | {
            "ansible_user": "root",
            "swarm_acme_agree_to_terms": True,
            "swarm_agent_volumes": True,
            "swarm_agent_volume_pool_size": "2G",
            "swarm_agent_api_addr": "0.0.0.0:2376",
            "swarm_source_guard": True,
            "swarm_notification_urls": {"hook": outside.webhook},
            "swarm_identities": {"ci": {"role": "deployer", "stacks": ["notes"], "expires": "2090-01-01"}},
            "swarm_backup_targets": {"offsite": target},
            "swarm_stack_policies": {"notes": inventory.POLICY},
            **inventory.build_later_variables(self.state),
        }
        (self.laptop.project / "group_vars").mkdir(exist_ok=True)
        (self.laptop.project / "group_vars/all.json").write_text(json.dumps(variables, indent=1))
