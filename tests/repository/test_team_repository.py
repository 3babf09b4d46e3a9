"""An ordinary Ansible repository installs its two environments.

``shop`` has its own group names, variables beside the playbook, sudo with a password, and a role with loops
and a handler. The test adds the hosts and the Vault values.
"""

import ipaddress
import json
import re
import shutil
import textwrap
from pathlib import Path

import pytest
from ansible.parsing.vault import VaultLib, VaultSecret

from devtools.hosts import engine, registry
from devtools.hosts.hosts import REGISTRY_NAME, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.swarm import Swarm, play
from tests.lib.distribution import ROOT

STAGES = {"staging": ([1], []), "production": ([2], [3])}
CONFIG = "[defaults]\nvault_password_file = vault-password\n"
SUDO_PASSWORD, VAULT_PASSWORD = "hunter2-sudo", b"sesame"
ADD_USER = f"""set -e
useradd --create-home deploy
echo deploy:{SUDO_PASSWORD} | chpasswd
install -D --owner=deploy /root/.ssh/authorized_keys /home/deploy/.ssh/authorized_keys
echo 'deploy ALL=(ALL) ALL' >/etc/sudoers.d/deploy
"""


class Shop:
    """A copy of the repository, with the lab's hosts."""

    def __init__(self, folder, lab):
        self.folder, self.swarm = folder, Swarm(lab)
        shutil.copytree(Path(__file__).with_name("shop"), folder)
        (folder / "vault-password").write_bytes(VAULT_PASSWORD)
        self.configure("")
        self.encrypt("group_vars/all/vault.yml", "vault_token", "hunter2-first")
        for stage, numbers in STAGES.items():
            group = json.loads(lab.write_inventory(*numbers).read_text())["all"]["children"]["swarm"]
            group["children"] = {
                name: {"hosts": {lab.name(n): {"ansible_host": lab.address(n)} for n in members}}
                for name, members in zip(("control", "compute"), numbers, strict=True)
            }
            group["vars"]["registry"] = f"{REGISTRY_NAME}:{registry.OPEN_PORT}"
            del group["vars"]["ansible_user"]
            (folder / f"inventories/{stage}/hosts.json").write_text(json.dumps({"servers": group}))
            self.encrypt(f"inventories/{stage}/group_vars/servers.yml", "vault_sudo_password", SUDO_PASSWORD)

    def configure(self, line):
        (self.folder / "ansible.cfg").write_text(f"{CONFIG}{line}\n")

    def encrypt(self, path, name, value):
        text = VaultLib().encrypt(value, VaultSecret(VAULT_PASSWORD)).decode()
        (self.folder / path).write_text(f"{name}: !vault |\n{textwrap.indent(text, '  ')}")

    def run(self, stage, *words, code=0):
        """Return the output on one line, and the changed tasks."""
        inventory = self.folder / "inventories" / stage
        done = play(inventory, *words, cwd=self.folder, collections=ROOT / "collections", timeout=1500)
        print(done.said, flush=True)
        assert done.code == code
        assert "hunter2" not in done.said
        return " ".join(done.said.split()), {task for task, _host in done.changed}

    def read_files(self, host, service):
        label = f"--filter=label=com.docker.swarm.service.name={service}"
        (container,) = self.swarm.docker(host, "ps", "--quiet", label).split()
        return self.swarm.docker(host, "exec", container, "cat", "/app.conf", "/run/secrets/token")


@pytest.fixture
def lab():
    lab = HostSet(
        engine.start(), TEST_PREFIX, ipaddress.IPv4Network(TEST_SUBNET), ROOT / ".cache" / TEST_PREFIX
    )
    lab.down()
    try:
        lab.up([1, 2, 3])
        for number in (1, 2, 3):
            lab.ssh(number, ADD_USER)
        yield lab
    finally:
        lab.down()


def check_stage(shop, lab, stage):
    (manager,), workers = STAGES[stage]
    nodes = shop.swarm.nodes(manager)
    assert {name: (one["Status"]["Addr"], one["Spec"]["Labels"]) for name, one in nodes.items()} == {
        lab.name(n): (lab.address(n), {"system": "Debian", "stage": stage}) for n in (manager, *workers)
    }
    assert shop.swarm.get(manager, "/swarm-agent/encryption")["State"] == "on"
    assert "v1" in shop.swarm.answer(manager, 8080)
    for service in ("api", "admin"):
        assert shop.read_files(manager, service) == f"{service} in {stage}\nhunter2-first"


def test_hosts_get_what_the_repository_declares(tmp_path, lab):
    shop = Shop(tmp_path / "shop", lab)
    output, changed = shop.run("staging", code=2)
    assert "Ansible does not give the group_vars" in output
    assert not changed
    assert not lab.ssh(1, "ls -d /etc/swarm-agent /opt/swarm-agent 2>/dev/null || true")

    line = re.search(r"vars_plugins_enabled = [\w.,]+", output)[0]
    shop.configure(line)
    for stage in STAGES:
        shop.run(stage)
        check_stage(shop, lab, stage)
    assert shop.run("production")[1] == set()

    shop.encrypt("group_vars/all/vault.yml", "vault_token", "hunter2-second")
    output, changed = shop.run("staging", "--tags=apps")
    assert "Restart the web server" in changed
    assert "Gathering Facts" not in output
    assert shop.read_files(1, "api").endswith("hunter2-second")
    assert shop.read_files(2, "api").endswith("hunter2-first")

    late = shop.folder / "group_vars/control.yml"
    late.write_text('swarm_backup_targets: "{{ vault_targest }}"')
    assert "'vault_targest' is undefined" in shop.run("staging", code=2)[0]

    # Without the line, a running swarm is left unchanged too.
    late.write_text("swarm_node_availability: drain")
    shop.configure("")
    output, changed = shop.run("staging", "--extra-vars=swarm_agent_log_level=debug", code=2)
    assert line in output
    assert not changed
    assert "swarm_advertise_addr" in lab.ssh(1, "cat /etc/swarm-agent/playbook-settings").split()
