"""Install a swarm on three test hosts, or a user's, with the manual's commands for a clone.

This is the converge step of Molecule's ``readme`` scenario.
"""

from __future__ import annotations

import ipaddress
import os
import re
import shlex
import shutil
from pathlib import Path

import yaml

from devtools.hosts import engine, own_hosts, registry
from devtools.hosts.controller import Terminal, extract_commands, snapshot_repository
from devtools.hosts.hosts import REGISTRY_NAME, ROOT, TEST_PREFIX, TEST_SUBNET, HostSet
from devtools.hosts.images import tutorial
from devtools.hosts.package_index import PackageIndex, fetch_wheels
from devtools.hosts.ssh_calls import SshRecorder

HOSTS = (1, 2, 3)
REGISTRY = f"{REGISTRY_NAME}:{registry.OPEN_PORT}"
# What the docs require of a host: the example inventory's sudo user, and open ports, also the published ones.
_PROVISION = """set -e
id admin || useradd --create-home admin
install -D --owner=admin /root/.ssh/authorized_keys /home/admin/.ssh/authorized_keys
echo 'admin ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/admin
if command -v ufw; then ufw allow 80,2377,2378,7946,8080/tcp; ufw allow 4789,7947/udp; fi
"""


def open_terminal(hosts: HostSet) -> Terminal:
    return Terminal(hosts.directory / "home")


def open_recorder(hosts: HostSet, run: str) -> SshRecorder:
    return SshRecorder(hosts.directory / "ssh-calls" / run)


def run_recorded(hosts: HostSet, run: str, command: str) -> str:
    """Run a command of the terminal, and record its SSH calls under the name ``run``."""
    recorder = open_recorder(hosts, run)
    recorder.install()
    return open_terminal(hosts).run(f"PATH={shlex.quote(str(recorder.directory))}:$PATH {command}")


def _edit_inventory(directory: Path, hosts: HostSet) -> None:
    inventory = yaml.safe_load((directory / "hosts.yml").read_text())
    groups = inventory["all"]["children"]["swarm"]["children"]
    groups["managers"]["hosts"] = {hosts.name(n): {"ansible_host": hosts.address(n)} for n in HOSTS}
    groups["managers"]["hosts"][hosts.name(3)]["swarm_node_labels"] = {"db": "true"}
    groups["workers"]["hosts"] = {}
    (directory / "hosts.yml").write_text(yaml.safe_dump(inventory))
    added = {
        # OpenSSH finds ~/.ssh by /etc/passwd, not by $HOME.
        "ansible_ssh_common_args": f"-F {hosts.directory}/ssh/config",
        "swarm_engine_registries": [{"name": REGISTRY, "ca": str(hosts.ca)}],
    }
    with (directory / "group_vars" / "swarm.yml").open("a") as variables:
        yaml.safe_dump(added, variables)


def _set_up_controller(terminal: Terminal) -> str:
    """Run the manual's first commands in a new home directory. Returns those that deploy."""
    if terminal.home.exists():
        shutil.rmtree(terminal.home)
    snapshot_repository(terminal.home / "origin")
    set_up, deploy = extract_commands(ROOT / "docs/install.md", "From a clone")
    print(terminal.run(f"export REPO=~/origin\n{set_up}"))
    return deploy


def install_own(inventory: Path) -> None:
    own_hosts.require_unused(inventory)
    terminal = Terminal(own_hosts.DIRECTORY / "home")
    deploy = _set_up_controller(terminal).replace("inventories/mine", shlex.quote(str(inventory)))
    own_hosts.RECORD.write_text(str(inventory))
    # The inventory may depend on the user's keys and vault password.
    names = ("HOME", "SSH_AUTH_SOCK", "ANSIBLE_VAULT_PASSWORD_FILE")
    exported = shlex.join(f"{name}={os.environ[name]}" for name in names if name in os.environ)
    print(terminal.run(f"(export {exported}\n{deploy})"))


def install(hosts: HostSet) -> None:
    for number in HOSTS:
        hosts.ssh(number, _PROVISION)
    registry.fill(hosts.registry_address, hosts.ca, tutorial.build())
    terminal = open_terminal(hosts)
    deploy = _set_up_controller(terminal)
    shutil.copytree(hosts.directory / "ssh", terminal.home / ".ssh")
    # A socket below this home could exceed the limit on the length of its path.
    terminal.run(f"export ANSIBLE_SSH_CONTROL_PATH_DIR=/run/{shlex.quote(hosts.prefix)}-ssh")
    _edit_inventory(Path(terminal.run("pwd").strip()) / "inventories" / "mine", hosts)
    # The number of SSH calls must not depend on this setting, which other installations lack.
    terminal.run("sed -i /^pipelining/d ansible.cfg")
    *preview, first = deploy.splitlines()
    # The README's playbook imports site.yml, and then has a task that needs the swarm.
    (playbook,) = re.findall(r"```yaml\n(- name:.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    (terminal.home / "readme.yml").write_text(playbook)
    print(terminal.run("\n".join(preview).replace("site.yml", "~/readme.yml")))
    with PackageIndex(str(hosts.subnet.network_address + 1), fetch_wheels()) as index:
        # The third host has the default, and no way to that index.
        folder = Path(terminal.run("pwd").strip()) / "inventories/mine/host_vars"
        folder.mkdir(exist_ok=True)
        for number in HOSTS[:2]:
            (folder / f"{hosts.name(number)}.yml").write_text(f"swarm_agent_index: {index.url}\n")
        output = run_recorded(hosts, "first", first)
    (hosts.directory / "first-run.log").write_text(output)
    print(output)
    # Only now, so that the playbook has run with nothing but ansible-core.
    rules = (ROOT / "docs/reference/ansible-rules.md").read_text()
    (extras,) = re.findall(r"`(pip install [^`]*paramiko[^`]*)`", rules)
    print(terminal.run(extras))


if __name__ == "__main__":
    if own_inventory := own_hosts.find_inventory():
        install_own(own_inventory)
    else:
        subnet = ipaddress.IPv4Network(TEST_SUBNET)
        install(HostSet(engine.start(), TEST_PREFIX, subnet, ROOT / ".cache" / TEST_PREFIX))
