"""A replicated PostgreSQL takes numbered writes through planned moves and the loss of its host."""

import re

import pytest

from devtools.hosts.images import tutorial
from tests.cluster.ledger import Ledger, form_swarm
from tests.cluster.network.lab import until
from tests.cluster.swarm_lab import swarm_lab

pytestmark = [
    pytest.mark.engine,
    pytest.mark.host,
    pytest.mark.part("cluster-volumes"),
    pytest.mark.usefixtures("cleanup"),
]

REPLICATED = {"volume.standbys": "1", "volume.replication-interval": "3s"}
AUTOMATIC = {
    **REPLICATED,
    "singleton": "strict",
    "volume.failover": "auto",
    "volume.failover.grace-period": "1s",
    "volume.failover.max-loss": "2m",
}


@pytest.fixture(scope="module")
def image():
    return next(image for image in tutorial.build() if image.name == "postgres:15")


@pytest.fixture(scope="module")
def lab(tmp_path_factory, image):
    with swarm_lab(tmp_path_factory.mktemp("replication"), pool_size="2G") as lab:
        form_swarm(lab, image, "--dispatcher-heartbeat=10s")
        yield lab


def test_adoption_and_planned_moves_lose_no_row(lab, image):
    db = Ledger(lab, image, "planned")
    db.deploy({})
    first, second = db.list_roles()
    with db.writing():
        db.wait_for_writes(first)
        db.deploy(REPLICATED)
        db.wait_for_snapshot()
        db.move(second)
        db.wait_for_writes(second)
        lab[1].swarm("node", "update", "--availability=drain", db.ids[second])
        db.wait_for_writes(first)
    assert db.list_missing() == []
    assert db.list_writers() == [first, second, first]
    assert db.inspect()["Warnings"] == []

    lab[1].swarm("stack", "rm", db.stack)
    until(lambda: not lab[first].docker("ps", "-aq"), "the containers to be removed", 60)
    lab[1].ctl("volume", "rm", "--force", db.volume)
    for host in (lab[first], lab[second]):
        assert db.volume not in host.space.run("btrfs", "subvolume", "list", str(host.folder / "pool"))
        assert db.volume not in host.docker("volume", "ls")


def test_disconnected_owner_loses_only_the_reported_window_and_keeps_those_rows(lab, image):
    db = Ledger(lab, image, "partition")
    db.deploy(AUTOMATIC)
    old, new = db.list_roles()
    with db.writing():
        db.wait_for_writes(old)
        db.wait_for_snapshot()
        lab.cut(old)
        until(lambda: not db.inspect()["OwnerAvailable"], "the loss of the owner", 60)
        snapshot_at = db.get_snapshot_time()
        db.wait_for_writes(new)
        missing = db.list_missing()
        window = db.get_result("failover")["LossSeconds"]
        assert snapshot_at <= missing[0].acknowledged_at
        assert missing[-1].acknowledged_at <= snapshot_at + window

        db.revive(old)
        db.wait_for_snapshot()
        db.move(old)
        db.wait_for_writes(old)
    assert db.list_missing() == missing
    assert db.list_writers() == [old, new, old]

    lab[1].ctl("volume", "prune", db.volume)
    (kept,) = db.inspect()["Kept"]
    assert (kept["Reason"], kept["NodeID"]) == ("diverged", db.ids[old])
    script = (
        "busybox cp -a /kept /tmp/data; busybox rm /tmp/data/postmaster.pid; "
        "echo 'select number from ledger' | /usr/lib/postgresql/15/bin/postgres --single -D /tmp/data"
    )
    options = ("--rm", "--net=none", "--user=postgres", f"--volume={kept['Name']}:/kept:ro")
    output = lab[old].docker("run", *options, image.name, "sh", "-ec", script)
    assert {row.number for row in missing} <= set(map(int, re.findall(r'number = "(\d+)"', output)))


def build_uploader(image, labels, replicas, *volumes):
    """Return a service whose tasks each append their host names to a file in every volume."""
    appends = "; ".join(f"echo $$name >>/{volume}/names" for volume in volumes)
    script = f"trap exit TERM; read name </etc/hostname; while :; do {appends}; sleep 0.05; done"
    return {
        "image": image.name,
        "hostname": "{{.Task.ID}}",  # a replica with data would keep its name
        "command": ["sh", "-c", script],
        "volumes": [f"{volume}:/{volume}" for volume in volumes],
        "deploy": {
            "replicas": replicas,
            "labels": {f"swarm-agent.{key}": value for key, value in labels.items()},
        },
    }


@pytest.fixture
def three_managers(lab):
    """A standby group needs them."""
    workers = [lab.node_id(number) for number in lab.hosts if number != 1]

    def count_managers():
        statuses = (node.get("ManagerStatus") or {} for node in lab.nodes(1).values())
        return sum(status.get("Reachability") == "reachable" for status in statuses)

    lab[1].swarm("node", "promote", *workers)
    until(lambda: count_managers() == 3, "three managers", 60)
    yield
    for count, node_id in zip((2, 1), workers, strict=True):
        until(lambda count=count: count_managers() == count + 1, "the managers", 60)
        lab[1].swarm("node", "demote", node_id)
    until(lambda: count_managers() == 1, "one manager", 60)


@pytest.mark.usefixtures("three_managers")
def test_database_and_shared_uploads_enter_the_pool_move_and_fail_over_together(lab, image):
    def deploy(labels):
        web = build_uploader(image, labels | {"depends-on": "db:healthy"}, 2, "uploads")
        opt_out = {"no-standby": "cache"} if "standby-group" in labels else {}
        worker = build_uploader(image, labels | opt_out, 1, "uploads", "cache")
        for service in (web, worker):
            service["deploy"]["placement"] = {"constraints": [db.constraint]}
        db.deploy(labels, others={"web": web, "worker": worker})

    def count_names(host, volume):
        mount = f"--volume=group_{volume}:/read:ro"
        command = ("run", "--rm", "--net=none", mount, image.name, "busybox", "cat", "/read/names")
        return len(set(lab[host].docker(*command, check=False).split()))

    def await_tasks(host, names):
        until(lambda: len(lab[host].docker("ps", "-qf", "name=group_").split()) == 4, "all tasks", 120)
        until(lambda: count_names(host, "uploads") == names, f"the uploads of {names} tasks", 60)

    db = Ledger(lab, image, "group")
    db.constraint = f"node.id!={lab.node_id(1)}"
    deploy({"volume.on-drain": "move"})
    first, second = db.list_roles()
    until(lambda: "group_uploads" in lab[1].ctl("volume", "ls"), "the uploads", 60)
    lab[1].ctl("volume", "move", "group_uploads", db.ids[first])
    with db.writing():
        db.wait_for_writes(first)
        labels = {key: value for key, value in AUTOMATIC.items() if key != "singleton"}
        deploy(labels | {"standby-group": "site"})
        db.wait_for_snapshot()
        until(lambda: len(lab[first].docker("ps", "-qf", "name=group_").split()) == 4, "all tasks", 120)
        db.wait_for_snapshot()
        names = count_names(first, "uploads")
        db.move(second)
        await_tasks(second, names + 3)
        db.wait_for_writes(second)
        assert db.list_missing() == []
        assert count_names(second, "cache") > 1

        db.wait_for_snapshot()
        lab.cut(second)
        db.wait_for_writes(first)
        await_tasks(first, names + 6)
        assert count_names(first, "cache") == 1
        assert not lab[second].docker("ps", "-qf", "name=group_")
        db.revive(second)
    assert db.list_writers() == [first, second, first]


def test_loss_beyond_max_loss_waits_for_the_operator(lab, image):
    db = Ledger(lab, image, "beyond")
    db.deploy({**AUTOMATIC, "volume.failover.max-loss": "16s"})
    old, new = db.list_roles()
    with db.writing():
        db.wait_for_writes(old)
        db.wait_for_snapshot()
        db.crash(new)
        until(lambda: db.inspect()["Standbys"][0]["LagSeconds"] > 16, "the standby to fall behind", 60)
        snapshot_at = db.get_snapshot_time()
        db.crash(old)
        db.revive(new)
        until(lambda: any(r["Kind"] == "failover" for r in db.inspect()["Results"]), "the refusal", 90)
        advice = r"exceed max-loss.* swarmctl (volume failover \S+ --accept-loss \w+)"
        command = until(lambda: re.search(advice, lab[1].ctl("why", db.service, check=False)), "advice", 60)
        assert db.find_host() is None
        assert db.volume not in lab[new].docker("volume", "ls")
        lab[1].ctl(*command[1].split())
        db.wait_for_writes(new)
    missing = db.list_missing()
    assert snapshot_at <= missing[0].acknowledged_at
    assert missing[-1].acknowledged_at <= snapshot_at + db.get_result("failover")["LossSeconds"]
    assert db.list_writers() == [old, new]


def test_task_waits_for_a_pool_that_is_not_mounted(lab, image):
    db = Ledger(lab, image, "unmounted")
    db.deploy(REPLICATED)
    owner, _ = db.list_roles()
    pool = str(lab[owner].folder / "pool")
    with db.writing():
        db.wait_for_writes(owner)
        lab[owner].space.run("mount", "-t", "tmpfs", "tmpfs", pool)
        try:
            lab[owner].docker("kill", db.find_container(owner))
            tasks = ("service", "ps", "--no-trunc", db.service)
            until(lambda: "whose pool is not mounted" in lab[1].swarm(*tasks), "the task's error", 60)
            assert db.find_host() is None
        finally:
            lab[owner].space.run("umount", pool)
        db.wait_for_writes(owner)
    assert db.list_missing() == []
