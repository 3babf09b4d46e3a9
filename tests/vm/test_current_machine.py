"""Engine 28 on Debian 13's kernel, with cgroup v2 and loadable modules, which container hosts may lack."""

import contextlib
import json
import os
import shlex

import pytest

from devtools.hosts.acceptance import DOCKER, Acceptance
from devtools.hosts.hosts import ROOT
from devtools.vm.additions import CLONE
from devtools.vm.machines import PART_MACHINES, MachineSet
from devtools.vm.registry import serve_busybox
from tests.vm.vm_swarm import until

pytestmark = pytest.mark.part("vm-current")

KINDS = PART_MACHINES["vm-current"]
LAPTOP, SERVER = KINDS
LOGS = ROOT / ".cache/logs/vm-current"
MODULES = {"br_netfilter", "btrfs", "loop", "tun", "veth", "vxlan", "wireguard"}
# It has the files of LevelDB, and counts in both: at every instant, the second is at most one line behind.
DATABASE = "cd /data; while :; do echo >>CURRENT; echo >>MANIFEST-1; sleep 0.2; done"


@pytest.fixture(scope="module")
def machines():
    machines = MachineSet()
    LOGS.mkdir(parents=True, exist_ok=True)
    yield machines
    if not os.environ.get("SWARM_VM_KEEP"):
        machines.down()


@contextlib.contextmanager
def boot(machines, number):
    machines.create({number: KINDS[number]})
    machines.start(number)
    try:
        info = json.loads(machines.ssh(number, "docker info --format=json"))
        assert (info["ServerVersion"][:3], info["CgroupVersion"]) == ("28.", "2")
        assert not MODULES.intersection(machines.ssh(number, "ls /sys/module").split())
        yield
    finally:
        (LOGS / f"{KINDS[number]}.log").write_text(machines.ssh(number, "journalctl", check=False))
        if not os.environ.get("SWARM_VM_KEEP"):
            machines.kill(number)


def test_demo_serves_its_sample(machines):
    """It has one host and two replicas, and Ansible polls less often, because the processor is emulated."""
    script = f"""set -e; cd {CLONE}; export PATH=$PWD/.venv/bin:$PATH LANG=C.UTF-8
        sed -i 's/replicas: 6/replicas: 2/' inventories/local/group_vars/all.yml
        sed -i '/^internal_poll/d; /^forks/a internal_poll_interval = 0.2' ansible.cfg
        python -m devtools.hosts.requirements
        python -c 'from devtools.hosts import demo; demo.up(count=1)'"""
    with boot(machines, LAPTOP):
        machines.ssh(LAPTOP, f"({script}) >demo.log 2>&1 || {{ cat demo.log; exit 1; }}", timeout=2400)
        output = machines.ssh(LAPTOP, "cat demo.log")
        (LOGS / "demo-output.log").write_text(output)
        assert "loads the kernel module br_netfilter" in output
        assert "apparmor" not in output
        commands = [line[line.index("curl ") :] for line in output.splitlines() if ": curl " in line]
        assert ["host=" in machines.ssh(LAPTOP, command) for command in commands] == [True, True]
        assert "netfilter" not in machines.ssh(LAPTOP, "docker network ls")


@pytest.fixture(scope="module")
def server(machines):
    """A manager with a pool, which needs the modules loop and btrfs, and a database with backups."""
    with boot(machines, SERVER), serve_busybox(machines) as (image, variables):
        variables |= {"swarm_agent_volumes": True, "swarm_agent_volume_pool_size": "1G"}
        inventory = machines.write_inventory([SERVER], [])
        server = Acceptance(machines, inventory, [SERVER], image, LOGS, variables, timeout=1500)
        server.install()
        server.ssh(SERVER, f"mkdir /srv/backups && echo opensesame | {DOCKER} secret create password -")
        label = "--label swarm-agent.volume.backup"
        options = f"--mount source=data,target=/data {label}.repository=/srv/backups {label}.secret=password"
        start_service(server, "db", options, DATABASE)
        yield server


def start_service(server, name, options, script):
    """Return the id of the task's container."""
    command = f"{server.image} sh -c {shlex.quote(script)}"
    server.ssh(SERVER, f"{DOCKER} service create --quiet --name {name} {options} {command}")
    return server.ssh(SERVER, f"{DOCKER} ps --quiet --no-trunc --filter name=^{name}")


def read_json(server, command):
    return json.loads(server.ssh(SERVER, f"swarmctl {command} --json"))


def test_swarm_encrypts_with_the_kernels_wireguard(server):
    links = json.loads(server.ssh(SERVER, "ip -netns ov-wg -json link show type wireguard"))

    assert [link["ifname"] for link in links if link] == ["swarm-wg"]
    assert not server.ssh(SERVER, "pidof wireguard-go; ss -Hnul sport = :4789")


def test_backup_freezes_the_database(server):
    server.ssh(SERVER, "swarmctl volume backup data")

    (volume,) = read_json(server, "volume ls")
    assert volume["LastBackup"]["Instant"]["PauseSeconds"] > 0
    server.ssh(SERVER, "RESTIC_PASSWORD=opensesame restic -r /srv/backups/data restore latest -t restored")

    def count(folder, name):
        return int(server.ssh(SERVER, f"find {folder} -name {name} -printf %s"))

    assert count("restored", "CURRENT") - count("restored", "MANIFEST-1") in (0, 1)
    written = count("/var/lib/docker/volumes/data", "CURRENT")
    until("writes after the thaw", lambda: count("/var/lib/docker/volumes/data", "CURRENT") > written)


def test_memory_limit_is_enforced_and_reported(server):
    container = start_service(server, "greedy", "--limit-memory 32M", "sleep 9999")

    allocate = f"{DOCKER} exec {container} busybox dd if=/dev/zero of=/dev/null count=1"
    assert server.ssh(SERVER, f"{allocate} bs=8M && {allocate} bs=128M; echo $?") == "137"

    until("the finding", lambda: "OOM_KILLED" in server.ssh(SERVER, "swarmctl doctor --json", check=False))


def test_agent_survives_oom_kill_of_restic(server):
    read_unit = "systemctl show --property=MainPID,NRestarts,ActiveState swarm-agent"
    before = server.ssh(SERVER, read_unit)
    # The kernel's own OOM killer chooses the victim. A restic that is already exiting cannot be stopped.
    script = """swarmctl volume backup data 2>&1 &
        until pid=$(pidof -s restic) && kill -STOP $pid && sleep 1 && grep -q stopped /proc/$pid/status
        do sleep 0.2; done
        echo f >/proc/sysrq-trigger; wait $!; echo exit code $?"""

    output = server.ssh(SERVER, script)

    assert "swarm-agent.service,task=restic" in server.ssh(SERVER, "dmesg --read-clear")
    assert "restic" in output
    assert output.endswith("exit code 2")
    assert server.ssh(SERVER, read_unit) == before
    server.ssh(SERVER, "swarmctl volume backup data")
