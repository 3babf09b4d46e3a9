"""A swarm of a released commit is upgraded by this one's playbooks, then restored from its backup."""

import contextlib
import dataclasses
import http.client
import ipaddress
import os
import re
import shlex
import shutil
import subprocess
import time
from pathlib import Path

import pytest

from devtools import released
from devtools.hosts import engine, registry, releases
from devtools.hosts.calls import calling
from devtools.hosts.hosts import ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.image import Kind
from devtools.hosts.images import tutorial
from devtools.hosts.readme import REGISTRY
from devtools.hosts.shell import run, wait_for
from devtools.hosts.swarm import SOCKET, Swarm, play
from swarm_agent.core.objects import features
from swarm_agent.version import compute_version
from tests.lib.responses import find_losses

pytestmark = pytest.mark.part("upgrade")

SERVICES = ("shop_app", "shop_db", "shop_writer")
PATHS = ("/swarm", "/secrets", "/networks/shop_default", *(f"/services/{name}" for name in SERVICES))
TIMEOUT_S = 1800
UPGRADE = ("upgrade.yml", "-e", "cluster_engine=false", "-e", "cluster_backup_key=upgrade.key")
# Records each config whose creation the swarm has acknowledged.
API_WRITES = f"""
while sleep 1; do
    name=written-$(date +%s%N)
    curl -sf -m 10 -o /dev/null --unix-socket {SOCKET} -H Content-Type:application/json \\
        -d '{{"Name": "'$name'", "Data": "eA=="}}' http://swarm/configs/create && echo $name >>/root/written
done
"""
FAILS_TO_START = """
import os
if sys.argv[0].endswith("/bin/swarm-agent") and os.uname().nodename == "{host}":
    os.system("sleep 20")
    sys.exit("planted fault")
"""
# Only the first leader logs this, after the conversion's first entry.
DIES_IN_THE_CONVERSION = """
import os
_make_record = logging.getLogRecordFactory()
def _die(*arguments, **options):
    if "to convert its state" in str(arguments[4]):
        open("/var/lib/swarm-agent/killed", "w").close()
        os.kill(os.getpid(), 9)
    return _make_record(*arguments, **options)
logging.setLogRecordFactory(_die)
"""


@dataclasses.dataclass(frozen=True)
class ReleasedSwarm(Swarm):
    commit: str
    numbers: range  # the last host is a worker, and the others are managers
    logs: Path

    @property
    def checkout(self):
        return released.check_out(self.commit)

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
    """Of each host, the installed version and the running one, without what names its Python."""
    pid = "$(systemctl show --property MainPID --value swarm-agent)"
    command = f"readlink /opt/swarm-agent/current; cut -d/ -f4 /proc/{pid}/cmdline"
    names = (name for number in swarm.numbers for name in swarm.hosts.ssh(number, command).split())
    return {re.sub(r"(\+\w+).*", r"\1", name) for name in names}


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
def writing(swarm):
    """Fail if the block loses an object whose creation the API has acknowledged."""
    script = shlex.quote(API_WRITES.replace("$", "$$"))
    swarm.hosts.ssh(1, f"systemd-run --unit=writes --collect sh -c {script}")
    yield
    written = swarm.hosts.ssh(1, "systemctl stop writes; cat /root/written").split()
    print(f"{len(written)} writes to the API")
    assert written
    assert set(written) - {config["Spec"]["Name"] for config in swarm.get(1, "/configs")} == set()


@contextlib.contextmanager
def released_swarm(commit, size, *, has_firewall=False):
    """Install the hosts with the commit's own site.yml, and deploy the stack."""
    images = [image for image in tutorial.build() if image.name in ("nginx:1", "postgres:15")]
    kinds = {size: Kind.parse("engine28-ubuntu")} if has_firewall else {}
    with released_hosts(commit, size, images, kinds) as swarm:
        if has_firewall:
            swarm.hosts.ssh(size, "ufw allow 2377,2378,7946/tcp && ufw allow 4789,7947/udp")
        run_released_playbook(swarm, "site.yml")
        deploy(swarm)
        yield swarm


@contextlib.contextmanager
def released_hosts(commit, size, images, kinds=None):
    """Start blank hosts for the commit, with their inventory and a registry of these images."""
    if not released.is_available(commit):
        pytest.skip(f"not applicable: this checkout's history lacks {commit}")
    subnet, numbers = ipaddress.IPv4Network(TEST_SUBNET), range(1, size + 1)
    hosts = HostSet(engine.start(), TEST_PREFIX, subnet, ROOT / ".cache" / TEST_PREFIX)
    logs = ROOT / ".cache" / "logs" / "upgrade" / f"{commit}-{size}-hosts"
    swarm = ReleasedSwarm(hosts, commit, numbers, logs)
    shutil.rmtree(swarm.logs, ignore_errors=True)
    swarm.logs.mkdir(parents=True)
    hosts.down()
    try:
        hosts.up(numbers, kinds=kinds or {})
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


def plant(swarm, name, code):
    """Return the options that install a copy of this version, with more code in its main module."""
    source = swarm.hosts.directory / name
    shutil.rmtree(source, ignore_errors=True)
    shutil.copytree(ROOT / "swarm_agent", source / "swarm_agent")
    for file in ("pyproject.toml", "requirements.lock"):
        shutil.copy(ROOT / file, source)
    with (source / "swarm_agent" / "daemon.py").open("a") as file:
        file.write(code)
    return "-e", f"swarm_agent_source={source}"


def refuse(swarm, name, *words):
    """Return the output of a playbook that fails before any change."""
    before = list_versions(swarm)
    output = run_playbook(swarm, name, *words, fails=True)
    assert "changed: [" not in output
    assert list_versions(swarm) == before
    return output


def check_failed_upgrade_is_rolled_back(swarm):
    """It loads, and passes the state check. It fails slowly on the worker, while the managers convert."""
    source = plant(swarm, "broken", FAILS_TO_START.format(host=swarm.hosts.name(swarm.numbers[-1])))
    before, level = list_versions(swarm), swarm.get(1, "/info")["Swarm"]["FeatureLevel"]
    output = run_playbook(swarm, *UPGRADE, *source, fails=True)
    assert "planted fault" in output
    assert "rolled back on all hosts" in output
    assert list_versions(swarm) == before
    assert swarm.get(1, "/info")["Swarm"]["FeatureLevel"] == level


def check_preview(swarm, *words):
    output = run_playbook(swarm, *UPGRADE, "--check", *words)
    is_old = not any(version.startswith("0.13.") for version in list_versions(swarm))
    assert ("This check cannot see your scripts" in output) != is_old
    assert ("all required actions of 0.13.0" in output) == is_old
    assert "cannot list the" not in output


def check_upgrade(swarm, *words):
    with writing(swarm):
        run_playbook(swarm, *UPGRADE, *words)
    assert swarm.get(1, "/swarm")["Spec"]["Dispatcher"]["HeartbeatPeriod"] == 5 * 10**9
    (installed,) = list_versions(swarm)
    version = re.match(r"[\d.]+\+\w+", installed)[0]
    assert version.partition("+")[0] == compute_version().partition("+")[0]
    assert swarm.hosts.ssh(1, "swarmctl versions").count(version) == len(swarm.numbers)
    assert swarm.get(1, "/info")["Swarm"]["FeatureLevel"] == features.CURRENT
    for number in swarm.numbers:
        assert "migration" not in swarm.hosts.ssh(number, "ls /var/lib/swarm-agent").split()


def check_encrypts(swarm):
    assert swarm.get(1, "/swarm")["Spec"]["Labels"] == {}
    assert swarm.get(1, "/swarm-agent/encryption")["State"] == "on"


def list_completed_runs(swarm):
    tasks = swarm.docker(1, "service", "ps", "--format={{.ID}} {{.CurrentState}}", "report")
    return set(re.findall(r"(\w+) Complete", tasks))


def check_downgrade_is_refused(swarm):
    before = list_versions(swarm)
    words = ("--limit", swarm.hosts.name(2), "-e", f"swarm_agent_source={swarm.checkout}")
    assert "these playbooks install is 0.13.0" in run_playbook(swarm, "site.yml", *words, fails=True)
    assert list_versions(swarm) == before


def check_backup_restores(swarm, *words):
    """On two of the hosts. Volumes are not part of a backup, and stay on the hosts."""
    objects, rows = read_objects(swarm), query(swarm, "select id from orders").split()
    for number in swarm.numbers[2:]:
        swarm.hosts.remove(number)
    for number in (2, 1):
        swarm.docker(number, "swarm", "leave", "--force")
        swarm.hosts.ssh(number, "rm -rf /var/lib/swarm-agent/images/*")
    swarm.hosts.write_inventory([1], [2])
    paths = "cluster_backup=old.backup cluster_backup_key=old.key"
    output = run_playbook(swarm, "restore.yml", "-e", paths, *words)
    assert all(re.search(rf"service +{name} +\d+ of", output) for name in SERVICES)
    wait_for("a new row", lambda: any(map(str.isdigit, read_writer_log(swarm))), timeout=300, every=2)
    assert set(rows) < set(query(swarm, "select id from orders").split())
    restored = read_objects(swarm)
    assert not {*objects["/swarm"].pop("JoinTokens").values()} & {*restored["/swarm"]["JoinTokens"].values()}
    assert list(find_losses(objects, restored)) == []


def read_state(swarm, number):
    return swarm.nodes(1)[swarm.hosts.name(number)]["Status"]["State"]


def check_late_worker_is_refused_and_upgraded(swarm, *words):
    number, pid = swarm.numbers[-1], "systemctl show --property MainPID --value swarm-agent"
    managers = [swarm.hosts.ssh(manager, pid) for manager in swarm.numbers[:-1]]
    swarm.hosts.ssh(number, "systemctl start swarm-agent")
    log = "journalctl -u swarm-agent | grep -c 'before 0.13 are refused' || true"
    wait_for("the refusal", lambda: int(swarm.hosts.ssh(number, log)), timeout=120, every=2)
    assert read_state(swarm, number) == "down"
    run_playbook(swarm, *UPGRADE, "--limit", swarm.hosts.name(number), *words)
    assert [swarm.hosts.ssh(manager, pid) for manager in swarm.numbers[:-1]] == managers
    assert len(list_versions(swarm)) == 1
    wait_for("its task", lambda: len(swarm.running(1, "shop_app")) == number, timeout=120, every=2)
    wait_for("its port", lambda: swarm.answer(number, 8080), timeout=120, every=2)


def follow_the_advice_for_a_lease(swarm):
    """Run the commands of the refusal, which upgrade to the latest release with the playbooks of two."""
    singleton = ("--detach", "--name=only", "--label=swarm-agent.singleton=strict", f"{REGISTRY}/nginx:1")
    swarm.docker(1, "service", "create", *singleton)
    wait_for("the singleton", lambda: swarm.running(1, "only"), timeout=120, every=2)
    assert "would kill the tasks of only" in refuse(swarm, *UPGRADE)
    output = refuse(swarm, *UPGRADE, "--check")
    commands = " ".join(
        re.findall(r"git clone .*? -e cluster_engine=false", output.rpartition("To avoid that")[2])
    )
    commands = re.sub(r" (?=git clone|git -C|ANSIBLE_)", " && ", commands)
    project = swarm.hosts.directory / "advice" / "project"
    shutil.rmtree(project.parent, ignore_errors=True)
    project.mkdir(parents=True)
    commands = commands.replace("hosts.ini", str(swarm.hosts.directory / "inventory"))
    kept = {name: value for name, value in os.environ.items() if not name.startswith("ANSIBLE_")}
    done = subprocess.run(
        ["sh", "-c", commands],
        cwd=project,
        env={**kept, "REPO": str(ROOT)},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    save_output(swarm, commands, done.stdout + done.stderr)
    assert done.returncode == 0, done.stdout + done.stderr
    assert all(version.startswith("0.13.0+") for version in list_versions(swarm))


@pytest.mark.xdist_group("first")
def test_format_1_is_migrated_and_restored():
    """The inventory opts out of encryption, which the first agents must store."""
    with released_swarm(released.FORMAT_1, size=4) as swarm:
        fetch_backup(swarm)
        with undisturbed(swarm):  # also between and after the runs
            check_preview(swarm)
            check_failed_upgrade_is_rolled_back(swarm)
            check_upgrade(swarm, "-e", "swarm_encrypt_networks=false")
            assert swarm.get(1, "/swarm-agent/encryption")["State"] == "off"
            runs = list_completed_runs(swarm)
            check_downgrade_is_refused(swarm)
            wait_for("a scheduled run", lambda: list_completed_runs(swarm) - runs, timeout=180, every=3)
        check_backup_restores(swarm, "-e", "swarm_encrypt_networks=false")


@pytest.mark.xdist_group("second")
def test_upgrade_survives_its_leader_and_takes_a_late_worker():
    """tests/sim/test_released_state.py restores the backups of this and of every other release."""
    with released_swarm(released.LAST_0_9, size=4) as swarm:
        with undisturbed(swarm):
            assert "run the playbook swarm.cluster.upgrade" in refuse(swarm, "site.yml")
            assert "pins the feature level" in refuse(swarm, *UPGRADE, "-e", "swarm_agent_feature_level=11")
            run_playbook(swarm, "backup.yml", "-e", "cluster_backup_key=upgrade.key")
            check_preview(swarm)
            check_failed_upgrade_is_rolled_back(swarm)
        swarm.hosts.ssh(4, "systemctl stop swarm-agent")
        wait_for("the worker to be down", lambda: read_state(swarm, 4) == "down", timeout=300, every=2)
        managers = dataclasses.replace(swarm, numbers=swarm.numbers[:-1])
        source = plant(swarm, "dying", DIES_IN_THE_CONVERSION)
        with undisturbed(managers):
            check_upgrade(managers, "--limit", "managers", *source)
            files = [swarm.hosts.ssh(number, "ls /var/lib/swarm-agent") for number in managers.numbers]
            assert sum("killed" in names.split() for names in files) == 1
        check_late_worker_is_refused_and_upgraded(swarm, *source)
        check_encrypts(swarm)


@pytest.mark.xdist_group("second")
def test_swarm_with_a_lease_goes_through_the_latest_release_and_is_restored():
    with released_swarm(released.LAST_0_9, size=2, has_firewall=True) as swarm:
        assert "ufw closes port 8080/tcp" in refuse(swarm, *UPGRADE, "--check")
        swarm.hosts.ssh(2, "ufw allow 8080/tcp")
        follow_the_advice_for_a_lease(swarm)
        image, directory = f"{REGISTRY}/web:v1", swarm.hosts.directory
        swarm.hosts.ssh(1, f"docker pull {image} && swarmctl image push --name shop/web:1 {image}")
        paths = f"cluster_backup={directory}/old.backup cluster_backup_key={directory}/old.key"
        run_released_playbook(
            dataclasses.replace(swarm, commit=released.LATEST), "playbooks/backup.yml", "-e", paths
        )
        with undisturbed(swarm):
            check_preview(swarm)
            check_upgrade(swarm)
        check_encrypts(swarm)
        check_backup_restores(swarm)
        swarm.hosts.ssh(2, "ufw allow 80/tcp")
        # The worker's engine has never had the uploaded image.
        options = ("--detach", "--name=web", "--publish=80:8080", "--constraint=node.role==worker")
        swarm.docker(1, "service", "create", *options, "swarm.internal/shop/web:1")
        wait_for(
            "the uploaded image to run", lambda: "v1" in (swarm.answer(2, 80) or ""), timeout=120, every=1
        )
