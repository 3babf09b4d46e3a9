"""``./run demo`` and ``./run demo-down``: three hosts, the playbook, a sample service, and what to try next."""

from __future__ import annotations

import contextlib
import http.client
import json
import os
import shlex
import shutil
import socket
import ssl
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

from devtools.hosts import engine, image
from devtools.hosts.hosts import ROOT, HostSet
from devtools.hosts.images import debian
from devtools.hosts.requirements import DEFAULT_PREFIX, DEFAULT_SUBNET, PREFIX, SUBNET, parse_subnet
from devtools.hosts.shell import Failure, run, say, wait_for

COUNT = 3
# Declares the sample service, with the following port and names.
WORKLOADS = ROOT / "inventories/local/group_vars/all.yml"
PUBLISHED = 8080
SERVICE = "hello"
HOST_NAME = "hello.internal"


def _hosts(machine: engine.Engine) -> HostSet:
    return HostSet(machine, PREFIX, parse_subnet(SUBNET), ROOT / ".cache" / PREFIX, isolated=False)


def up(count: int = COUNT) -> None:
    started = time.monotonic()
    machine = engine.start()
    hosts = _hosts(machine)
    numbers = range(1, count + 1)
    changed = hosts.up(numbers)
    say(
        f"{count} hosts and a registry {'are up' if changed else 'were up already'} ({time.monotonic() - started:.0f} s)"
    )
    environment = {**os.environ, "ANSIBLE_CONFIG": str(ROOT / "ansible.cfg")}
    inventory = "inventories/local"
    if (PREFIX, SUBNET, count) != (DEFAULT_PREFIX, DEFAULT_SUBNET, COUNT):
        written = hosts.write_inventory(numbers, [])
        proxies = {"swarm_proxies": {"hosts": dict.fromkeys(map(hosts.name, numbers))}}
        written.write_text(json.dumps(json.loads(written.read_text()) | proxies))
        (written.parent / "group_vars").mkdir(exist_ok=True)
        shutil.copy(WORKLOADS, written.parent / "group_vars")
        inventory = str(written)
    argv = ["ansible-playbook", "site.yml", "--inventory", inventory]
    say(f"$ {shlex.join(argv)}")
    played = subprocess.run(argv, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, check=False)
    if played.returncode != 0:
        raise Failure(f"ansible-playbook ended with {played.returncode}; its own words are above")
    tools = hosts.directory / "bin"
    swarm = {
        **{k: v for k, v in os.environ.items() if k != "DOCKER_CONTEXT"},
        "DOCKER_HOST": f"ssh://root@{hosts.name(1)}",
        "PATH": f"{tools}:{os.environ['PATH']}",
    }

    def docker(*words: str) -> str:
        return run(["docker", *words], env=swarm, timeout=120).stdout.rstrip()

    urls = [f"http://{hosts.address(number)}:{PUBLISHED}/" for number in numbers]
    for number, url in zip(numbers, urls, strict=True):
        wait_for(f"an answer at {url}", partial(_fetch, hosts.address(number)), timeout=60)
    for words in (("node", "ls"), ("service", "ls"), ("service", "ps", SERVICE)):
        print(f"\n$ docker {' '.join(words)}\n{docker(*words)}")
    print(f"\nThe service answers through every host: curl {urls[0]}\n  {_fetch(hosts.address(1))}")
    print(f"\nIt also answers over HTTPS, with the swarm's private CA: {_wait_for_https(hosts, numbers)}")
    print(f"\nThe service is declared in {WORKLOADS.relative_to(ROOT)}. Change it, and run ./run demo again.")
    write_swarmctl(tools)


def print_next_steps() -> None:
    print(describe_next_steps(_hosts(engine.start()), with_sudo="SUDO_UID" in os.environ))


def write_swarmctl(tools: Path) -> None:
    """Write a ``swarmctl`` that runs this clone's source from any directory."""
    start = "import runpy, sys; sys.path[0] = sys.argv.pop(1); runpy.run_module('swarm_agent.cli', run_name='__main__')"
    command = shlex.join(
        [sys.executable, "-X", f"pycache_prefix={ROOT}/.cache/pycache", "-c", start, str(ROOT)]
    )
    (tools / "swarmctl").write_text(f'#!/bin/sh\nexec {command} "$@"\n')
    (tools / "swarmctl").chmod(0o755)


def describe_next_steps(hosts: HostSet, *, with_sudo: bool) -> str:
    """Return commands to try. The last line is the one to paste."""
    others = " ".join(f"--fallback ssh://root@{hosts.name(number)}" for number in range(2, COUNT + 1))
    docker = f"{'sudo ' * with_sudo}docker --host unix://{hosts.engine.socket}"
    tools = shlex.quote(str(hosts.directory / "bin"))
    return f"""
Things to try:
  swarmctl status
  swarmctl why {SERVICE}
  swarmctl dashboard {others}
  {docker} kill {hosts.name(COUNT)}  # cut a host's power
  docker service ps {SERVICE}  # its tasks move to the other hosts
  {docker} start {hosts.name(COUNT)}  # bring the host back

First paste this line, which points swarmctl and docker at the swarm in this shell:
  export DOCKER_HOST=ssh://root@{hosts.name(1)} PATH={tools}:"$PATH\""""


def _wait_for_https(hosts: HostSet, numbers: range) -> str:
    """Save the private CA's root. Once all hosts serve the route, return a curl command with its output."""
    root = hosts.directory / "private-ca.crt"
    read_root = partial(hosts.ssh, 1, "swarmctl certificate root 2>/dev/null", check=False)
    wait_for("the private CA", read_root, timeout=60)
    root.write_text(read_root())
    for address in map(hosts.address, numbers):
        wait_for(f"an answer over HTTPS at {address}", partial(_fetch_https, address, root), timeout=60)
    target = f"--resolve {HOST_NAME}:443:{hosts.address(1)} https://{HOST_NAME}/"
    return f"curl --cacert {shlex.quote(str(root))} {target}\n  {_fetch_https(hosts.address(1), root)}"


def _fetch_https(address: str, root: Path) -> str | None:
    context = ssl.create_default_context(cafile=root)
    with contextlib.closing(http.client.HTTPConnection(HOST_NAME, 443)) as connection:
        try:
            with socket.create_connection((address, 443), timeout=3) as plain:
                connection.sock = context.wrap_socket(plain, server_hostname=HOST_NAME)
            connection.request("GET", "/", headers={"Host": HOST_NAME})
            response = connection.getresponse()
            return response.read().decode().strip() if response.status == 200 else None
        except (OSError, http.client.HTTPException):
            return None


def _fetch(address: str) -> str | None:
    connection = http.client.HTTPConnection(address, PUBLISHED, timeout=3)
    try:
        connection.request("GET", "/")
        return connection.getresponse().read().decode().strip()
    except (OSError, http.client.HTTPException):
        return None
    finally:
        connection.close()


def down() -> None:
    found = engine.find()
    if found is None:
        if os.geteuid() != 0 and (engine.RUN_DIR.exists() or engine.is_denied()):
            raise Failure("you may not use this machine's Docker Engine: run `sudo ./run demo-down`")
        kept = engine.stop()
        say("no Docker Engine runs on this machine, so no demo host does")
        return
    for name in _hosts(engine.Engine(found)).down():
        say(f"removed {name}")
    machine = engine.Engine(found)
    references = [f"--filter=reference={name}" for name in (image.REPOSITORY, debian.REPOSITORY)]
    tags = machine.docker("images", "--format={{.Repository}}:{{.Tag}}", *references).split()
    if tags and not machine.docker("ps", "--all", "--quiet", f"--filter=label={image.LABEL}"):
        machine.docker("rmi", "--force", *tags)
        say("removed the host image from the engine")
    kept = engine.stop()
    say(
        kept or "the Docker Engine that the demo started is stopped"
        if found == engine.OWN_SOCKET
        else "the machine's Docker Engine stays"
    )
    say("left as caches: .venv and .cache here, ~/.cache/swarm-agent; and any installed packages")
    if os.environ.get("DOCKER_HOST") == f"ssh://root@{PREFIX}-1":
        say("this shell still points at the demo: run `unset DOCKER_HOST; hash -r`")


def main() -> int:
    try:
        {"up": up, "next-steps": print_next_steps, "down": down}[sys.argv[1]]()
    except Failure as failure:
        say(f"error: {failure}")
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
