"""Decide whether the demo can run on this machine, before ``./run`` installs anything.

It prints ``COMMAND=PACKAGE`` for each Debian package to install. It runs without ``.venv``, so it and its
imports use only the standard library. The first of these rules that fails stops the demo:

1. The processor is x86_64 or arm64, and ssh and Docker can express the clone's path.
2. A running engine is accessible, and its containers are on this machine's network.
3. Without a running engine, the user is root and may create containers.
4. Missing programs can be installed, which needs root and apt.
5. The base image can be built, is in the engine, or has a registry whose name resolves.
"""

from __future__ import annotations

import importlib.util
import ipaddress
import json
import os
import platform
import re
import shutil
import socket
import sys
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from devtools.hosts import engine
from devtools.hosts.collection import local_engine
from devtools.hosts.images import debian
from devtools.hosts.packages import CACHE
from devtools.hosts.shell import Failure, say

ROOT = Path(__file__).resolve().parents[2]
# What inventories/local names; with other names the demo writes an inventory of its own.
DEFAULT_PREFIX, DEFAULT_SUBNET = "swarm-demo", "172.30.77.0/24"
PREFIX = os.environ.get("SWARM_DEMO_PREFIX", DEFAULT_PREFIX)
SUBNET = os.environ.get("SWARM_DEMO_SUBNET", DEFAULT_SUBNET)

_PACKAGES = {"ssh": "openssh-client", "ssh-keygen": "openssh-client", "ensurepip": "python3-venv"}
_ENGINE_PACKAGES = {
    "dockerd": "docker.io",
    "docker": "docker.io",
    "iptables": "iptables",
    "ip": "iproute2",
    "nft": "nftables",
}
_ADMIN_CAPABILITIES = 1 << 12 | 1 << 21  # CAP_NET_ADMIN and CAP_SYS_ADMIN
_OTHER_MACHINE = "Run the demo in a Linux virtual machine, such as one of Lima or Colima"


@dataclass(frozen=True)
class DemoMachine:
    """What the rules know about this machine."""

    processor: str
    clone: str
    is_root: bool
    has_capabilities: bool
    commands: frozenset[str]  # those that are installed; Python's ensurepip counts as one
    engine: str  # "running", "denied" or "stopped"
    engine_problem: str = ""
    has_base_image: bool = True  # or can get it
    uses_apparmor: bool = False
    has_bridge_filter: bool = True


def parse_subnet(text: str) -> ipaddress.IPv4Network:
    try:
        subnet = ipaddress.IPv4Network(text)
    except ValueError as error:
        raise Failure(f"SWARM_DEMO_SUBNET: {error}; write it as {DEFAULT_SUBNET}") from error
    if subnet.prefixlen != 24:
        raise Failure(f"SWARM_DEMO_SUBNET must be a /24, not {subnet}")
    return subnet


def _check_engine(machine: DemoMachine) -> None:
    if machine.engine == "denied":
        raise Failure(
            f"you may not use {engine.DEFAULT_SOCKET}. Run `sudo ./run demo`, or join the group docker with "
            "`sudo usermod -aG docker $USER` and log in again"
        )
    if machine.engine == "running":
        if machine.engine_problem:
            raise Failure(f"the Docker Engine cannot run the demo's hosts: {machine.engine_problem}")
    elif not machine.is_root:
        step = (
            "Start it with `sudo systemctl start docker`" if "dockerd" in machine.commands else "Install it"
        )
        raise Failure(
            f"no Docker Engine runs at {engine.DEFAULT_SOCKET}, and rootless Docker and Docker Desktop "
            f"cannot run the demo's hosts. {step}, or run `sudo ./run demo`"
        )
    elif not machine.has_capabilities:
        raise Failure(
            "this is an unprivileged container, in which no Docker Engine can start. "
            f"{_OTHER_MACHINE}, or start the container with --privileged"
        )


def _list_missing(machine: DemoMachine) -> dict[str, str]:
    needed = dict(_PACKAGES)
    if machine.engine == "stopped":
        needed |= _ENGINE_PACKAGES | ({"apparmor_parser": "apparmor"} if machine.uses_apparmor else {})
    else:
        needed["docker"] = "docker-cli"
    return {command: package for command, package in needed.items() if command not in machine.commands}


def plan_packages(machine: DemoMachine) -> dict[str, str]:
    """Return the Debian packages to install, by the commands that they provide. Raises Failure."""
    if machine.processor not in ("x86_64", "aarch64"):
        raise Failure(f"the demo needs an x86_64 or arm64 machine, but this one is {machine.processor}")
    if found := re.search(r'[:"\\$%]', machine.clone):
        raise Failure(f"ssh or Docker would misread the {found[0]} in {machine.clone}. Move the clone")
    _check_engine(machine)
    missing = _list_missing(machine)
    has_apt = "apt-get" in machine.commands
    if missing and not has_apt:
        start = ", and start Docker" if machine.engine == "stopped" else ""
        raise Failure(
            f"these programs are missing: {', '.join(missing)}. "
            f"Install them with this system's package manager{start}"
        )
    if not machine.has_base_image:
        if not (has_apt and machine.is_root):
            build = ". To build it instead, run `sudo apt-get install debian-archive-keyring`" * has_apt
            raise Failure(
                f"no registry is reachable for {debian.OFFICIAL['bookworm']}. Load that image with "
                f"`docker load`, or set {debian.VARIABLE} to a copy in a registry of yours{build}"
            )
        missing["debian-archive-keyring"] = "debian-archive-keyring"  # to build the base from packages
    if missing and not machine.is_root:
        names = " ".join(dict.fromkeys(missing.values()))
        raise Failure(f"packages are missing. Run `sudo apt-get install {names}`, and then the demo again")
    return missing


def find_engine_problem(info: Mapping[str, Any], kernel: str, container_name: str) -> str:
    """``container_name`` is this machine's host name if it is a container, and otherwise empty."""
    if problem := local_engine.find_engine_problem(info, kernel):
        return str(problem)
    if container_name and info.get("Name") != container_name:
        return "it runs outside this container. Run the demo there, or use privileged Docker-in-Docker"
    return ""


def _can_get_base_image(local: engine.Engine | None, info: Mapping[str, Any]) -> bool:
    """Asks at most the machine's name server, and never a registry."""
    name = debian.choose_name()
    if name != debian.OFFICIAL["bookworm"] or (local and local.has_image(name)):
        return True
    if info.get("HttpsProxy") or (info.get("RegistryConfig") or {}).get("Mirrors"):
        return True
    try:
        return bool(socket.getaddrinfo("registry-1.docker.io", 443))
    except OSError:
        return False


def _read_text(path: str) -> str:
    return Path(path).read_text() if os.access(path, os.R_OK) else ""


def inspect_machine() -> DemoMachine:
    names = (*_PACKAGES, *_ENGINE_PACKAGES, "apt-get", "apparmor_parser")
    commands = {name for name in names if shutil.which(name)}
    commands |= {"ensurepip"} if importlib.util.find_spec("ensurepip") else set()
    found = engine.find()
    local = engine.Engine(found) if found and "docker" in commands else None
    info = json.loads(local.docker("info", "--format={{json .}}", timeout=60)) if local else {}
    container_name = socket.gethostname() if Path("/.dockerenv").exists() else ""
    capabilities = int(_read_text("/proc/self/status").partition("CapEff:")[2].split()[0], 16)
    return DemoMachine(
        processor=platform.machine(),
        clone=str(ROOT),
        is_root=os.geteuid() == 0,
        has_capabilities=capabilities & _ADMIN_CAPABILITIES == _ADMIN_CAPABILITIES,
        commands=frozenset(commands),
        engine="running" if found else "denied" if engine.is_denied() else "stopped",
        engine_problem=find_engine_problem(info, os.uname().release, container_name) if local else "",
        has_base_image=_can_get_base_image(local, info),
        uses_apparmor=_read_text("/sys/module/apparmor/parameters/enabled").startswith("Y"),
        has_bridge_filter=local_engine.BRIDGE_FILTER.exists(),
    )


def describe_changes(machine: DemoMachine, packages: Mapping[str, str]) -> str:
    base = debian.choose_name()
    is_built = base.startswith(debian.REPOSITORY) or "debian-archive-keyring" in packages
    changes = [
        packages and f"installs Debian packages: {', '.join(dict.fromkeys(packages.values()))}",
        f"installs Python packages into {ROOT}/.venv",
        machine.engine == "stopped"
        and f"starts a Docker Engine if none runs, with data in {engine.DATA_DIR}",
        not machine.has_bridge_filter
        and "loads the kernel module br_netfilter, so that the firewall sees bridged packets until a reboot",
        f"builds a host image from {'Debian packages' if is_built else base}, and caches files in {CACHE}",
        f"creates the containers {PREFIX}-1, -2, -3 and -registry on a network of their own, {SUBNET}",
        f"creates SSH keys and a certificate authority in {ROOT}/.cache",
    ]
    return "\n".join(
        [
            "The demo changes this machine as follows:",
            *(f"  - {change}" for change in changes if change),
            "The hosts share this machine's kernel and have most of root's capabilities.",
            "They are not given its disks, cannot set its clock, and apply no kernel settings at boot.",
            "./run demo-down removes them.",
        ]
    )


def main() -> int:
    try:
        parse_subnet(SUBNET)
        machine = inspect_machine()
        packages = plan_packages(machine)
    except Failure as failure:
        say(f"error: {failure}")
        return 1
    say(describe_changes(machine, packages))
    print(*(f"{command}={package}" for command, package in packages.items()))
    return 0


if __name__ == "__main__":
    sys.exit(main())
