"""Backups of managers and a worker in S3: by a default target, and with a worker whose root is curious."""

import json
import os
import signal
import subprocess
import sys

import pytest

from devtools.hosts.images import stores, vendors
from tests.cluster import backup_programs
from tests.cluster.network.lab import until
from tests.cluster.stores.store_site import CLIENTS as CLIENTS_IMAGE
from tests.cluster.stores.store_site import StoreSite
from tests.cluster.swarm_lab import ROOT, SHELL, swarm_lab
from tests.cluster.test_postgres_layouts import DATA, IMAGES, build_image
from tests.lib.ansible_modules import run_module

pytestmark = [pytest.mark.engine, pytest.mark.host, pytest.mark.part("cluster-volumes")]

MANAGERS, WORKER = (1, 2, 3), 4
LOGIN = "\n".join(map("=".join, backup_programs.S3_LOGIN.items()))
SECRETS = {"volumes": "for-volumes", "state": "only-for-managers", "login": LOGIN}
# The dump lasts while the file "hold" exists, and is larger than one of restic's packs.
DUMP = "sh -c 'touch /data/began; while test -e /data/hold; do sleep 1; done; cat /data/rows'"

# By service: its host, and its options as a role would state them. Only PostgreSQL names its volume.
ROLES = {
    "postgres": (
        WORKER,
        {
            "env": {"POSTGRES_PASSWORD": "example"},
            "mounts": [{"type": "volume", "source": "shop_postgres", "target": DATA}],
        },
    ),
    "redis": (2, {}),
    "prometheus": (
        3,
        {
            "args": [
                "--config.file=/etc/prometheus/prometheus.yml",
                "--storage.tsdb.path=/prometheus",
                "--web.enable-remote-write-receiver",
            ]
        },
    ),
}
# By service: its client, a request that returns 7 once it is ready, and those that store, read and delete 7.
REQUESTS = {
    "postgres": (
        ("psql", "-Upostgres", "-Atc"),
        *("select 7", "create table orders as select 7 n", "select n from orders", "delete from orders"),
    ),
    "redis": (("sh", "-c", "redis-cli $0"), "echo 7", "set order 7", "get order", "del order"),
}


class Site:
    def __init__(self, lab, location):
        self.lab, self.location = lab, location

    def create(self, name, host, **labels):
        labels = {"target": "offsite", **labels}
        words = [f"--label=swarm-agent.volume.backup.{key}={value}" for key, value in labels.items()]
        words += [f"--constraint=node.id=={self.lab.node_id(host)}", f"--mount=src={name}_data,dst=/data"]
        words += ["--no-resolve-image", "--stop-grace-period=0s", SHELL, "sleep", "86400"]
        self.lab[1].swarm("service", "create", "--detach", f"--name={name}", *words)
        self.lab.running(1, name, 1, 180)

    def declare_target(self, capsys, **more):
        target = {"secret": "volumes", "env_secret": "login", "state_secret": "state", "schedule": "@yearly"}
        targets = {"offsite": target | {"repository": self.location, **more}}
        result = run_module(capsys, self.lab[1].socket, "swarm_settings", backup_targets=targets)
        assert not result.get("failed"), result

    def query(self, name, request):
        host, (client, probe, *_) = self.lab[ROLES[name][0]], REQUESTS[name]

        def run(text):
            found = self.lab.containers(f"shop_{name}").get(ROLES[name][0])
            return found and host.docker("exec", found[0], *client, text, check=False).strip()

        until(lambda: run(probe) == "7", name, 180)
        return run(request)

    def run_in_blog(self, script):
        (container,) = self.lab[WORKER].docker("ps", "-q", "--filter=name=blog").split()
        return self.lab[WORKER].docker("exec", container, "sh", "-c", script)

    def list_backups(self, name):
        """Read the storage directly."""
        password = SECRETS["state" if name == "_swarm" else "volumes"]
        argv = ("restic", "--no-cache", "--no-lock", f"--repo={self.location}/{name}", "list", "snapshots")
        environment = os.environ | backup_programs.S3_LOGIN | {"RESTIC_PASSWORD": password}
        return set(self.lab._router.run(*argv, env=environment).split())


@pytest.fixture(scope="module")
def shared_site(tmp_path_factory):
    tmp_path = tmp_path_factory.mktemp("storage")
    with (
        swarm_lab(tmp_path_factory.mktemp("relay"), (*MANAGERS, WORKER), engines={}, volumes=True) as lab,
        backup_programs.serve_s3(tmp_path / "s3", "10.92.0.254", lab._router.enter) as location,
    ):
        first = lab[1]
        lab[WORKER].kill_agent(signal.SIGTERM)
        lab[WORKER].start_agent(module="tests.cluster.curious_worker")
        first.swarm("swarm", "init", "--advertise-addr", first.address)
        for number in (*MANAGERS[1:], WORKER):
            token = first.swarm("swarm", "join-token", "-q", "worker" if number == WORKER else "manager")
            lab[number].swarm("swarm", "join", "--token", token.strip(), first.address)
        for name, text in SECRETS.items():
            first.swarm("secret", "create", name, "-", input=text)
        yield Site(lab, location)


@pytest.fixture
def site(shared_site, capsys):
    shared_site.declare_target(capsys)
    yield shared_site
    if ids := shared_site.lab[1].swarm("service", "ls", "-q").split():
        shared_site.lab[1].swarm("service", "rm", *ids)


def create_roles(lab, capsys):
    images = {image.name.removesuffix(":latest"): image for image in (*vendors.build(), *stores.build())}
    images["postgres"] = build_image(*IMAGES["flat"])
    lab[ROLES["prometheus"][0]].load_image(f"{CLIENTS_IMAGE}:latest", images["clients"])
    for name, (host, options) in ROLES.items():
        lab[host].load_image(f"images.test/{name}:latest", images[name])
        result = run_module(
            capsys,
            lab[1].socket,
            "swarm_service",
            name=f"shop_{name}",
            image=f"images.test/{name}",
            resolve_image="never",
            placement={"constraints": [f"node.id=={lab.node_id(host)}"]},
            **options,
        )
        assert not result.get("failed"), result


@pytest.mark.timeout(900)
def test_default_target_gives_roles_restorable_backups(site, capsys, tmp_path):
    lab, shop = site.lab, StoreSite(site.lab, tmp_path)
    create_roles(lab, capsys)
    for name, (_, _, store, _, _) in REQUESTS.items():
        site.query(name, store)
    with shop.writing("prometheus", "prometheus"):
        pass

    def observe():
        specs = {one["ID"]: one["Spec"] for one in lab[1].get("/services")}
        return specs, [lab.containers(f"shop_{name}") for name in ROLES]

    def list_backed_up():
        volumes = [one for one in lab[1].get("/swarm-agent/volumes") if one["Name"].startswith("shop_")]
        done = [one["Name"] for one in volumes if one["LastBackup"] and not one["Operation"]]
        return len(done) == len(ROLES) and done

    before = observe()
    site.declare_target(capsys, default=True, verify="off")
    names = until(list_backed_up, "the first backups", 400)
    assert observe() == before
    assert all(map(site.list_backups, names))
    assert "dump" in lab[1].ctl("volume", "files", "shop_postgres").split()
    assert "has no backup" not in lab[1].run_ctl("doctor").stdout

    for name, (*_, read, delete) in REQUESTS.items():
        site.query(name, delete)
        assert site.query(name, read) == ""
    samples = shop.read("prometheus", "prometheus")  # it then writes more, which the restore has to undo
    assert samples >= {0, 1, 2}
    result = run_module(capsys, lab[1].socket, "swarm_volume_restore", replace=True)
    assert sorted(result.get("volumes", ())) == sorted(names), result
    assert {name: site.query(name, one[3]) for name, one in REQUESTS.items()} == dict.fromkeys(REQUESTS, "7")
    assert shop.read("prometheus", "prometheus") == samples


def test_worker_reaches_only_its_own_backups_and_outlasts_the_leader(site):
    lab, worker = site.lab, site.lab[WORKER]
    site.create("payroll", 2, consistency="stop")
    site.create("blog", WORKER, consistency="dump", command=DUMP, **{"restore-command": "sh -c 'cat >rows'"})
    lab[1].ctl("volume", "backup", "payroll_data")
    lab[1].ctl("backup")
    before = {name: site.list_backups(name) for name in ("payroll_data", "_swarm")}
    assert all(before.values())

    digest = site.run_in_blog(
        "busybox head -c 20000000 /dev/urandom >/data/rows; touch /data/hold; busybox md5sum /data/rows"
    )
    leader = lab.leader()
    other = lab[next(number for number in MANAGERS if number != leader)]
    site.run_in_blog("rm -f /data/began")
    other.run_ctl("volume", "backup", "blog_data", "--detach")
    until(lambda: "began" in site.run_in_blog("echo /data/*"), "the dump", 120)
    argv = [
        sys.executable,
        "-m",
        "tests.cluster.curious_worker",
        "try",
        worker.folder / "agent.toml",
        *before,
    ]
    found = json.loads(
        subprocess.check_output([*worker.space.enter, *argv], env=os.environ | {"PYTHONPATH": str(ROOT)})
    )
    assert found["own"] == "200"
    assert set(found["relayed"]) == {"PermissionDenied"}
    assert set(found["direct"]) == {403}
    assert found["password"] == SECRETS["volumes"]
    everything = b"".join(
        path.read_bytes() for path in (worker.folder / "state").rglob("*") if path.is_file()
    )
    assert not [
        text for text in (SECRETS["state"], *backup_programs.S3_LOGIN.values()) if text.encode() in everything
    ]
    assert all(site.list_backups(name) >= ids for name, ids in before.items())

    lab[leader].kill_agent()
    site.run_in_blog("rm /data/hold")

    def read_result():
        volume = other.call_api("GET", "/swarm-agent/volumes/blog_data")[1]
        return volume.get("LastBackup") and not volume["Operation"] and volume["LastBackup"]

    assert until(read_result, "the backup", 240)["Size"] == 20_000_000
    lab[leader].start_agent()
    site.run_in_blog("rm /data/rows")
    other.ctl("volume", "restore", "blog_data", "--yes")
    lab.running(1, "blog", 1, 120)
    assert site.run_in_blog("busybox md5sum /data/rows") == digest
