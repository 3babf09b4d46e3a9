"""A real RabbitMQ that 0.9.0 has deployed keeps its messages, which it stores under its host name."""

import json
import os
import signal

import pytest

from devtools import released
from devtools.hosts.images import rabbitmq
from swarm_agent.core.objects import features
from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import swarm_lab
from tests.cluster.test_upgrade import read_level, switch

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]

RELEASE = "8f9ca460"  # the last one that gave every task a new host name
IMAGE = "images.test/rabbitmq:3"
VOLUME = "shop_data"
PROJECT = {
    "x-swarm-defaults": "recommended",
    "services": {
        "broker": {
            "image": IMAGE,
            "restart": "always",
            "stop_grace_period": "2m",
            "volumes": ["data:/var/lib/rabbitmq"],
            "deploy": {
                "labels": {
                    "swarm-agent.volume.backup.target": "local",
                    "swarm-agent.volume.backup.consistency": "stop",
                }
            },
        }
    },
    "volumes": {"data": {}},
}


class Broker:
    def __init__(self, lab, folder):
        self.lab, self.host, self.ctl = lab, lab[1], lab[1].own_ctl
        self.file, self.target = folder / "compose.yaml", folder / "target"
        self.file.write_text(json.dumps(PROJECT))
        self.target.mkdir()
        (folder / "image.tar").write_bytes(rabbitmq.build().archive(IMAGE))
        self.host.docker("load", "--input", str(folder / "image.tar"))

    def create_swarm(self):
        host = self.host
        host.swarm("swarm", "init", "--advertise-addr", host.address, "--dispatcher-heartbeat=60s")
        host.swarm("swarm", "update", "--task-history-limit=1")  # no ended task provides a name
        host.swarm("secret", "create", "volumes", "-", input="hunter2")
        target = {"repository": str(self.target), "secret": "volumes", "schedule": "@yearly"}
        labels = {f"swarm-agent.backup-target.local.{key}": value for key, value in target.items()}
        swarm = host.get("/swarm")  # today's modules refuse the old agent
        spec = swarm["Spec"] | {"Labels": swarm["Spec"]["Labels"] | labels}
        assert host.call_api("POST", f"/swarm/update?version={swarm['Version']['Index']}", spec)[0] == 200

    def deploy(self, *options):
        self.ctl("stack", "deploy", "-c", str(self.file), "--resolve-image=never", *options, "shop")

    def inspect(self):
        return self.host.get(f"/swarm-agent/volumes/{VOLUME}")

    def back_up(self):
        self.ctl("volume", "backup", VOLUME)
        return self.inspect()["LastBackup"]["ID"]

    def find_container(self):
        return next(iter(self.lab.containers("shop_broker").get(1, ())), "")

    def wait(self, replaced=""):
        """Return the container once its server has started."""

        def find_started():
            container = self.find_container()
            log = self.host.docker("logs", container, check=False) if container not in ("", replaced) else ""
            return container if "Server startup complete" in log else None

        return until(find_started, "RabbitMQ to start", 300)

    def execute(self, *command):
        return self.host.docker("exec", self.wait(), *command).strip()

    def publish(self, *messages):
        self.execute("amqp-declare-queue", "--durable", "--queue=orders")
        for message in messages:
            self.execute("amqp-publish", "--persistent", "--routing-key=orders", f"--body={message}")

    def count(self):
        """``rabbitmqctl`` reaches the server by the host name, so that has to resolve."""
        rows = self.execute("rabbitmqctl", "list_queues", "--silent", "--formatter=json")
        return sum(row["messages"] for row in json.loads(rows))

    def crash(self):
        container = self.wait()
        os.kill(int(self.host.docker("inspect", "--format={{.State.Pid}}", container)), signal.SIGKILL)
        self.wait(replaced=container)


def test_messages_survive_the_upgrade_a_crash_a_backup_and_restores(tmp_path_factory, tmp_path):
    if not released.is_available(RELEASE):
        pytest.skip("not applicable: the checkout lacks the released commit")
    source = released.check_out(RELEASE)
    with swarm_lab(tmp_path_factory.mktemp("mq"), (1,), source=source, volumes=True) as lab:
        host, broker = lab[1], Broker(lab, tmp_path)
        broker.create_swarm()
        broker.deploy()
        until(lambda: broker.inspect()["LastBackup"] and not broker.inspect()["Operation"], "a backup", 300)
        broker.publish("lost")
        old_backup = broker.back_up()
        assert broker.count() == 0  # the fault of that release
        broker.publish("one", "two", "three")
        container = broker.wait()

        switch(host)
        until(lambda: read_level(lab) == features.CURRENT, "the feature level to rise", 60)
        broker.deploy()
        assert (broker.find_container(), broker.count()) == (container, 3)
        assert [one["Name"] for one in broker.inspect()["HostNames"]] == [container[:12]]

        broker.crash()
        assert (broker.execute("hostname"), broker.count()) == (container[:12], 3)
        backup = broker.back_up()
        assert broker.count() == 3

        broker.ctl("volume", "restore", VOLUME, f"--backup={old_backup}")
        assert broker.execute("amqp-get", "--queue=orders") == "lost"
        broker.ctl("volume", "restore", VOLUME, f"--backup={backup}")
        assert broker.count() == 3

        host.swarm("swarm", "leave", "--force")
        lab.no_containers(1, 180)
        host.docker("volume", "rm", VOLUME)
        broker.create_swarm()
        broker.deploy("--detach")
        until(lambda: broker.inspect()["Lookup"] == "found", "the new swarm to find the backups", 120)
        broker.ctl("volume", "restore", VOLUME, f"--backup={backup}")
        messages = [broker.execute("amqp-get", "--queue=orders") for _ in range(3)]
        assert messages == ["one", "two", "three"]
