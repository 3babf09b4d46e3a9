"""Rocky Linux 9, imitated: Python 3.9, dnf, firewalld 2 and Docker's rpm repository."""

import json

import pytest
from ansible.release import __version__ as ansible_version

from devtools.hosts.acceptance import PORT
from devtools.hosts.shell import Failure

KIND = "rocky9"
AGENT_PYTHON = "readlink /proc/$(systemctl show --property=MainPID --value swarm-agent)/exe"
ENGINE_VERSION = "rpm --query --queryformat='%{version}' docker-ce"
PENDING = "dnf --assumeyes --quiet repoquery --upgrades"
OFFLINE_PACKAGES = "base/*.rpm epel/*.rpm docker/centos/9/*/*/{containerd,*-28.0.1-}*"
ADD_USER = """set -e
useradd --create-home admin
install -D --owner=admin /root/.ssh/authorized_keys /home/admin/.ssh/authorized_keys
echo admin:opensesame | chpasswd
echo 'admin ALL=(ALL) ALL' >/etc/sudoers.d/admin
"""

pytestmark = [pytest.mark.part("platforms"), pytest.mark.xdist_group("dnf")]
on_one_host = pytest.mark.parametrize("acceptance", [(1,)], ids=["one host"], indirect=True)


def set_variables(acceptance, number, **variables):
    path = acceptance.inventory / "host_vars" / f"{acceptance.hosts.name(number)}.json"
    path.write_text(json.dumps(variables))


def test_rocky_9_runs_a_swarm(acceptance, tmp_path):
    """The manager's Ansible stays on Python 3.9. The worker is offline, and its Ansible discovers 3.12."""
    ssh, hosts = acceptance.ssh, acceptance.hosts
    assert ssh(1, "firewall-cmd --version").startswith("2.")
    assert ssh(1, "command -v apt-get python3.12 update-ca-certificates", check=False) == ""
    ssh(1, "sed -i s/enabled=0/enabled=1/ /etc/yum.repos.d/epel.repo")
    ssh(2, f"systemctl stop mirror && mkdir /srv/rpms && cd /srv/mirror && cp {OFFLINE_PACKAGES} /srv/rpms")
    hosts.engine.docker("cp", f"{hosts.name(2)}:/srv/rpms/.", str(tmp_path))
    acceptance.variables["swarm_agent_volumes"] = True
    set_variables(acceptance, 1, swarm_engine_version="28.0.1")
    set_variables(acceptance, 2, swarm_engine_packages_dir=str(tmp_path), ansible_python_interpreter="auto")

    acceptance.install()
    for number in acceptance.numbers:
        assert ssh(number, AGENT_PYTHON).endswith("/python3.12")
        assert ssh(number, ENGINE_VERSION) == "28.0.1"
        assert ssh(number, "restic version").startswith("restic")
    assert ssh(1, PENDING) == ""

    # The pin now follows release 28. The worker's directory has no newer package.
    set_variables(acceptance, 1)
    acceptance.play("playbooks/upgrade.yml")
    assert [ssh(number, ENGINE_VERSION) for number in acceptance.numbers] == ["28.5.2", "28.0.1"]

    for number in acceptance.numbers:
        ssh(number, f"firewall-cmd --add-port={PORT}/tcp && firewall-cmd --permanent --add-port={PORT}/tcp")
    acceptance.deploy()
    acceptance.check_service()
    acceptance.check_second_run()
    assert ssh(1, "firewall-cmd --state") == "running"
    assert "RULES_CHANGED" not in ssh(1, "swarmctl doctor", check=False)

    acceptance.reset()
    assert "docker-ce-3:29.0.0" in ssh(1, PENDING)
    assert "swarm0" not in ssh(1, "firewall-cmd --get-active-zones")


@on_one_host
def test_migration_check_runs_on_python_3_9(acceptance):
    ssh = acceptance.ssh
    ssh(1, "dnf --assumeyes install --disablerepo=* /srv/mirror/docker/centos/9/*/*/{containerd,*-28.0.1-}*")
    ssh(1, "systemctl start docker")
    ssh(1, f"docker swarm init && docker service create --detach --name old --replicas 0 {acceptance.image}")
    assert "old" in acceptance.play("playbooks/migrate.yml").said.partition("Show the groups")[2]


@on_one_host
def test_host_without_wireguard_needs_the_opt_out(acceptance):
    """No mirror of this family has wireguard-go."""
    if acceptance.ssh(1, "unshare --net ip link add probe type wireguard && echo found", check=False):
        pytest.skip("not applicable: this machine's kernel has WireGuard")
    acceptance.ssh(1, "rm /usr/bin/wireguard-go")
    with pytest.raises(Failure, match="cannot encrypt"):
        acceptance.install()
    acceptance.variables["swarm_encrypt_networks"] = False
    acceptance.install()
    request = "curl -s --unix-socket /run/swarm-agent/docker.sock http://swarm/swarm-agent/encryption"
    assert json.loads(acceptance.ssh(1, request))["State"] == "off"


@on_one_host
def test_sudo_rs_works_or_is_explained(acceptance):
    acceptance.ssh(1, ADD_USER)
    acceptance.variables.update(ansible_user="admin", ansible_become=True, ansible_become_exe="sudo-rs")
    arguments = ("site.yml", "--check", f"--limit={acceptance.hosts.name(1)}")
    if tuple(map(int, ansible_version.split(".")[:2])) < (2, 22):
        with pytest.raises(Failure, match="ansible_become_exe"):
            acceptance.play(*arguments, ansible_become_password="opensesame")
        acceptance.ssh(1, "echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin")
        acceptance.play(*arguments)
    else:
        acceptance.play(*arguments, ansible_become_password="opensesame")
    assert acceptance.ssh(1, "rpm --query --all") == ""
