"""A host that enforces Debian's SELinux policy, with confined containers."""

import dataclasses

import pytest

from devtools.hosts.acceptance import CONTAINER, DOCKER

pytestmark = pytest.mark.part("vm-selinux")


def read_types(acceptance, command):
    contexts = acceptance.ssh(acceptance.numbers[0], command).replace("\0", "\n").split()
    return {context.split(":")[2] for context in contexts}


def check_confinement(acceptance):
    (host,) = acceptance.numbers
    assert acceptance.ssh(host, "getenforce") == "Enforcing"
    pids = {
        "swarm_agent_t": "systemctl show --value --property=MainPID swarm-agent swarm-agent-net",
        "dockerd_t": "systemctl show --value --property=MainPID docker",
        "container_t": f"{DOCKER} inspect --format {{{{.State.Pid}}}} {CONTAINER}",
    }
    for domain, command in pids.items():
        assert read_types(acceptance, f"ps -o label= $({command})") == {domain}
    assert read_types(acceptance, "stat -c %C /var/lib/swarm-agent") == {"swarm_agent_var_lib_t"}
    denials = acceptance.ssh(
        host, "journalctl --boot --quiet --output=cat --grep='avc: +denied'", check=False
    )
    # Debian's policy denies semodule a relabelling in its own store, where our module has a directory.
    ours = [line for line in denials.splitlines() if "swarm" in line and ":semanage_store_t:" not in line]
    assert ours == []


def test_confined_task_runs_and_reset_removes_the_policy(acceptance):
    settings = {"swarm_engine_settings": {"selinux-enabled": True}}
    acceptance = dataclasses.replace(acceptance, variables=acceptance.variables | settings)
    (host,) = acceptance.numbers
    modules = acceptance.ssh(host, "semodule --list-modules")

    acceptance.install()
    acceptance.deploy()
    acceptance.check_service()
    acceptance.check_second_run()
    # systemd holds the API's socket meanwhile.
    acceptance.ssh(host, "systemctl restart swarm-agent")
    acceptance.check_service()
    check_confinement(acceptance)

    # At boot, the network plugin creates directories before the engine does.
    acceptance.ssh(host, "sync")
    acceptance.hosts.kill(host)
    acceptance.hosts.start(host)
    acceptance.check_service()
    check_confinement(acceptance)

    acceptance.reset()
    assert acceptance.ssh(host, "semodule --list-modules") == modules
    assert acceptance.ssh(host, "find /run /etc /opt /var/lib -xdev -context '*:unlabeled_t:*'") == ""
