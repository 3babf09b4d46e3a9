"""A swarm of a released commit is upgraded by this one's playbooks, then restored from its backup."""

import contextlib
import http.client
import ipaddress
import re
import shlex
import shutil
import time
from pathlib import Path

import pytest
import yaml

from devtools import released
from devtools.hosts import engine, registry
from devtools.hosts.calls import calling
from devtools.hosts.hosts import ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.images import tutorial
from devtools.hosts.readme import REGISTRY
from devtools.hosts.shell import run, wait_for
from devtools.hosts.swarm import Swarm, play
from swarm_agent.objects import features
from swarm_agent.version import compute_version
from tests.lib.responses import find_losses

MANAGERS, WORKERS = (1, 2, 3), (4,)
HOSTS = MANAGERS + WORKERS
PATHS = (
    "/swarm",
    "/secrets",
    "/networks/shop_default",
    *(f"/services/shop_{s}" for s in ("app", "db", "writer")),
)
TIMEOUT_S = 1200


class Client(Swarm):
    def answer(self, number, port):
        """Binds first, so that no source port is shared between hosts: format 1 confuses such connections."""
        connection = http.client.HTTPConnection(self.hosts.address(number), port, 20, source_address=("", 0))
        try:
            connection.request("GET", "/")
            return connection.getresponse().read().decode()
        except (OSError, http.client.HTTPException) as error:
            print(time.strftime("%T"), f"request to host {number} failed: {error!r}")
            return None
        finally:
            connection.close()


def connect():
    return Client(
        HostSet(
            engine.start(), TEST_PREFIX, ipaddress.IPv4Network(TEST_SUBNET), ROOT / ".cache" / TEST_PREFIX
        )
    )


def run_playbook(swarm, name, *words, fails=False):
    directory = swarm.hosts.directory
    playbook = str(ROOT / "playbooks" / name)
    done = play(directory / "inventory", *words, playbook=playbook, cwd=directory, timeout=TIMEOUT_S)
    print(done.said)
    assert bool(done.code) == fails
    return " ".join(done.said.split())


def query(swarm, statement):
    return swarm.hosts.ssh(
        1, f"docker exec $(docker ps -qf name=shop_db) psql -U postgres -Atc '{statement}'"
    )


def read_writer_log(swarm):
    return swarm.hosts.ssh(2, "docker logs $(docker ps -qf name=shop_writer)", check=False).splitlines()


def read_objects(swarm):
    return {"job": swarm.get(1, "/services/report")["Spec"], **{path: swarm.get(1, path) for path in PATHS}}


def list_versions(swarm):
    """Of each host, the installed version and the running one."""
    pid = "$(systemctl show --property MainPID --value swarm-agent)"
    command = f"readlink /opt/swarm-agent/current; cut -d/ -f4 /proc/{pid}/cmdline"
    return {version for number in HOSTS for version in swarm.hosts.ssh(number, command).split()}


@contextlib.contextmanager
def undisturbed(swarm):
    """Fail if the block loses a request, a row, an object or a container."""

    def list_containers():
        command = "docker inspect -f '{{.Id}} {{.State.StartedAt}}' $(docker ps -qf name=shop_)"
        return [swarm.hosts.ssh(number, command) for number in HOSTS]

    def read_nodes():
        return {node["ID"]: (node["Spec"], node["Status"]["State"]) for node in swarm.nodes(1).values()}

    objects, containers, nodes = read_objects(swarm), list_containers(), read_nodes()
    earlier = len(read_writer_log(swarm))
    with calling(swarm, HOSTS, 8080) as calls:
        yield
    rows = read_writer_log(swarm)[earlier:]
    print(f"{calls.answered} requests, {len(rows)} inserts")
    assert calls.answered
    assert not calls.lost
    assert rows
    assert set(rows) - set(query(swarm, "select id from orders").split()) == set()
    assert list_containers() == containers
    assert read_nodes() == nodes
    assert list(find_losses(objects, read_objects(swarm))) == []


def install(swarm, commit):
    hosts, checkout = swarm.hosts, released.check_out(commit)
    hosts.up(HOSTS)
    images = [image for image in tutorial.build() if image.name in ("nginx:1", "postgres:15")]
    registry.fill(hosts.registry_address, hosts.ca, images)
    inventory = hosts.write_inventory(MANAGERS, WORKERS)
    done = play(inventory, cwd=checkout, collections=checkout / "collections", timeout=TIMEOUT_S)
    assert done.code == 0, done.said


def deploy(swarm):
    stack = shlex.quote(Path(__file__).with_name("stack.yml").read_text())
    swarm.docker(1, "swarm", "update", "--autolock")
    swarm.hosts.ssh(1, "printf swordfish | docker secret create password -")
    swarm.hosts.ssh(1, f"printf %s {stack} | docker stack deploy -c - shop")
    job = ("--name=report", "--mode=replicated-job", "--label=swarm-agent.schedule=* * * * *")
    swarm.docker(1, "service", "create", "--detach", *job, f"{REGISTRY}/nginx:1", "hostname")
    wait_for("the first row", lambda: read_writer_log(swarm), timeout=300, every=2)
    wait_for("the app", lambda: len(swarm.running(1, "shop_app")) == len(HOSTS), timeout=120, every=2)
    swarm.hosts.ssh(1, "swarmctl backup --key-file old.key old.backup")
    directory = swarm.hosts.directory
    run(["scp", "-F", f"{directory}/ssh/config", f"{swarm.hosts.name(1)}:old.*", str(directory)])


def check_failed_upgrade_is_rolled_back(swarm, commit):
    """The version passes the state check. It fails slowly on host 1, or with format 1, on the worker."""
    together = commit == released.FORMAT_1
    source = swarm.hosts.directory / "broken"
    shutil.copytree(ROOT / "swarm_agent", source / "swarm_agent", dirs_exist_ok=True)
    for name in ("pyproject.toml", "requirements.lock"):
        shutil.copy(ROOT / name, source)
    with (source / "swarm_agent" / "daemon.py").open("a") as file:
        host = swarm.hosts.name(4 if together else 1)
        file.write(
            f"if __name__ != '__main__' and os.uname().nodename == '{host}': "
            "os.system('sleep 20'); sys.exit('planted fault')\n"
        )
    before = list_versions(swarm)
    output = run_playbook(swarm, "site.yml", "-e", f"swarm_agent_source={source}", fails=True)
    assert "planted fault" in output
    assert ("rolled back on all hosts" if together else f"the restart has failed on {host}") in output
    assert list_versions(swarm) == before


def check_upgrade(swarm):
    def list_completed_runs():
        return set(
            re.findall(
                r"(\w+) Complete",
                swarm.docker(1, "service", "ps", "--format={{.ID}} {{.CurrentState}}", "report"),
            )
        )

    run_playbook(swarm, "upgrade.yml", "-e", "cluster_engine=false")
    runs = list_completed_runs()
    spec = swarm.get(1, "/swarm")["Spec"]
    assert (spec["Dispatcher"]["HeartbeatPeriod"], spec["Labels"]) == (5 * 10**9, {})
    assert swarm.hosts.ssh(1, "swarmctl versions").count(compute_version()) == len(HOSTS)
    assert all(version.startswith(compute_version()) for version in list_versions(swarm))
    assert swarm.get(1, "/info")["Swarm"]["FeatureLevel"] == features.latest()
    wait_for("the next scheduled run", lambda: list_completed_runs() - runs, timeout=180, every=3)


def check_downgrade_is_refused(swarm, commit):
    before = list_versions(swarm)
    words = ("--limit", swarm.hosts.name(2), "-e", f"swarm_agent_source={released.check_out(commit)}")
    assert "cannot use this host's state" in run_playbook(swarm, "site.yml", *words, fails=True)
    assert list_versions(swarm) == before


def check_readme_examples(swarm, commit):
    readme = (released.check_out(commit) / "README.md").read_text()
    (commands,) = re.findall(r"```\n(docker node ls\n.*?)```", readme, re.DOTALL)
    swarm.hosts.ssh(1, f"set -e\n{commands}", timeout=300)
    assert "v2" in swarm.answer(4, 80)
    swarm.docker(1, "service", "rm", "web")
    # The playbook's image is made available locally, and its registry must not be looked up.
    image = f"{REGISTRY}/web:v1"
    for number in HOSTS:
        swarm.hosts.ssh(number, "echo 127.0.0.1 registry.example.org >>/etc/hosts")
        swarm.hosts.ssh(number, f"docker pull {image} && docker tag {image} registry.example.org/web:1.4")
    (tasks,) = re.findall(r"```yaml\n(.*?)```", readme, re.DOTALL)
    playbook = swarm.hosts.directory / "example.yml"
    playbook.write_text(yaml.safe_dump([{"hosts": "managers[0]", "tasks": yaml.safe_load(tasks)}]))
    run_playbook(swarm, playbook)
    assert "v1" in swarm.answer(4, 80)
    swarm.docker(1, "service", "rm", "web")


def check_backup_restores(swarm):
    """On two of the hosts. Volumes are not part of a backup, and stay on the hosts."""
    objects, rows = read_objects(swarm), query(swarm, "select id from orders").split()
    for number in HOSTS[2:]:
        swarm.hosts.remove(number)
    for number in HOSTS[:2]:
        swarm.docker(number, "swarm", "leave", "--force")
    swarm.hosts.write_inventory([1], [2])
    run_playbook(swarm, "restore.yml", "-e", "cluster_backup=old.backup cluster_backup_key=old.key")
    wait_for("a new row", lambda: any(map(str.isdigit, read_writer_log(swarm))), timeout=300, every=2)
    assert set(rows) < set(query(swarm, "select id from orders").split())
    assert list(find_losses(objects, read_objects(swarm))) == []


@pytest.fixture
def swarm():
    connected = connect()
    connected.hosts.down()
    yield connected
    connected.hosts.down()


@pytest.mark.parametrize(
    "commit",
    [
        pytest.param(released.FORMAT_1, marks=pytest.mark.part("upgrade")),
        pytest.param(released.FORMAT_2, marks=pytest.mark.part("upgrade")),
    ],
)
def test_upgrade_and_restore(swarm, commit):
    if not released.is_available(commit):
        pytest.skip(f"not applicable: this checkout's history lacks {commit}")
    install(swarm, commit)
    deploy(swarm)
    with undisturbed(swarm):  # also between and after the two runs
        check_failed_upgrade_is_rolled_back(swarm, commit)
        check_upgrade(swarm)
    check_downgrade_is_refused(swarm, commit)
    check_readme_examples(swarm, commit)
    check_backup_restores(swarm)
