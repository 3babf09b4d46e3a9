"""A user's root CA expires between real daemons, and the manual's steps bring the swarm back."""

import datetime
import json
import subprocess

import pytest

from devtools.hosts.shell import stretch
from tests.cluster.network.lab import run, until
from tests.cluster.swarm_lab import SHELL, swarm_lab
from tests.lib.own_roots import own_root

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-faults")]

LIFE_S = 40  # the rotation to the root must end within it
WRITER = ("sh", "-c", "echo started >> /data/starts; sleep 9999")


@pytest.fixture(scope="module")
def lab(tmp_path_factory):
    """Hosts 1 and 2 are managers, so that neither may lose the other's trust. Host 3 has a task with data."""
    with swarm_lab(tmp_path_factory.mktemp("root"), module="tests.lib.short_roots") as lab:
        lab[1].swarm("swarm", "init", "--advertise-addr", lab[1].address)
        for number, role in ((2, "manager"), (3, "worker")):
            token = lab[1].swarm("swarm", "join-token", "-q", role).strip()
            lab[number].swarm("swarm", "join", "--token", token, f"{lab[1].address}:2377")
        options = (
            "--constraint",
            "node.role==worker",
            "--mount",
            "src=data,dst=/data",
            "--stop-signal",
            "KILL",
        )
        lab[1].swarm(
            "service", "create", "-d", "--no-resolve-image", "--name", "db", *options, SHELL, *WRITER
        )
        lab.running(1, "db", 1)
        yield lab


def read_starts(lab):
    (container,) = until(lambda: lab.containers("db").get(3), "the container")
    return lab[3].docker("exec", container, "cat", "/data/starts").split()


def list_trusted(host):
    """Return the root of each node that is ready."""
    ready = [node for node in host.get("/nodes") if node["Status"]["State"] == "ready"]
    return [node["Description"]["TLSInfo"]["TrustRoot"].strip() for node in ready]


def list_codes(host):
    return [one["Code"] for one in json.loads(host.run_ctl("doctor", "--json").stdout)["Findings"]]


def test_expired_root_has_a_way_back(lab, tmp_path):
    cert, key, renewed = (tmp_path / name for name in ("ca.crt", "ca.key", "renewed.crt"))
    life = datetime.timedelta(seconds=stretch(LIFE_S))
    ends = datetime.datetime.now(datetime.UTC) + life
    for path, text in zip((cert, key), own_root(ends=ends, name="Example"), strict=True):
        path.write_text(text)
    lab[1].swarm("swarm", "ca", "--rotate", "--ca-cert", str(cert), "--ca-key", str(key))
    assert "ROOT_CA_EXPIRING" in list_codes(lab[1])
    nodes, starts = set(lab.nodes(1)), read_starts(lab)

    until(lambda: datetime.datetime.now(datetime.UTC) > ends, "the root's end", life.total_seconds())
    for host in lab.hosts.values():  # open connections outlast the root
        host.kill_agent()
    for number in (1, 2):  # the worker misses the change
        lab[number].start_agent()
    number = lab.leader()
    leader, follower = lab[number], lab[3 - number]
    until(lambda: all(n["Status"]["State"] == "down" for n in leader.get("/nodes")), "nodes to go down", 120)
    assert list_codes(leader)[0] == "ROOT_CA_EXPIRED"
    run("openssl", "x509", "-in", str(cert), "-signkey", str(key), "-days", "3650", "-out", str(renewed))
    rotate = ["swarm", "ca", "--rotate", "--detach", "--ca-cert", str(renewed), "--ca-key", str(key)]
    command = ["docker", "-H", f"unix://{follower.socket}", *rotate]
    refused = subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)
    assert "root CA has expired: run docker swarm ca --rotate on the leader" in refused.stderr
    assert leader.address in refused.stderr

    leader.swarm(*rotate)
    until(lambda: not leader.get("/swarm")["RootRotationInProgress"], "the end of the rotation", 120)
    root = leader.swarm("swarm", "ca").strip()
    assert root != cert.read_text().strip()
    assert root == renewed.read_text().strip()
    until(lambda: list_trusted(leader) == [root] * 2, "the managers", 120)
    lab[3].start_agent()
    until(lambda: list_trusted(follower) == [root] * 3, "the worker", 120)

    assert set(lab.nodes(1)) == nodes
    for host in lab.hosts.values():
        assert (host.folder / "state/certificates/swarm-root-ca.crt").read_text().strip() == root
    follower.swarm("service", "update", "--force", "--quiet", "db")
    assert len(read_starts(lab)) > len(starts), "a new task has appended to the old data"
    assert not [code for code in list_codes(leader) if code.startswith("ROOT_CA")]
