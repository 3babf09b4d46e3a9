"""PostgreSQL on a named volume through maintenance, a drain, an update and redeployments."""

from __future__ import annotations

import json
import time

import pytest

from devtools.hosts.images import tutorial
from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-services")]

WARNING = 'empty or older copy of volume "shop_data"'


class Database:
    def __init__(self, lab, folder):
        self.lab, self.file, self.seen = lab, folder / "stack.yml", set()
        image = next(image for image in tutorial.build() if image.name == "postgres:15")
        for host in lab.hosts.values():
            host.load_image("postgres:15", image)
        config = json.loads(image.config)["config"]
        self.service = {
            "image": "postgres:15",
            "command": [word.replace("$", "$$") for word in config["Cmd"]],
            "environment": [*config["Env"], "POSTGRES_PASSWORD_FILE=/etc/hostname"],
            "stop_signal": config["StopSignal"],
            "volumes": ["data:/var/lib/postgresql/data"],
        }

    def deploy(self, **volume):
        stack = {"version": "3.8", "services": {"db": self.service}, "volumes": {"data": volume}}
        self.file.write_text(json.dumps(stack))
        self.lab[1].swarm("stack", "deploy", "--resolve-image=never", "-c", str(self.file), "shop")

    def wait_for_restart(self):
        """Return the number of the host on which a new task accepts queries."""
        (task,) = until(
            lambda: [t for t in self.lab.tasks(1, "shop_db") if t["ID"] not in self.seen], "a new task", 90
        )
        self.seen.add(task["ID"])
        self.host = next(n for n in self.lab.hosts if self.lab.node_id(n) == task["NodeID"])
        self.container = task["Status"]["ContainerStatus"]["ContainerID"]
        until(lambda: self.query("select 1", check=False) == "1", "PostgreSQL", 90)
        return self.host

    def query(self, sql="select count(*) from orders", **more):
        return (
            self.lab[self.host]
            .docker("exec", self.container, "psql", "-Upostgres", "-Atc", sql, **more)
            .strip()
        )


@pytest.fixture
def lab(tmp_path_factory):
    with swarm_lab(tmp_path_factory.mktemp("volumes"), (1, 2)) as lab:
        lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address, "--dispatcher-heartbeat=30s")
        token = lab[1].swarm("swarm", "join-token", "-q", "worker").strip()
        lab[2].swarm("swarm", "join", "--token", token, f"{lab[1].address}:2377")
        yield lab


def test_postgres_never_changes_its_data_silently(lab, tmp_path):
    docker, db = lab[1].swarm, Database(lab, tmp_path)

    def ctl(*words):
        output = lab[1].ctl(*words, check=False)
        print("$ swarmctl", *words, f"\n{output}")
        return output

    db.deploy()
    first = db.wait_for_restart()
    node = lab.node_id(first)
    db.query("create table orders as select generate_series(1, 100)")
    assert 'only current copy of volume "shop_data"' in ctl("whatif", "lose")
    assert "to start empty" in ctl("plan", "shop_db", "--constraint-add", f"node.id!={node}")

    docker("node", "update", "--label-add=swarm-agent.maintenance=true", "--availability=drain", node)
    until(lambda: not lab.containers("shop_db"), "the task to stop", 60)
    assert "which is drained" in ctl("why", "shop_db")
    docker("node", "update", "--label-rm=swarm-agent.maintenance", "--availability=active", node)
    assert (db.wait_for_restart(), db.query()) == (first, "100")

    docker("node", "update", "--availability=drain", node)
    until(lambda: not lab.containers("shop_db"), "the task to stop", 60)
    assert "to start empty, run swarmctl volume use shop_data" in ctl("why", "shop_db")
    db.service["deploy"] = {"labels": {"swarm-agent.volume-affinity": "prefer"}}
    db.deploy()
    second = db.wait_for_restart()
    db.query("create table orders as select generate_series(1, 50)")
    docker("node", "update", "--availability=active", node)
    docker("service", "update", "-d", "--force", "shop_db")
    assert (db.wait_for_restart(), db.query()) == (second, "50")
    docker("stack", "rm", "shop")
    db.deploy()
    assert (db.wait_for_restart(), db.query()) == (second, "50")
    assert "empty or older copy" in docker("service", "ps", "shop_db")
    assert WARNING in ctl("doctor")
    assert WARNING in ctl("why", "shop_db")
    assert "previous" in ctl("volume", "ls", "--node", node)
    assert "volume-moved" in docker(
        "events", "--since=1h", f"--until={int(time.time())}", "-f", "type=service"
    )

    assert "will start with" in ctl("volume", "use", "shop_data", node)
    assert (db.wait_for_restart(), db.query()) == (first, "100")
    docker("service", "scale", "-d", "shop_db=0")
    until(lambda: not lab.containers("shop_db"), "the task to stop", 60)
    db.service["deploy"] = {"replicas": 1}
    db.deploy(driver_opts={"type": "tmpfs", "device": "tmpfs"})
    assert (db.wait_for_restart(), db.query()) == (first, "100")
    findings = ctl("doctor")
    assert "VOLUME_OPTIONS_DIFFER" in findings
    assert "VOLUME_MOVED" not in findings
