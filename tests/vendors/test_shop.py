"""One line backs up a site's five stores while it is in use, and one command brings them all back."""

import contextlib
import json
import threading
from pathlib import Path

import bcrypt
import pytest

from devtools.hosts.images import vendors
from devtools.hosts.shell import run, wait_for
from devtools.hosts.swarm import play
from tests.cluster import backup_programs
from tests.cluster.test_disaster_recovery import open_hosts
from tests.cluster.test_site_recovery import LOGIN
from tests.cluster.test_site_rehearsal import OUTSIDE_PORT, serve_outside
from tests.vendors.runners import REGISTRY

pytestmark = [pytest.mark.host, pytest.mark.engine]

PRODUCTION, REHEARSAL, SUCCESSOR = 1, 2, 3
STAFF = f"staff:{bcrypt.hashpw(b'password', bcrypt.gensalt(4)).decode()}\n"
SECRETS = {"restic": "for-volumes", "state": "for-managers", "login": LOGIN, "staff": STAFF}
READ_HITS = """
import sqlite3
database = sqlite3.connect("/stats/stats.db")
assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
print(*(n for (n,) in database.execute("select n from hits")))
"""


class Server:
    """A swarm of one host."""

    def __init__(self, hosts, number, variables):
        self.hosts, self.number, self.variables = hosts, number, variables
        self.address = hosts.address(number)
        hosts.up([number])

    def play(self, playbook, **options):
        inventory = self.hosts.write_inventory([self.number], [])
        groups = json.loads(inventory.read_text())
        groups["swarm_proxies"] = {"hosts": {self.hosts.name(self.number): None}}
        groups["all"]["children"]["swarm"]["vars"] |= self.variables
        inventory.write_text(json.dumps(groups))
        done = play(inventory, "-e", json.dumps(options), playbook=f"playbooks/{playbook}.yml", timeout=1200)
        print(done.said[-4000:])
        assert done.code == 0
        return done.said

    def run(self, command):
        output = self.hosts.ssh(self.number, f"exec 2>&1; {command}", timeout=900)
        print(command, output[-4000:], sep="\n")
        return output

    def request(self, *options, host="shop.internal"):
        """Return the status and the body."""
        curl = f"curl -sk -m 30 --noproxy * --connect-to ::{self.address}: -w %{{http_code}} https://{host}/"
        output = run([*curl.split(), *options], check=False).stdout
        return int(output[-3:]), output[:-3]

    def execute(self, service, *words):
        docker = ("exec", self.hosts.name(self.number), "docker")
        container = self.hosts.engine.docker(*docker, "ps", "-qf", f"name=shop_{service}").split()[0]
        return self.hosts.engine.docker(*docker, "exec", container, *words)

    def read_stores(self):
        texts = {
            "db": self.request("-ustaff:password")[1].removeprefix("orders:"),
            "uploads": self.execute("web", "ls", "/uploads"),
            "thumbnails": self.execute("worker", "ls", "/thumbnails"),
            "stats": self.execute("stats", "python3", "-c", READ_HITS),
            "exports": self.run("ls /srv/exports | xargs"),
        }
        return {name: {word for word in text.split() if word.isdecimal()} for name, text in texts.items()}

    def check_site(self, stored):
        assert self.request()[0] == 401
        assert self.request(host="www.shop.internal")[0] in (301, 308)
        assert self.request("-ustaff:password")[1].startswith("orders:")
        found = self.read_stores()
        assert not {name: lost for name in stored if (lost := stored[name] - found[name])}


@contextlib.contextmanager
def keep_ordering(server):
    """Yield the status of each order."""
    statuses, stop = [], threading.Event()

    def order():
        while not stop.wait(0.3):
            statuses.append(server.request("-ustaff:password", "-d", "")[0])

    thread = threading.Thread(target=order)
    thread.start()
    try:
        yield statuses
    finally:
        stop.set()
        thread.join()


def test_five_stores_are_backed_up_rehearsed_and_restored(tmp_path):
    for name in ("state", "login"):
        (tmp_path / name).write_text(SECRETS[name])
    restore = {
        "cluster_backup_target": "offsite",
        "cluster_backup_password_file": str(tmp_path / "state"),
        "cluster_backup_env_file": str(tmp_path / "login"),
    }
    with contextlib.ExitStack() as stack:
        hosts = stack.enter_context(open_hosts(vendors.build()))
        outside, log = str(hosts.subnet[1]), tmp_path / "requests"
        served = backup_programs.serve_repositories(tmp_path / "served", outside, f"--log={log}")
        location, calls = stack.enter_context(served), stack.enter_context(serve_outside(outside))
        secrets = {"secret": "restic", "env_secret": "login", "state_secret": "state"}
        variables = {
            "swarm_defaults": "recommended",
            "swarm_agent_volumes": True,
            "swarm_backup_targets": {"offsite": {"repository": location, "schedule": "@yearly", **secrets}},
            "swarm_secrets": [{"name": name, "data": data} for name, data in SECRETS.items()],
        }
        production = Server(hosts, PRODUCTION, variables)
        production.play("site")
        hosts.engine.docker("cp", str(Path(__file__).with_name("shop")), f"{hosts.name(PRODUCTION)}:/root/")
        # The BuildKit of Engine 20.10 does not read certs.d.
        production.run(f"mkdir /srv/exports && docker pull -q {REGISTRY}/python")
        settings = f"REGISTRY={REGISTRY} OUTSIDE=http://{outside}:{OUTSIDE_PORT}/invoices"
        production.run(f"cd shop && {settings} swarmctl stack deploy shop")

        with keep_ordering(production) as statuses:
            wait_for("orders", lambda: len(statuses) > 20, timeout=120)
            stored = production.read_stores()
            assert all(stored.values())
            production.run("swarmctl stack backup shop && swarmctl backup")
            rehearsal = Server(hosts, REHEARSAL, variables)
            table = rehearsal.play("restore", **restore, cluster_rehearsal=True)
            rehearsal.check_site(stored)
        assert set(statuses) == {200}
        assert all(
            name in table for name in ("shop_db", "uploads", "shop_thumbnails", "shop_stats", "exports")
        )
        assert calls == {(production.address, "invoices")}
        requests = [line for line in log.read_text().splitlines() if line.startswith(f"{rehearsal.address} ")]
        assert {line.split('"')[1].split()[0] for line in requests} == {"GET", "HEAD"}
        findings = production.run("swarmctl doctor || test $? = 3")
        assert not [code for code in ("BACKUP", "BACKED_UP", "VOLUME_") if code in findings]

        hosts.remove(PRODUCTION)
        hosts.remove(REHEARSAL)
        successor = Server(hosts, SUCCESSOR, variables)
        successor.play("restore", **restore)
        successor.check_site(stored)
        assert successor.request("-ustaff:password", "-d", "")[0] == 200
        successor.run("swarmctl stack backup shop")
