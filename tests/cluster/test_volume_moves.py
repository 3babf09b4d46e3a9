"""PostgreSQL takes numbered writes while its volume moves, with a participant killed at each step in turn."""

from __future__ import annotations

import itertools
import json
import shutil
import subprocess
import sys
import time

import pytest

from devtools.hosts.images import tutorial
from swarm_agent.data.kinds.move import MOVE
from tests.cluster.network.lab import ROOT, side_by_side
from tests.cluster.network.lab import until as poll
from tests.cluster.swarm_lab import SHELL, swarm_lab

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]

MANAGERS, WORKERS = (1, 2, 3), (4, 5)
LABELS = {
    "rsync": {"swarm-agent.volume.on-drain": "move"},
    "btrfs": {"swarm-agent.volume.standbys": "1", "swarm-agent.volume.replication-interval": "10s"},
}
# Prints each row once it is committed. The connection's number keeps a lost row from being written again.
CLIENT = r"""
timeouts="connect_timeout=2 keepalives_idle=1 keepalives_interval=1 tcp_user_timeout=3000"
while /busybox sleep 0.5; do
    connection=$((connection + 1))
    echo "insert into writes values ($connection) returning *\watch 0.05" |
        psql -Atq "host=db user=postgres password=db $timeouts"
done
"""


def until(condition, what, seconds=30):
    """Polls slowly, because most conditions start a process."""
    return poll(lambda: condition() or time.sleep(0.5), what, seconds)


class Shop:
    def __init__(self, lab, folder, labels):
        self.lab = lab
        self.ids = {number: lab.node_id(number) for number in lab.hosts}
        image = next(image for image in tutorial.build() if image.name == "postgres:15")
        (folder / "postgres.tar.gz").write_bytes(image.layers[0].blob)
        side_by_side(
            lambda n: lab[n].docker("import", str(folder / "postgres.tar.gz"), "postgres:15"), {1, *WORKERS}
        )
        config = json.loads(image.config)["config"]
        db = {
            "image": "postgres:15",
            "hostname": "db",
            "command": [word.replace("$", "$$") for word in config["Cmd"]],
            "environment": [*config["Env"], "POSTGRES_PASSWORD_FILE=/etc/hostname"],
            "stop_signal": config["StopSignal"],
            "volumes": ["data:/var/lib/postgresql/data"],
            "ports": ["5432:5432"],
            "deploy": {
                "labels": labels,
                "restart_policy": {"delay": "1s"},
                "placement": {"constraints": ["node.role==worker"]},
            },
        }
        file = folder / "stack.yml"
        file.write_text(json.dumps({"version": "3.8", "services": {"db": db}, "volumes": {"data": {}}}))
        lab[1].swarm("stack", "deploy", "--resolve-image=never", "-c", str(file), "shop")
        until(
            lambda: self.query("create table writes (connection int, n serial)") == "CREATE TABLE",
            "PostgreSQL",
            180,
        )
        lab[1].docker(
            "run", "-d", "--name=client", "--network=host", f"--add-host=db:{lab[2].address}",
            f"--volume={shutil.which('busybox')}:/busybox:ro", *(f"--env={line}" for line in config["Env"]),
            "postgres:15", "sh", "-c", CLIENT,
        )  # fmt: skip

    def query(self, sql):
        for number in WORKERS:
            for container in self.list_containers(number):
                return (
                    self.lab[number]
                    .docker("exec", container, "psql", "-Upostgres", "-Atc", sql, check=False)
                    .strip()
                )
        return ""

    def list_containers(self, number):
        return self.lab[number].docker("ps", "-q", "--filter=name=shop_db").split()

    def list_acknowledged(self):
        return self.lab[1].docker("logs", "client").split()

    def inspect(self):
        return self.lab[1].get("/swarm-agent/volumes/shop_data")

    def ctl(self, *words):
        command = (sys.executable, "-m", "swarm_agent.cli", "--socket", self.lab[1].socket, *words)
        done = subprocess.run(command, capture_output=True, text=True, timeout=180, check=False, cwd=ROOT)
        output = done.stdout + done.stderr
        print("$ swarmctl", *words, f"\n{output}", flush=True)
        return output

    def is_idle(self):
        status, nodes = self.lab[1].call_api("GET", "/nodes")
        ready = status == 200 and all(node["Status"]["State"] == "ready" for node in nodes)
        return ready and not self.inspect()["Operation"] and self.lab.tasks(1, "shop_db")

    def verify(self):
        """Wait for new writes, compare the rows, and return the owner and the other worker."""
        until(self.is_idle, "the end of the operation", 180)
        before = len(self.list_acknowledged())
        until(lambda: len(self.list_acknowledged()) > before + 3, "new writes", 180)
        acknowledged = set(self.list_acknowledged())
        rows = until(lambda: "|" in (text := self.query("table writes")) and text, "the rows", 120)
        assert acknowledged - set(rows.split()) == set()
        owner = self.inspect()["OwnerID"]
        return sorted(WORKERS, key=lambda number: self.ids[number] != owner)

    def move_until(self, step, target, leader):
        """Some steps take milliseconds, so this follows the leader's log instead of polling its API."""
        with (self.lab[leader].folder / "agent.log").open() as log:
            log.seek(0, 2)
            status, response = self.lab[leader].call_api(
                "POST", "/swarm-agent/volumes/shop_data/move", {"Node": self.ids[target]}
            )
            assert status == 200, response
            text, deadline = "", time.monotonic() + 120
            while f"volume shop_data: move: {step}" not in (text := text + log.read()):
                assert time.monotonic() < deadline, self.inspect()
                time.sleep(0.002)

    def assert_one_writer(self):
        running = set()
        for event in self.lab.history("shop_db", "start", "die"):
            (running.add if event.action == "start" else running.discard)(event.container)
            assert len(running) <= 1, event
        assert running


@pytest.fixture(params=LABELS)
def shop(request, tmp_path_factory):
    folder = tmp_path_factory.mktemp("moves")
    pool_size = "1G" if request.param == "btrfs" else ""
    with swarm_lab(
        folder, (*MANAGERS, *WORKERS), engines={5: "28"}, measured=True, volumes=True, pool_size=pool_size
    ) as lab:
        lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address, "--dispatcher-heartbeat=10s")
        for number in (*MANAGERS[1:], *WORKERS):
            token = lab[1].swarm("swarm", "join-token", "-q", "manager" if number in MANAGERS else "worker")
            lab[number].swarm("swarm", "join", "--token", token.strip(), f"{lab[1].address}:2377")
        with lab.recorded():
            yield Shop(lab, folder, LABELS[request.param])


def test_move_drain_and_prune(shop):
    lab = shop.lab
    source, target = shop.verify()
    move = ("volume", "move", "shop_data", shop.ids[target])
    task = shop.list_containers(source)
    lab[target].docker("volume", "create", "shop_data")
    until(lambda: len(shop.inspect()["Copies"]) == 2, "the other volume")
    assert "already has an unrelated volume" in shop.ctl(*move)
    lab[target].docker("volume", "rm", "shop_data")
    until(lambda: len(shop.inspect()["Copies"]) == 1, "its removal")
    lab[source].docker(
        "run", "-d", "--name=intruder", "--network=none", "--volume=shop_data:/data", SHELL, "sleep", "600"
    )
    assert "intruder" in shop.ctl(*move)
    lab[source].docker("rm", "-f", "intruder")
    assert "node.role" in shop.ctl("volume", "move", "shop_data", shop.ids[1])
    assert shop.list_containers(source) == task

    assert "complete" in shop.ctl(*move)
    assert shop.verify() == [target, source]
    assert {"current", "kept", "MiB"} <= set(shop.ctl("volume", "ls").split())
    assert "shop_data" in shop.ctl("whatif", "lose", shop.ids[target])
    lab[1].swarm("node", "update", "--availability=drain", shop.ids[target])
    until(lambda: shop.inspect()["OwnerID"] == shop.ids[source], "the drain", 180)
    shop.verify()
    assert "complete" in shop.ctl("volume", "prune", "shop_data")
    assert lab[target].docker("volume", "ls", "-q") == ""
    assert "VOLUME_" not in shop.ctl("doctor")
    shop.assert_one_writer()

    lab[1].swarm("stack", "rm", "shop")
    until(lambda: not lab[1].get("/tasks"), "the task to end", 60)
    assert "complete" in shop.ctl("volume", "rm", "--force", "shop_data")
    until(lambda: not lab[1].get("/swarm-agent/volumes"), "no volume")


def test_no_acknowledged_row_is_lost_in_interrupted_moves(shop):
    lab = shop.lab
    source, target = shop.verify()
    for number, (step, role) in enumerate(itertools.product(MOVE.steps, ("source", "target", "leader"))):
        leader = lab.leader()
        victim = {"source": source, "target": target, "leader": leader}[role]
        shop.move_until(step, target, leader)
        lab[victim].kill_agent()
        if number % 2 and role != "leader":  # the whole host fails, and stays off until that is noticed
            for container in shop.list_containers(victim):
                lab[victim].docker("kill", container, check=False)
            until(lambda v=victim: lab.nodes(1)[shop.ids[v]]["Status"]["State"] == "down", "the failure", 60)
        lab[victim].start_agent()
        after = shop.verify()
        error = next(r["Error"] for r in shop.inspect()["Results"] if r["Kind"] == "move")
        print(
            f"{role} killed at {step}: {error or 'moved'}; {len(shop.list_acknowledged())} rows", flush=True
        )
        assert after == ([source, target] if error and "stays there" not in error else [target, source])
        source, target = after
    assert "complete" in shop.ctl("volume", "move", "shop_data", shop.ids[target])
    assert shop.verify() == [target, source]
    shop.assert_one_writer()
