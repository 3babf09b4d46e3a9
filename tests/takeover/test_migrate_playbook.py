"""migrate.yml moves a real three-host Docker Swarm here, back and here again.

Each test has its own swarm, because a migration can be finished only once. Both mix Engine 20.10 and 28.
"""

import contextlib
import itertools
import json
import os
import signal
import time

import pytest

from devtools.hosts.shell import wait_for
from tests.takeover.migration_lab import JOBS, LOGIN, NEW, OLD, SERVICE, MigrationLab

pytestmark = pytest.mark.part("takeover")

MARGIN_S = 5
MOVES = (("switch", NEW, OLD), ("back", OLD, NEW), ("switch", NEW, OLD))


@pytest.fixture
def lab():
    lab = MigrationLab()
    lab.hosts.down()
    yield lab
    lab.hosts.down()


def install(lab):
    assert "BLOCKED by registry-credentials:ops_echo" in lab.run("check")
    assert not any(lab.on_all("ls -d /opt/swarm-agent /tmp/swarm-takeover-* 2>/dev/null || true"))
    lab.run("install")
    lab.ssh(f"echo demo-password | swarmctl registry {LOGIN}")


def check_side(lab, active, parked):
    lab.wait_converged(active)
    assert len(lab.count_tasks(active)) == 11
    assert set(lab.count_tasks(parked).values()) == {(0, 0)}


@contextlib.contextmanager
def preserving_data(lab):
    """Inserts rows meanwhile. Afterwards checks rows, volumes, secrets, jobs and the assigned port."""
    list_volumes = f"docker -H unix://{OLD} volume ls -q"
    volumes, ports = lab.on_all(list_volumes), lab.get(OLD, "/services/ops_status")["Endpoint"]["Ports"]
    lab.execute("shop_db", "psql -U postgres -c 'create table if not exists kept as select 42'")
    with lab.load(lab.numbers, 8082, 0.4) as responses:
        yield responses
    rows = [body for _, body in responses if body.isdigit()]
    print(f"{len(rows)} rows acknowledged")
    assert len(rows) == len(set(rows)) > 0
    assert set(rows) <= set(lab.execute("orders_db", "psql -U postgres -Atc 'table orders'").split())
    assert lab.execute("shop_db", "psql -U postgres -Atc 'table kept'") == "42"
    assert lab.on_all(list_volumes) == volumes
    writers = " ".join(
        lab.on_all("find /var/lib/docker/volumes -path '*ledger-*/log' -exec uniq {} ';'")
    ).split()
    assert len(writers) == len(set(writers)) >= 2 * (len(MOVES) + 1)
    assert lab.get(NEW, "/services/ops_status")["Endpoint"]["Ports"] == ports
    assert lab.fetch(1, ports[0]["PublishedPort"]).startswith("nginx on ")
    (version,) = lab.get(NEW, "/swarm-agent/secrets/unused/versions")
    assert version["Digest"] == "sha256:" + lab.ssh("sha256sum unused").split()[0]
    password = lab.execute("orders_db", "cat /run/secrets/password")
    places = "/var/lib/swarm-agent /var/lib/docker/containers /var/log /run/log /tmp /root"
    patterns = f"-e '{password}' -e $(echo '{password}' | base64)"
    assert not any(
        lab.on_all(f"find {places} -xdev -type f -exec grep -lF {patterns} {{}} + 2>/dev/null || true")
    )


def check_finished(lab):
    assert {lab.get(OLD, "/info", n)["Swarm"]["LocalNodeState"] for n in lab.numbers} == {"inactive"}
    assert not any(lab.on_all("grep guest /etc/swarm-agent/agent.toml; docker images -q '*secret-reader'"))
    assert lab.get(NEW, "/swarm")["Spec"]["Orchestration"]["TaskHistoryRetentionLimit"] == 3
    lab.wait_converged(NEW)
    wait_for("Traefik", lambda: lab.fetch(1, 80).startswith("nginx on "), timeout=90, every=1)
    containers = lab.list_containers()
    lab.deploy(NEW)
    time.sleep(10)  # nothing must happen
    assert lab.list_containers() == containers
    jobs = {lab.get(NEW, f"/services/{name}")["ID"] for name in JOBS}
    assert not any(task.get("NodeID") for task in lab.get(NEW, "/tasks") if task["ServiceID"] in jobs)


def check_encrypted(lab):
    """Under load, only WireGuard's packets pass between the hosts, and none of VXLAN."""
    capture = "timeout 60 tcpdump -qtnni eth0 -c 200 udp dst port 4789 or udp dst port 7947 2>/dev/null"
    ports = lab.ssh(f"{capture} | grep -oE '[0-9]+: UDP'").splitlines()
    assert ports == ["7947: UDP"] * 200


def read_events(lab, since):
    events = [json.loads(line) for text in lab.on_all("cat events") for line in text.splitlines()]
    return [event for event in events if event["timeNano"] / 1e9 > since]


def measure_overhead(events, responses, since):
    """The longest time without a new row, less the database's own stop and start."""
    own_events = [event for event in events if event["Actor"]["Attributes"].get(SERVICE) == "orders_db"]
    assert [event["Action"] for event in own_events].count("start") == 1
    at = {event["Action"]: event["timeNano"] / 1e9 for event in reversed(own_events)}
    assert at["die"] < at["create"]
    own = at["die"] - at["kill"] + at["health_status: healthy"] - at["create"]
    times = sorted([since, time.time(), *(t for t, body in responses if t > since and body.isdigit())])
    start, end = max(itertools.pairwise(times), key=lambda pair: pair[1] - pair[0])
    timeline = {action: round(moment - start, 1) for action, moment in reversed(at.items())}
    print(f"outage {end - start:.1f} s, of which stop and start {own:.1f} s: {timeline}")
    return end - start - own


def move_under_load(lab):
    actions = " ".join(
        f"-f event={name}" for name in ("kill", "die", "create", "start", "health_status", "pull")
    )
    lab.on_all(f"setsid -f docker events {actions} --format '{{{{json .}}}}' >events 2>/dev/null")
    overheads = []
    with (
        preserving_data(lab) as inserts,
        lab.load(lab.numbers, 8081, 0.04) as site,
        lab.load(lab.numbers[-1:], 8083, 0.1) as echo,
    ):
        lab.run("import", overlap="ops_echo")
        containers = lab.list_containers()
        assert "would move shop" in lab.run("switch", "--check", groups="all")
        assert lab.list_containers() == containers
        for step, active, parked in MOVES:
            since = time.time()
            lab.run(step, groups="all")
            check_side(lab, active, parked)
            overheads.append(measure_overhead(read_events(lab, since), inserts, since))
        containers = lab.list_containers()
        lab.run("finish")
        assert lab.list_containers() == containers
        assert [event for event in read_events(lab, 0) if event["Action"] == "pull"] == []
        check_finished(lab)
        check_encrypted(lab)
    print(f"{len(site + echo)} requests to groups that overlap")
    assert [(time.ctime(at), body) for at, body in site + echo if body.startswith("failed")] == []
    assert max(overheads) <= MARGIN_S


def test_swarm_is_moved_under_load(lab):
    lab.create(("engine28", "bookworm", "bookworm"), managers=1)
    install(lab)
    move_under_load(lab)


def find_leader(lab, side):
    (name,) = (
        node["Description"]["Hostname"]
        for node in lab.get(side, "/nodes")
        if node.get("ManagerStatus", {}).get("Leader")
    )
    return int(name.rpartition("-")[2])


def interrupt(lab, step, kills, **options):
    """``kills``: victims, each with the progress line at which the step is held and the victim killed."""
    leaders = {"docker": find_leader(lab, OLD), "swarm-agent": find_leader(lab, NEW)}
    lab.ssh("rm -rf /tmp/swarm-takeover-*")

    def kill(playbook):
        pid = ""
        for victim, line in kills.items():
            pid = lab.ssh(f"python3 stacks/hold_step.py '{line}' {pid}")
            print(f"killing {victim} in {step} at {line!r}")
            if victim == "playbook":
                os.killpg(playbook.pid, signal.SIGKILL)
                lab.ssh(f"kill -KILL {pid}")
                return
            lab.ssh(f"systemctl kill --kill-whom=main --signal=KILL {victim}", leaders[victim])
        lab.ssh(f"kill -CONT {pid}")

    lab.play(step, meanwhile=kill, **options)
    lab.on_all("systemctl reset-failed; systemctl start docker swarm-agent")
    for side in (NEW,) if step == "finish" else (NEW, OLD):
        wait_settled(lab, side)


def wait_settled(lab, side):
    def is_settled():
        ready = all(node["Status"]["State"] == "ready" for node in lab.get(side, "/nodes"))
        counts = lab.count_tasks(side)
        return ready and all(running == desired for running, desired in counts.values())

    wait_for(f"nodes and tasks at {side}", is_settled, timeout=300, every=2)


def check_groups(lab):
    report = lab.hosts.directory / "report.json"
    lab.run("check", report=str(report))
    return json.loads(report.read_text())["Groups"]


def move_with_kills(lab):
    with preserving_data(lab):
        groups = check_groups(lab)
        interrupt(lab, "check", dict.fromkeys(("swarm-agent", "docker", "playbook"), "looking up images"))
        assert check_groups(lab) == groups != []
        interrupt(lab, "import", {"playbook": "create network"})
        interrupt(lab, "import", {"docker": "copy secret", "swarm-agent": "create service ops_status"})
        lab.run("import")
        for step, active, parked in MOVES[:2]:
            interrupt(lab, step, {"playbook": "starting orders_db"}, groups="orders")
            interrupt(lab, step, {"swarm-agent": "stopping ops_ledger"}, groups="orders,ops_ledger")
            interrupt(lab, step, {"docker": "stopping shop_prometheus"}, groups="shop")
            lab.run(step, groups="all")
            check_side(lab, active, parked)
        lab.run("switch", groups="all")
        check_side(lab, NEW, OLD)
        kills = {"docker": "remove", "swarm-agent": "remove.*remove", "playbook": "remove.*remove.*remove"}
        interrupt(lab, "finish", kills)
        lab.run("finish")
        check_finished(lab)


def test_interrupted_steps_give_the_same_result(lab):
    # A killed engine loses its tasks, and Docker Swarm itself would restart them away from their data.
    lab.data_nodes = "node.labels.db==true"
    lab.create(("bookworm", "engine28", "engine28"), managers=3)
    install(lab)
    move_with_kills(lab)
