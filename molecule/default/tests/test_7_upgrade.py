"""Another version of this source replaces the agents. tests/upgrade begins with released ones."""

import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest

from devtools.hosts import mirror
from devtools.hosts.controller import copy_checkout
from devtools.hosts.shell import wait_for

HOSTS = (1, 2, 3, 4)
DROP_INS = "/run/systemd/system/swarm-agent.service.d"
# It leaves a file, because systemd forgets the result of such a command when it reloads.
SLOW_START = f"""mkdir -p {DROP_INS}
printf '[Service]\\nExecStartPre=sleep 35\\nExecStartPre=touch /run/was-slow\\n' >{DROP_INS}/slow.conf"""
# The same engine, in a package with a higher version.
REPACK = """dpkg-deb --raw-extract "$1"/docker.io_*.deb new
sed --in-place 's/^Version: .*/&.planted1/' new/DEBIAN/control
dpkg-deb -Znone --build new . && rm --recursive new"""


def read_version(hosts, number):
    """Return the version that runs, without the name of its Python."""
    command = "cut -d/ -f4 /proc/$(systemctl show --property MainPID --value swarm-agent)/cmdline"
    return hosts.ssh(number, command).partition("-cp")[0]


def test_version_that_does_not_start_is_rolled_back(project, hosts, wait_for_nodes, tmp_path):
    """It loads, and passes the check of the state."""
    before = read_version(hosts, 2)
    broken = copy_checkout(tmp_path, "\ndef main(): raise RuntimeError('planted-fault')\n", "daemon.py")
    assert "planted-fault" in project.run("site", limit=2, code=2, swarm_agent_source=str(broken)).said
    assert read_version(hosts, 2) == before
    wait_for_nodes([1, 2, 3], [4])


@pytest.mark.usefixtures("spread")
def test_agents_and_an_engine_are_upgraded_without_a_lost_request(
    project, swarm, serving, unlock_key, wait_for_watcher, tmp_path_factory
):
    """The managers have autolock, and the leader starts so slowly that it would usually count as down."""
    hosts, leader = swarm.hosts, swarm.leader(1)
    source = copy_checkout(tmp_path_factory.mktemp("source"), "another version\n", "py.typed")
    packages = tmp_path_factory.mktemp("packages")
    subprocess.run(["sh", "-ec", REPACK, "sh", mirror.fetch("bookworm")], cwd=packages, check=True)
    project.declare(swarm_agent_source=str(source), cluster_engine=False)
    project.declare(1, swarm_engine_packages_dir=str(packages), cluster_engine=True)
    project.declare(4, swarm_agent_source=None)
    versions = {read_version(hosts, number) for number in HOSTS}
    watchers = [wait_for_watcher(number) for number in HOSTS[1:]]
    engine = hosts.ssh(1, "systemctl show --property MainPID docker")
    hosts.ssh(leader, SLOW_START)
    states = set()

    def observe():
        words = ("node", "inspect", "--format={{.Status.State}}", hosts.name(leader))
        states.add(swarm.docker(leader % 3 + 1, *words, check=False))
        return result.done()

    with serving(*HOSTS), ThreadPoolExecutor(1) as pool:
        result = pool.submit(project.run, "upgrade", "-vvv")
        wait_for("the playbook", observe, timeout=1500, every=3)
        assert unlock_key not in result.result().said
    hosts.ssh(leader, f"rm {DROP_INS}/slow.conf; systemctl daemon-reload; test -e /run/was-slow")
    assert ("ready" in states, "down" in states) == (True, False)

    (version,) = {read_version(hosts, number) for number in HOSTS}
    assert version not in versions
    assert [wait_for_watcher(number) for number in HOSTS[1:]] == watchers
    assert "planted" in hosts.ssh(1, "dpkg-query --show docker.io")
    assert hosts.ssh(1, "systemctl show --property MainPID docker") != engine
    assert {node["Spec"]["Availability"] for node in swarm.nodes(1).values()} == {"active"}
    project.run_unchanged("upgrade")
    project.declare(1, swarm_engine_packages_dir=None)
