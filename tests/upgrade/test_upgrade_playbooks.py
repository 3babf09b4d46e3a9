"""A swarm of a released commit is upgraded by this one's playbooks, then restored from its backup."""

import contextlib
import dataclasses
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
from devtools.hosts import engine, registry, releases
from devtools.hosts.calls import calling
from devtools.hosts.hosts import ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.images import tutorial
from devtools.hosts.readme import REGISTRY
from devtools.hosts.shell import run, wait_for
from devtools.hosts.swarm import Swarm, play
from swarm_agent.core.objects import features
from swarm_agent.version import compute_version
from tests.lib.responses import find_losses

pytestmark = pytest.mark.part("upgrade")

SERVICES = ("shop_app", "shop_db", "shop_writer")
PATHS = ("/swarm", "/secrets", "/networks/shop_default", *(f"/services/{name}" for name in SERVICES))
TIMEOUT_S = 1200


@dataclasses.dataclass(frozen=True)
class ReleasedSwarm(Swarm):
    commit: str
    numbers: range  # the last host is a worker, and the others are managers

    @property
    def checkout(self):
        return released.check_out(self.commit)

    @property
    def logs(self):
        return ROOT / ".cache" / "logs" / "upgrade" / self.commit

    def request(self, number, port):
        """Binds first, so that no source port is shared between hosts: format 1 confuses such connections."""
        connection = http.client.HTTPConnection(self.hosts.address(number), port, 20, source_address=("", 0))
        try:
            connection.request("GET", "/")
            return connection.getresponse().read().decode()
        finally:
            connection.close()


def save_output(swarm, name, output):
    with (swarm.logs / "ansible.log").open("a") as log:
        print(output, time.strftime("%T"), f"{name} has ended", file=log)


def run_playbook(swarm, name, *words, fails=False):
    directory = swarm.hosts.directory
    playbook = str(ROOT / "playbooks" / name)
    done = play(directory / "inventory", *words, playbook=playbook, cwd=directory, timeout=TIMEOUT_S)
    save_output(swarm, name, done.said)
    assert bool(done.code) == fails, done.said
    return " ".join(done.said.split())


def run_released_playbook(swarm, name, *words):
    inventory, checkout = swarm.hosts.directory / "inventory", swarm.checkout
    collections = checkout / "collections"
    done = play(inventory, *words, playbook=name, cwd=checkout, collections=collections, timeout=TIMEOUT_S)
    save_output(swarm, f"{name} of {swarm.commit}", done.said)
    assert done.code == 0, done.said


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
    return {version for number in swarm.numbers for version in swarm.hosts.ssh(number, command).split()}


@contextlib.contextmanager
def undisturbed(swarm):
    """Fail if the block loses a request, a row, an object or a container."""

    def list_containers():
        command = "docker inspect -f '{{.Id}} {{.State.StartedAt}}' $(docker ps -qf name=shop_)"
        return [swarm.hosts.ssh(number, command) for number in swarm.numbers]

    def read_nodes():
        return {node["ID"]: (node["Spec"], node["Status"]["State"]) for node in swarm.nodes(1).values()}

    objects, containers, nodes = read_objects(swarm), list_containers(), read_nodes()
    earlier = len(read_writer_log(swarm))
    with calling(swarm, swarm.numbers, 8080) as calls:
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


@contextlib.contextmanager
def released_swarm(commit, size):
    """Install the hosts with the commit's own site.yml, and deploy the stack."""
    images = [image for image in tutorial.build() if image.name in ("nginx:1", "postgres:15")]
    with released_hosts(commit, size, images) as swarm:
        run_released_playbook(swarm, "site.yml")
        deploy(swarm)
        yield swarm


@contextlib.contextmanager
def released_hosts(commit, size, images):
    """Start blank hosts for the commit, with their inventory and a registry of these images."""
    if not released.is_available(commit):
        pytest.skip(f"not applicable: this checkout's history lacks {commit}")
    subnet, numbers = ipaddress.IPv4Network(TEST_SUBNET), range(1, size + 1)
    hosts = HostSet(engine.start(), TEST_PREFIX, subnet, ROOT / ".cache" / TEST_PREFIX)
    swarm = ReleasedSwarm(hosts, commit, numbers)
    shutil.rmtree(swarm.logs, ignore_errors=True)
    swarm.logs.mkdir(parents=True)
    hosts.down()
    try:
        hosts.up(numbers)
        if commit in released.WITHOUT_GATEWAY:
            install_unpatched_engine(hosts, numbers)
        registry.fill(hosts.registry_address, hosts.ca, images)
        hosts.write_inventory(numbers[:-1], numbers[-1:])
        yield swarm
    finally:
        save_journals(swarm)
        hosts.down()


def install_unpatched_engine(hosts, numbers):
    for number in numbers:
        hosts.engine.docker("cp", str(releases.fetch_unpatched_daemon()), f"{hosts.name(number)}:/root")
        hosts.ssh(number, "mv /root/dockerd /usr/sbin && systemctl try-restart docker")


def save_journals(swarm):
    for name in swarm.hosts.running():
        journal = swarm.hosts.engine.docker("exec", name, "journalctl", check=False)
        (swarm.logs / f"{name}.log").write_text(journal)


def deploy(swarm):
    stack = shlex.quote(Path(__file__).with_name("stack.yml").read_text())
    swarm.docker(1, "swarm", "update", "--autolock")
    swarm.hosts.ssh(1, "printf swordfish | docker secret create password -")
    swarm.hosts.ssh(1, f"printf %s {stack} | docker stack deploy -c - shop")
    job = ("--name=report", "--mode=replicated-job", "--label=swarm-agent.schedule=* * * * *")
    swarm.docker(1, "service", "create", "--detach", *job, f"{REGISTRY}/nginx:1", "hostname")
    wait_for("the first row", lambda: read_writer_log(swarm), timeout=300, every=2)
    wait_for("the app", lambda: len(swarm.running(1, "shop_app")) == len(swarm.numbers), timeout=120, every=2)


def fetch_backup(swarm):
    swarm.hosts.ssh(1, "swarmctl backup --key-file old.key old.backup")
    directory = swarm.hosts.directory
    run(["scp", "-F", f"{directory}/ssh/config", f"{swarm.hosts.name(1)}:old.*", str(directory)])


def check_failed_upgrade_is_rolled_back(swarm):
    """It loads, and passes the state check. It fails slowly on host 1, or with format 1, on the worker."""
    together = swarm.commit == released.FORMAT_1
    source = swarm.hosts.directory / "broken"
    shutil.copytree(ROOT / "swarm_agent", source / "swarm_agent", dirs_exist_ok=True)
    for name in ("pyproject.toml", "requirements.lock"):
        shutil.copy(ROOT / name, source)
    with (source / "swarm_agent" / "daemon.py").open("a") as file:
        host = swarm.hosts.name(4 if together else 1)
        file.write(
            "import os\n"
            f"if sys.argv[0].endswith('/bin/swarm-agent') and os.uname().nodename == '{host}': "
            "os.system('sleep 20'); sys.exit('planted fault')\n"
        )
    before = list_versions(swarm)
    output = run_playbook(swarm, "site.yml", "-e", f"swarm_agent_source={source}", fails=True)
    assert "planted fault" in output
    assert ("rolled back on all hosts" if together else f"the restart has failed on {host}") in output
    assert list_versions(swarm) == before


def check_upgrade(swarm, *, previews=False):
    """``previews``: also run it in check mode, and require both runs to name the database."""
    for mode in (["--check"], []) if previews else ([],):
        output = run_playbook(swarm, "upgrade.yml", "-e", "cluster_engine=false", *mode)
        if previews:
            assert re.search(r"shop_db: volume \S+shop_db", output)
            assert "cannot list the" not in output
    spec = swarm.get(1, "/swarm")["Spec"]
    assert (spec["Dispatcher"]["HeartbeatPeriod"], spec["Labels"]) == (5 * 10**9, {})
    assert swarm.hosts.ssh(1, "swarmctl versions").count(compute_version()) == len(swarm.numbers)
    assert all(version.startswith(compute_version()) for version in list_versions(swarm))
    assert swarm.get(1, "/info")["Swarm"]["FeatureLevel"] == features.latest()
    assert swarm.get(1, "/swarm-agent/encryption")["State"] == "on"


def list_completed_runs(swarm):
    tasks = swarm.docker(1, "service", "ps", "--format={{.ID}} {{.CurrentState}}", "report")
    return set(re.findall(r"(\w+) Complete", tasks))


def check_downgrade_is_refused(swarm):
    before = list_versions(swarm)
    words = ("--limit", swarm.hosts.name(2), "-e", f"swarm_agent_source={swarm.checkout}")
    assert "cannot use this host's state" in run_playbook(swarm, "site.yml", *words, fails=True)
    assert list_versions(swarm) == before


def check_readme_examples(swarm):
    readme = (swarm.checkout / "README.md").read_text()
    (commands,) = re.findall(r"```\n(docker node ls\n.*?)```", readme, re.DOTALL)
    swarm.hosts.ssh(1, f"set -e\n{commands}", timeout=300)
    assert "v2" in swarm.answer(4, 80)
    swarm.docker(1, "service", "rm", "web")
    # The playbook's image is made available locally, and its registry must not be looked up.
    image = f"{REGISTRY}/web:v1"
    for number in swarm.numbers:
        swarm.hosts.ssh(number, "echo 127.0.0.1 registry.example.org >>/etc/hosts")
        swarm.hosts.ssh(number, f"docker pull {image} && docker tag {image} registry.example.org/web:1.4")
    (tasks,) = re.findall(r"```yaml\n(.*?)```", readme, re.DOTALL)
    playbook = swarm.hosts.directory / "example.yml"
    playbook.write_text(yaml.safe_dump([{"hosts": "managers[0]", "tasks": yaml.safe_load(tasks)}]))
    run_playbook(swarm, playbook)
    assert "v1" in swarm.answer(4, 80)
    swarm.docker(1, "service", "rm", "web")


def check_rollback_and_upgrade(swarm):
    with undisturbed(swarm):  # also between and after the runs
        check_failed_upgrade_is_rolled_back(swarm)
        check_upgrade(swarm)
        runs = list_completed_runs(swarm)
        check_downgrade_is_refused(swarm)
        wait_for("the next scheduled run", lambda: list_completed_runs(swarm) - runs, timeout=180, every=3)
    check_readme_examples(swarm)


def check_backup_restores(swarm):
    """On two of the hosts. Volumes are not part of a backup, and stay on the hosts."""
    objects, rows = read_objects(swarm), query(swarm, "select id from orders").split()
    for number in swarm.numbers[2:]:
        swarm.hosts.remove(number)
    for number in (2, 1):
        swarm.docker(number, "swarm", "leave", "--force")
        swarm.hosts.ssh(number, "rm -rf /var/lib/swarm-agent/images/*")
    swarm.hosts.write_inventory([1], [2])
    output = run_playbook(swarm, "restore.yml", "-e", "cluster_backup=old.backup cluster_backup_key=old.key")
    assert all(re.search(rf"service +{name} +\d+ of", output) for name in SERVICES)
    wait_for("a new row", lambda: any(map(str.isdigit, read_writer_log(swarm))), timeout=300, every=2)
    assert set(rows) < set(query(swarm, "select id from orders").split())
    assert list(find_losses(objects, read_objects(swarm))) == []


@pytest.mark.xdist_group("first")
def test_format_1_is_migrated_and_restored():
    with released_swarm(released.FORMAT_1, size=4) as swarm:
        fetch_backup(swarm)
        check_rollback_and_upgrade(swarm)
        check_backup_restores(swarm)


@pytest.mark.xdist_group("second")
def test_format_2_is_upgraded_host_by_host():
    """tests/sim/test_released_state.py restores the backups of this and of every other release."""
    with released_swarm(released.FORMAT_2, size=4) as swarm:
        check_rollback_and_upgrade(swarm)


@pytest.mark.xdist_group("second")
def test_latest_release_is_backed_up_upgraded_and_restored():
    with released_swarm(released.LATEST, size=2) as swarm:
        image, directory = f"{REGISTRY}/web:v1", swarm.hosts.directory
        swarm.hosts.ssh(1, f"docker pull {image} && swarmctl image push --name shop/web:1 {image}")
        paths = f"cluster_backup={directory}/old.backup cluster_backup_key={directory}/old.key"
        run_released_playbook(swarm, "playbooks/backup.yml", "-e", paths)
        with undisturbed(swarm):
            check_upgrade(swarm, previews=True)
        check_backup_restores(swarm)
        # The worker's engine has never had the uploaded image.
        options = ("--detach", "--name=web", "--publish=80:8080", "--constraint=node.role==worker")
        swarm.docker(1, "service", "create", *options, "swarm.internal/shop/web:1")
        wait_for(
            "the uploaded image to run", lambda: "v1" in (swarm.answer(2, 80) or ""), timeout=120, every=1
        )
