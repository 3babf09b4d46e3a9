# SPDX-License-Identifier: Apache-2.0
"""Create and remove a set of container hosts, and write their inventory."""

from __future__ import annotations

import contextlib
import json
import re
import shlex
import shutil
import socket
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

from ansible_collections.swarm.cluster.plugins.plugin_utils import local_engine
from ansible_collections.swarm.cluster.plugins.plugin_utils.local_engine import ContainerHostError, run

Json = dict[str, Any]
_OWNER = "org.swarm-agent.test-hosts"
_SETTINGS = "org.swarm-agent.test-hosts.settings"
_NAME = re.compile(r"[a-z0-9]([a-z0-9-]{0,29}[a-z0-9])?")  # two of them fit into a host name
_CONNECTION = re.compile(r"ansible_(ssh_.*|host.*|port|user|connection|private_key.*|python_interpreter)")


def list_problems(params: Mapping[str, Any]) -> list[str]:
    hosts = params["hosts"] or []
    names = [host["name"] for host in hosts]
    found = [
        f"the name {name!r} must be at most 31 lowercase letters, digits and inner hyphens"
        for name in (params["name"], *names)
        if not _NAME.fullmatch(name)
    ]
    found += [f"the host {name} is listed twice" for name in sorted(set(names)) if names.count(name) > 1]
    found += [
        f"the host {host['name']} cannot set {name}, because the module decides how Ansible connects"
        for host in hosts
        for name in host["vars"]
        if _CONNECTION.fullmatch(name)
    ]
    if params["state"] == "present" and not hosts:
        found.append("hosts must list at least one host")
    if not params["directory"]:
        found.append("directory is empty")
    return found


def build_inventory(hosts: Mapping[str, Json], addresses: Mapping[str, str], keys: Path) -> Json:
    """Return the inventory. The connection is in host variables, which override those of any group."""
    known_hosts = shlex.quote(f'UserKnownHostsFile="{keys}/known_hosts"')
    connection = {
        "is_test_host": True,
        "ansible_connection": "ssh",
        "ansible_port": 22,
        "ansible_user": "root",
        "ansible_python_interpreter": "/usr/bin/python3",
        "ansible_ssh_private_key_file": f"{keys}/id_ed25519",
        # No other machine at a host's address is accepted.
        "ansible_host_key_checking": True,
        "ansible_ssh_common_args": (
            f"-F /dev/null -o IdentitiesOnly=yes -o StrictHostKeyChecking=yes -o {known_hosts}"
        ),
    }
    variables: Json = {}
    groups: Json = {}
    for name, host in hosts.items():
        variables[name] = {**host["vars"], **connection, "ansible_host": addresses[name]}
        for group in host["groups"]:
            groups.setdefault(group, {"hosts": {}})["hosts"][name] = {}
    return {"all": {"hosts": variables, "children": groups}}


def _accepts_ssh(address: str) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((address, 22), timeout=2) as connection:
        return connection.recv(4) == b"SSH-"
    return False


def _inspect(name: str) -> Json:
    return dict(json.loads(run("docker", "container", "inspect", name))[0])


def _wait_for_boot(name: str, timeout_s: float) -> str:
    """Return the host's address once its SSH server responds."""
    deadline = time.monotonic() + timeout_s
    while True:
        container = _inspect(name)
        if not container["State"]["Running"]:
            problem = f"exited with {container['State']['ExitCode']}"
            break
        address = str(next(iter(container["NetworkSettings"]["Networks"].values()))["IPAddress"])
        if _accepts_ssh(address):
            return address
        if time.monotonic() > deadline:
            problem = f"accepted no SSH connection at {address} within {timeout_s:g} s"
            break
        time.sleep(1)
    console = run("docker", "logs", "--tail=15", name, with_stderr=True)
    raise ContainerHostError(f"the host {name} {problem}. Its console: {console or 'empty'}")


def _write_file(path: Path, text: str) -> bool:
    if path.exists() and path.read_text() == text:
        return False
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return True


class ContainerHosts:
    """The hosts with one name and directory. A label with both marks their containers and network."""

    def __init__(self, name: str, directory: Path) -> None:
        self._name = name
        self._label = f"{_OWNER}={name} {directory}"
        self._keys = directory / f"{name}.ssh"
        self._inventory = directory / "inventory" / f"{name}.json"

    def create(self, params: Mapping[str, Any]) -> Json:
        hosts = {f"{self._name}-{host['name']}": host for host in params["hosts"]}
        self._refuse_taken("container", list(hosts))
        if not params["network"]:
            self._refuse_taken("network", [self._name])
        changes = [local_engine.load_bridge_filter()]
        image = local_engine.ensure_image(
            params["base_image"], params["build_options"], params["build_timeout"]
        )
        version = local_engine.run("docker", "version", "--format={{.Server.Version}}")
        arguments = [
            f"--network={params['network'] or self._name}",
            *local_engine.list_run_options(version),
            *params["run_options"],
            image,
        ]
        settings = local_engine.digest([arguments, params["subnet"]])
        self._refuse_outdated(settings)
        changes.append(self._remove_containers(keep=list(hosts)))
        if not params["network"]:
            changes.append(self._create_network(params["subnet"]))
        changes += [self._start(name, [f"--label={_SETTINGS}={settings}", *arguments]) for name in hosts]
        addresses = {name: _wait_for_boot(name, params["boot_timeout"]) for name in hosts}
        changes.append(self._exchange_keys(addresses))
        inventory = build_inventory(hosts, addresses, self._keys)
        changes.append(_write_file(self._inventory, json.dumps(inventory, indent=2) + "\n"))
        return {"changed": any(changes), "addresses": addresses, "inventory": str(self._inventory)}

    def remove(self) -> bool:
        changes = [self._inventory.exists(), self._keys.exists()]
        self._inventory.unlink(missing_ok=True)
        changes.append(self._remove_containers())
        if networks := self._list_own("network"):
            run("docker", "network", "rm", *networks)
        if self._keys.exists():
            shutil.rmtree(self._keys)
        return any(changes) or bool(networks)

    def _list(self, kind: str, *options: str) -> list[str]:
        columns = ["--all", "--format={{.Names}}"] if kind == "container" else ["--format={{.Name}}"]
        return run("docker", kind, "ls", *columns, *options).split()

    def _list_own(self, kind: str, *options: str) -> list[str]:
        return self._list(kind, f"--filter=label={self._label}", *options)

    def _refuse_taken(self, kind: str, names: Sequence[str]) -> None:
        if taken := sorted(set(names).intersection(self._list(kind)).difference(self._list_own(kind))):
            raise ContainerHostError(
                f"the {kind} {taken[0]} exists, but was not created with this name and directory: "
                "remove it, or choose another name"
            )

    def _refuse_outdated(self, settings: str) -> None:
        current = self._list_own("container", f"--filter=label={_SETTINGS}={settings}")
        if outdated := sorted(set(self._list_own("container")).difference(current)):
            raise ContainerHostError(
                f"the host {outdated[0]} was created with another image, network or options: "
                "remove the hosts first, for example with `molecule destroy`"
            )

    def _remove_containers(self, keep: Sequence[str] = ()) -> bool:
        if names := [name for name in self._list_own("container") if name not in keep]:
            run("docker", "rm", "--force", "--volumes", *names, timeout_s=300)
        return bool(names)

    def _create_network(self, subnet: str | None) -> bool:
        if self._list_own("network"):
            return False
        options = [f"--subnet={subnet}"] if subnet else []
        run("docker", "network", "create", f"--label={self._label}", *options, self._name)
        return True

    def _start(self, name: str, arguments: Sequence[str]) -> bool:
        if name not in self._list_own("container"):
            identity = [f"--name={name}", f"--hostname={name}", f"--label={self._label}"]
            run("docker", "run", "--detach", "--pull=never", *identity, *arguments)
        elif _inspect(name)["State"]["Running"]:
            return False
        else:
            run("docker", "start", name)
        return True

    def _exchange_keys(self, addresses: Mapping[str, str]) -> bool:
        """Authorize the controller's key on the hosts, and record theirs."""
        key = self._keys / "id_ed25519"
        if not key.exists():
            self._keys.mkdir(mode=0o700, parents=True, exist_ok=True)
            run("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-C", self._name, "-f", key)
        # sshd would reject a mounted file, because it belongs to the controller's user.
        script = "mkdir -p /root/.ssh; cat >/root/.ssh/authorized_keys; cat /etc/ssh/ssh_host_ed25519_key.pub"
        public, lines = key.with_suffix(".pub").read_text(), []
        for name, address in addresses.items():
            host_key = run("docker", "exec", "--interactive", name, "sh", "-ec", script, data=public)
            lines.append(f"{address} {host_key}\n")
        return _write_file(self._keys / "known_hosts", "".join(lines))
