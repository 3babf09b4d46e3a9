"""Half an hour of ordinary work sends no notification, and a fault afterwards sends two."""

import ipaddress
import itertools
import json
import os
import shlex
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

from devtools.hosts import engine
from devtools.hosts.controller import copy_checkout
from devtools.hosts.hosts import ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.readme import REGISTRY
from devtools.hosts.shell import say, wait_for
from devtools.hosts.swarm import Swarm, play
from tests.lib.receivers import MailReceiver, WebhookReceiver

pytestmark = pytest.mark.part("soak")

MANAGERS = (1, 2, 3)
MINUTES = float(os.environ.get("SWARM_ORDINARY_MINUTES", "30"))
TIMEOUT_S = 1200
REBOOT_S = 75  # long enough for a message, if there were no silence
SECRET = "not-for-logs"


@pytest.fixture
def swarm():
    subnet = ipaddress.IPv4Network(TEST_SUBNET)
    hosts = HostSet(engine.start(), TEST_PREFIX, subnet, ROOT / ".cache" / TEST_PREFIX)
    hosts.down()
    try:
        hosts.up(MANAGERS)
        yield Swarm(hosts)
    finally:
        hosts.down()


class Operator:
    def __init__(self, swarm, variables):
        self.swarm, self.hosts = swarm, swarm.hosts
        self.inventory = self.hosts.write_inventory(MANAGERS, ())
        inventory = json.loads(self.inventory.read_text())
        inventory["all"]["children"]["swarm"]["vars"] |= variables
        self.inventory.write_text(json.dumps(inventory))
        self.output = ""
        self.versions = itertools.cycle(("v1", "v2"))

    def run_playbook(self, name, *words):
        say(f"{time.strftime('%T')} {name} {' '.join(words)}")
        done = play(self.inventory, "-v", "--diff", *words, playbook=f"playbooks/{name}", timeout=TIMEOUT_S)
        (self.hosts.directory / f"{name}.log").write_text(done.said)
        assert done.code == 0, done.said[-4000:]
        self.output += done.said

    def run(self, command):
        return self.hosts.ssh(1, command, timeout=TIMEOUT_S)

    def deploy(self):
        image = f"{REGISTRY}/web:{next(self.versions)}"
        pinned = {"placement": {"constraints": [f"node.hostname=={self.hosts.name(2)}"]}}
        services = {
            "web": {"image": image, "ports": ["8080:8080"], "deploy": {"replicas": 3}},
            "agent": {"image": image, "deploy": {"mode": "global"}},
            "db": {"image": image, "volumes": ["data:/data"], "deploy": pinned},
        }
        stack = shlex.quote(json.dumps({"services": services, "volumes": {"data": {}}}))
        self.run(f"printf %s {stack} >shop.yml && swarmctl stack deploy -c shop.yml shop")

    def scale(self):
        self.run("for n in 6 0 3; do docker service scale shop_web=$n || exit; done")

    def run_temporary_service(self):
        self.run(f"docker service create --quiet --name trial {REGISTRY}/web:v1 && docker service rm trial")

    def drain(self):
        self.run_playbook("drain.yml", "--limit", self.hosts.name(3), "-e", "cluster_accept_outage=true")
        self.run_playbook("drain.yml", "--limit", self.hosts.name(3), "-e", "cluster_availability=active")

    def upgrade(self, directory):
        source = copy_checkout(directory, "\n# another version\n", "daemon.py")
        before = self.run("readlink /opt/swarm-agent/current")
        self.run_playbook("upgrade.yml", "-e", f"swarm_agent_source={source} cluster_engine=false")
        assert self.run("readlink /opt/swarm-agent/current") != before

    def reboot(self):
        """The database waits for its host. That is a container, which stays off until it is started."""
        name = self.hosts.name(2)
        with ThreadPoolExecutor(1) as pool:
            result = pool.submit(self.run_playbook, "reboot.yml", "--limit", name)
            wait_for(
                "the shutdown",
                lambda: result.done() or name not in self.hosts.running(),
                timeout=600,
                every=2,
            )
            if not result.done():
                time.sleep(REBOOT_S)
                self.hosts.start(2)
            result.result()


def test_ordinary_work_is_silent_and_a_lost_host_is_reported(swarm, tmp_path):
    address = swarm.own_address()
    with WebhookReceiver(address, token=SECRET) as hook, MailReceiver(address, password=SECRET) as mail:
        variables = {
            "swarm_notification_urls": {"hook": hook.url, "mail": mail.url},
            "swarm_notification_heartbeat_url": hook.heartbeat_url,
        }
        operator = Operator(swarm, variables)
        operator.run_playbook("site.yml")
        wait_for("the first heartbeat", lambda: hook.heartbeats, timeout=60)
        began = hook.heartbeats[0]
        daily = (operator.deploy, operator.scale, operator.run_temporary_service)
        for step in (*daily, operator.drain, lambda: operator.upgrade(tmp_path), operator.reboot):
            step()
            say(f"{time.strftime('%T')} messages so far: {hook.messages}")
        steps = itertools.cycle(daily)
        while time.monotonic() - began < 60 * MINUTES:
            next(steps)()
            time.sleep(10)
        wait_for(
            "the playbooks' silences to end",
            lambda: not swarm.get(1, "/swarm-agent/notifications")["Silences"],
            timeout=90,
            every=2,
        )
        assert hook.messages + mail.messages == []
        assert len(hook.heartbeats) >= MINUTES * 0.8
        say(f"{(time.monotonic() - began) / 60:.1f} minutes, no message, {len(hook.heartbeats)} heartbeats")
        check_lost_host(swarm, hook, mail)
        assert SECRET not in operator.output
        for number in MANAGERS:
            places = "/var/lib/swarm-agent /etc/swarm-agent"
            search = f"journalctl | grep {SECRET}; grep -rl {SECRET} {places}; true"
            assert swarm.hosts.ssh(number, search) == ""


def check_lost_host(swarm, hook, mail):
    name, began = swarm.hosts.name(2), time.monotonic()
    swarm.hosts.kill(2)
    for receiver in (hook, mail):
        message = receiver.wait_for(f"NODE_DOWN {name}", "Consequences:", "shop_db")
        say(f"after {message.at - began:.0f} s: {message.text}")
    began = time.monotonic()
    swarm.hosts.start(2)
    for receiver in (hook, mail):
        message = receiver.wait_for(f"NODE_DOWN {name}", resolved=True)
        say(f"after {message.at - began:.0f} s: {message.text}")
        assert len(receiver.messages) == 2, receiver.messages
