"""The sequence that every supported platform must pass, on containers or virtual machines.

1. site.yml installs the hosts.
2. A service with a secret, a volume and a published port runs on every host, on an overlay network.
3. A second run of site.yml changes nothing and replaces no container.
4. reset.yml removes the agent and keeps the volume.
"""

from __future__ import annotations

import base64
import contextlib
import functools
import http.client
import json
import shlex
import tempfile
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

from devtools.hosts.hosts import ROOT
from devtools.hosts.shell import Failure, run, say, wait_for
from devtools.hosts.swarm import SOCKET, Play, play

SERVICE = "acceptance"  # also the name of its network, secret and volume
DOCKER = f"docker --host unix://{SOCKET}"
CONTAINER = f"$({DOCKER} ps --quiet --filter name={SERVICE})"
_ENGINE = "docker --host unix:///var/run/docker.sock"
PORT = 8095
_SECRET = "opensesame"
_SCRIPT = (
    f"echo $(cat /run/secrets/{SERVICE}) $(hostname) $(busybox uname -m) >/data/index.html"
    " && exec busybox httpd -f -p 8080 -h /data"
)
_OUR_FILES = (
    "/opt/swarm-agent /etc/swarm-agent /run/swarm-agent /var/lib/swarm-agent /usr/local/bin/swarmctl "
    "/run/docker/plugins/swarm.sock /etc/systemd/system/swarm-agent* /sys/class/net/swarm*"
)


class ReachableHosts(Protocol):
    """What ``HostSet`` and ``MachineSet`` have in common. ``name`` is also the host name."""

    def name(self, number: int) -> str: ...

    def address(self, number: int) -> str: ...

    def ssh(self, number: int, command: str, *, check: bool = ..., timeout: float = ...) -> str: ...


class InventoryHosts:
    """The hosts of any inventory, reached through Ansible. Numbered from 1, the managers first."""

    def __init__(self, inventory: Path) -> None:
        self._inventory = inventory
        self._names = self._run_ansible("managers:workers", "--list-hosts").split()[2:]
        self.numbers = range(1, len(self._names) + 1)

    @functools.cache  # noqa: B019 - lives as long as the run
    def name(self, number: int) -> str:
        return self.ssh(number, "uname -n").strip()

    @functools.cache  # noqa: B019
    def address(self, number: int) -> str:
        message = '{"msg": "{{ ansible_host }}"}'
        return str(self._call(number, "ansible.builtin.debug", message, 60)["msg"])

    def ssh(self, number: int, command: str, *, check: bool = True, timeout: float = 120) -> str:
        # Encoded, because Ansible would take Docker's templates for its own.
        script = f"echo {base64.b64encode(command.encode()).decode()} | base64 -d | sh"
        result = self._call(number, "ansible.builtin.shell", json.dumps({"cmd": script}), timeout)
        if check and result.get("rc") != 0:
            cause = result.get("stderr") or result.get("msg")
            raise Failure(f"`{command}` failed on {self._names[number - 1]}: {cause}")
        return str(result.get("stdout", ""))

    def _call(self, number: int, module: str, arguments: str, timeout: float) -> Any:
        host = self._names[number - 1]
        with tempfile.TemporaryDirectory() as results:
            words = (f"--module-name={module}", f"--args={arguments}", f"--tree={results}")
            output = self._run_ansible(host, *words, timeout=timeout)
            if not Path(results, host).exists():
                raise Failure(f"Ansible returned no result for {host}: {output}")
            return json.loads(Path(results, host).read_text())

    def _run_ansible(self, *words: str, timeout: float = 60) -> str:
        command = ["env", f"ANSIBLE_CONFIG={ROOT}/ansible.cfg", "ansible", f"--inventory={self._inventory}"]
        return run([*command, *words], check=False, timeout=timeout).stdout


@dataclass(frozen=True)
class Acceptance:
    """``run`` is the whole sequence; a test with checks of its own can call the steps one by one."""

    hosts: ReachableHosts
    inventory: Path
    numbers: Sequence[int]  # the inventory's hosts, a manager first
    image: str  # must have /bin/busybox
    logs: Path  # for the playbooks' output and the final backup
    variables: Mapping[str, object] = field(default_factory=dict)
    timeout: float = 600  # seconds for each playbook or wait

    def run(self) -> None:
        self.install()
        self.deploy()
        self.check_service()
        self.check_second_run()
        self.reset()

    def install(self) -> Play:
        return self.play("site.yml")

    def deploy(self) -> None:
        options = (
            f"--detach --name {SERVICE} --mode global --network {SERVICE} --secret {SERVICE} "
            f"--mount source={SERVICE},target=/data --publish {PORT}:8080 --stop-signal KILL "
            "--hostname {{.Node.Hostname}} --no-healthcheck --entrypoint /bin/busybox"
        )
        self.ssh(
            self.numbers[0],
            f"{DOCKER} network create --driver overlay {SERVICE}"
            f" && echo {_SECRET} | {DOCKER} secret create {SERVICE} -"
            f" && {DOCKER} service create {options} {self.image} sh -c {shlex.quote(_SCRIPT)}",
        )

    def check_service(self) -> None:
        """Every task responds through each host's published port, and to each task by the service's name."""
        pages = {self._expect_page(number) for number in self.numbers}
        attempts = range(2 * len(self.numbers))
        script = "; ".join(f"wget -q -O - http://{SERVICE}:8080/" for _ in attempts)
        call = f"{DOCKER} exec {CONTAINER} sh -ec '{script}'"

        def check(number: int) -> None:
            name = self.hosts.name(number)
            self._wait(
                f"all tasks at {name}'s port", lambda: {self._fetch(number) for _ in attempts} == pages
            )
            self._wait(
                f"all tasks by name from {name}",
                lambda: set(self.ssh(number, call, check=False).splitlines()) == pages,
            )

        for number in self.numbers:
            check(number)

    def check_second_run(self) -> None:
        before = self._list_containers()
        if changed := self.play("site.yml").changed:
            raise Failure(f"the second run of site.yml changed {sorted(changed)}")
        if (after := self._list_containers()) != before:
            raise Failure(f"the second run of site.yml replaced the containers {before} by {after}")

    def reset(self) -> None:
        backup = {"cluster_backup_dir": str(self.logs), "cluster_backup_key": str(self.logs / "swarm.key")}
        self.play("playbooks/reset.yml", cluster_assume_yes=True, **backup)
        leftovers = (
            f"ls -d {_OUR_FILES} 2>/dev/null; {_ENGINE} ps --all --quiet --filter name={SERVICE};"
            " ip netns; nft list tables | grep swarm; true"
        )
        volume = f"$({_ENGINE} volume inspect --format {{{{.Mountpoint}}}} {SERVICE})"
        for number in self.numbers:
            name = self.hosts.name(number)
            if left := self.ssh(number, leftovers):
                raise Failure(f"reset.yml left on {name}:\n{left}")
            if (page := self.ssh(number, f"cat {volume}/index.html")) != self._expect_page(number):
                raise Failure(f"after reset.yml, the volume on {name} holds {page!r}")

    def play(self, playbook: str, *words: str, **variables: object) -> Play:
        say(f"running {playbook}")
        self.logs.mkdir(parents=True, exist_ok=True)
        words += ("--extra-vars", json.dumps({**self.variables, **variables}))
        ran = play(self.inventory, *words, playbook=playbook, timeout=self.timeout)
        with (self.logs / "ansible.log").open("a") as log:
            log.write(ran.said)
        if ran.code:
            raise Failure(f"{playbook} failed:\n{ran.said[-4000:]}")
        return ran

    def ssh(self, number: int, command: str, *, check: bool = True) -> str:
        return self.hosts.ssh(number, command, check=check, timeout=self.timeout).strip()

    def _expect_page(self, number: int) -> str:
        return f"{_SECRET} {self.hosts.name(number)} {self.ssh(number, 'uname -m')}"

    def _list_containers(self) -> list[str]:
        return [self.ssh(number, f"echo {CONTAINER}") for number in self.numbers]

    def _fetch(self, number: int) -> str:
        connection = http.client.HTTPConnection(self.hosts.address(number), PORT, timeout=10)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", "/")
            return connection.getresponse().read().decode().strip()
        return ""

    def _wait(self, what: str, condition: Callable[[], bool]) -> None:
        try:
            wait_for(what, condition, timeout=self.timeout, every=2)
        except Failure as failure:
            state = f"({DOCKER} service ps --no-trunc {SERVICE}; swarmctl doctor) 2>&1"
            raise Failure(f"{failure}\n{self.ssh(self.numbers[0], state, check=False)}") from None
