#!/usr/bin/python
# SPDX-License-Identifier: Apache-2.0
"""Gather facts about a host."""

from __future__ import annotations

DOCUMENTATION = r"""
module: swarm_host_info
short_description: Gather host facts and run preflight checks
version_added: 0.1.0
description:
  - Sets the fact C(cluster_host), which this collection's roles use.
  - With O(checks), fails if a requirement is not met, and reports all problems with their fixes.
  - Waits up to a minute for an agent that is starting, as after a reboot.
extends_documentation_fragment:
  - swarm.cluster.connection
  - swarm.cluster.attributes
  - swarm.cluster.attributes.read_only
options:
  checks:
    description:
      - Preflight checks to run.
      - V(engine) stands for a Docker Engine, V(agent) for C(swarm-agent), V(member) for membership of a swarm,
        V(proxy) for the reverse proxy.
    type: list
    elements: str
    choices: [engine, agent, member, proxy]
    default: []
  engine_socket:
    description:
      - The Docker Engine's own socket. Detected automatically if omitted.
    type: path
  commands:
    description:
      - Commands that the host needs. The check V(agent) includes their versions.
    type: list
    elements: str
    default: []
  tcp_ports:
    description:
      - TCP ports that C(swarm-agent) listens on.
    type: list
    elements: int
    default: [2377, 2378, 7946]
  udp_ports:
    description:
      - UDP ports that the networks between hosts use.
    type: list
    elements: int
    default: [4789]
  metrics_addr:
    description:
      - The agent's metrics address. Not checked if empty.
    type: str
    default: ""
  engine_settings:
    description:
      - Settings that are about to be added to C(/etc/docker/daemon.json).
    type: dict
    default: {}
  any_architecture:
    description:
      - Accept a processor for which the package index has no wheels of the agent's dependencies.
    type: bool
    default: false
  agent_python:
    description:
      - The agent's Python, as for M(swarm.cluster.swarm_program).
    type: str
    default: auto
    version_added: 0.5.0
  max_clock_skew:
    description:
      - Maximum clock skew between host and controller, in seconds.
    type: int
    default: 60
  guest:
    description:
      - Accept a Docker Engine whose own swarm mode is in use.
    type: bool
    default: false
  pending:
    description:
      - What the run installs later. The checks accept the old programs that this may replace.
      - V(engine_upgrade) stands for a newer Docker Engine. V(package_files) stands for a directory of packages,
        which are installed with a new engine or with HAProxy.
    type: list
    elements: str
    choices: [engine_upgrade, package_files]
    default: []
    version_added: 0.12.0
  min_free_mb:
    description:
      - Minimum free disk space in megabytes.
    type: int
    default: 500
author:
  - The swarm-agent authors (@swarm-agent)
"""

EXAMPLES = r"""
- name: Run preflight checks
  swarm.cluster.swarm_host_info:
    checks: [engine, agent]
"""

RETURN = r"""
ansible_facts:
  description: The fact C(cluster_host).
  returned: success
  type: dict
  contains:
    cluster_host:
      description: The facts about the host.
      returned: success
      type: dict
"""

import json
import os
import platform
import re
import shutil
import socket
import struct
import subprocess
import sys
import time
from pathlib import Path

from ansible_collections.swarm.cluster.plugins.module_utils import _client, _commands, _confinement, _haproxy, _platforms, _ports, _process, _programs, _python
from ansible_collections.swarm.cluster.plugins.module_utils import _encryption, _engine_flags, _firewalls, _forwarding, _listeners, _metadata, _upgrade
from ansible_collections.swarm.cluster.plugins.module_utils import _engine_record, _smoke_record
from ansible_collections.swarm.cluster.plugins.module_utils._client import ApiError, about_engine
from ansible_collections.swarm.cluster.plugins.module_utils._private_options import PrivateOptionsModule

# Each command is tried in a temporary network namespace of its own.
KERNEL_PARTS = {
    "vxlan": ("ip", "ip link add probe0 type vxlan id 1 dstport 4789"),
    "veth": ("ip", "ip link add probe0 type veth peer name probe1"),
    "bridge": ("ip", "ip link add probe0 type bridge"),
    # The kernel does not load this one on demand. The agent's unit does, because it changes how bridges are filtered.
    "br_netfilter": ("modprobe", "test -e /proc/sys/net/bridge/bridge-nf-call-iptables || modprobe --dry-run br_netfilter"),
    "nftables": ("nft", "nft add table inet probe"),
    "nftables nat": ("nft", "nft 'add table ip probe; add chain ip probe c { type nat hook prerouting priority -100; }'"),
    "wireguard": ("ip", _encryption.KERNEL_TEST),
}


COMMAND_TIMEOUT_S = 60
START_TIMEOUT_S = 60
RECONNECT_S = 20  # an agent that is pending for longer after its start waits for other hosts
USUAL_SOCKET = "/var/run/docker.sock"
MOVED_SOCKET = "/run/docker-engine.sock"
# The record of the settings that the engine's process has applied.
RECORD = "/run/swarm-agent/engine.json"
CONFIGURATION = "/etc/swarm-agent/agent.toml"
UNITS = ("swarm-agent.service", "swarm-agent-net.service")
ENGINE_UNIT = "docker.service"
CONTAINERD_STORE = ["driver-type", "io.containerd.snapshotter.v1"]


def run_with_timeout(module: PrivateOptionsModule, words: list[str]) -> subprocess.CompletedProcess:
    """Run a command. One that hangs is killed with its children, and fails the module: a guessed fact would mislead the roles."""
    try:
        return _commands.run(words, COMMAND_TIMEOUT_S)
    except _commands.CommandTimeout as error:
        module.fail_json(msg="cannot inspect this host: %s. Run it there as root to find out why" % error)
        raise


def kernel(module):
    """Which kernel features are available: true, false, or null if the tool to check this is missing."""
    found = {}
    for part, (tool, line) in KERNEL_PARTS.items():
        if shutil.which(tool) is None or shutil.which("unshare") is None:
            found[part] = None
            continue
        tried = run_with_timeout(module, ["unshare", "--net", "sh", "-c", line])
        found[part] = tried.returncode == 0
    return found


def read_text(path):
    """The file's text; "" if it cannot be read."""
    try:
        with open(path, errors="replace") as file:
            return file.read()
    except OSError:
        return ""


def inspect_metrics(desired, settings, process):
    """Where the agent can serve metrics beside an engine with these settings and this process."""
    command = read_text("/proc/%d/cmdline" % process["pid"]) if process else ""
    flag = re.search(r"--metrics-addr[=\0]([^\0]*)", command)
    of_engine = flag.group(1) if flag else str(settings.get("metrics-addr") or "")
    ports = [_ports.parse_port(one) for one in (desired, of_engine, _ports.FALLBACK_METRICS_ADDR)]
    # An engine whose setting is about to change releases its present port when it restarts.
    found = [one for one in _listeners.list_listeners(ports, []) if not process or one["pid"] != process["pid"]]
    return _ports.plan_metrics(desired, of_engine, found)


def inspect_firewall(answering):
    """Whether the agent's published ports bypass firewalls, and the active ones."""
    paths = ("/etc/swarm-agent/agent.toml", "/etc/systemd/system/swarm-agent.service", "/var/lib/swarm-agent/membership.json")
    is_bypassed = _firewalls.is_bypassed(*map(read_text, paths))
    node_ids = [one for one in (read_stored_membership()["node_id"], answering.get("node_id")) if one]
    obstacles = {}
    try:
        obstacles = _firewalls.find_obstacles(read_text("/etc/ufw/ufw.conf"), read_text("/etc/firewalld/firewalld.conf"))
        active = _firewalls.list_active()
    except OSError:  # swarm_firewall_info reports it
        active = ["unknown"]
    return {"is_bypassed": is_bypassed, "active": active, "node_ids": node_ids, **obstacles}


def inspect_gate(module: PrivateOptionsModule, distribution: _platforms.Platform) -> dict[str, str]:
    """What the kernel lacks for published ports behind the host's firewall, with the remedy; "" if nothing."""
    try:
        missing = _firewalls.list_missing_modules()
    except OSError as error:
        module.fail_json(msg="cannot inspect this host: %s" % error)
        raise
    packages = distribution.base_modules.split()
    return {"kernel_advice": _confinement.advise_on_kernel(_confinement.inspect(), missing, packages) if missing else ""}


def inspect_ufw(module):
    """The agent's ports that ufw keeps closed."""
    if "agent" not in module.params["checks"] or shutil.which("ufw") is None:
        return []
    status = run_with_timeout(module, ["ufw", "status", "verbose"]).stdout
    ports = ["%d/%s" % (port, kind) for kind in ("tcp", "udp") for port in module.params[kind + "_ports"]]
    if "proxy" in module.params["checks"]:
        ports += ["%d/tcp" % port for port in _haproxy.PORTS]
    return _ports.find_closed_ports(status, ports)


def read_versions(module):
    try:
        return _programs.read_versions(["systemctl", "nft", *module.params["commands"]])
    except OSError as error:
        module.fail_json(msg="cannot inspect this host: %s" % error)
        raise


def find_missing(module):
    return sorted({command for command in module.params["commands"] if shutil.which(command) is None})


def find_missing_recommends(distribution):
    """Commands of the packages that the engine's package does not require."""
    commands = list(distribution.certificates)
    # The engine uses AppArmor only where it can load profiles, which most containers cannot.
    if os.path.isdir("/sys/kernel/security/apparmor") and read_text("/sys/module/apparmor/parameters/enabled").startswith("Y"):
        commands += distribution.apparmor
    return [command for command in commands if not shutil.which(command)]


def inspect_smoke_test(answering, units):
    """Whether these very processes have passed."""
    fingerprint = _smoke_record.compute_fingerprint(answering.get("components"), units)
    return {"record": _smoke_record.PATH, "fingerprint": fingerprint, "passed": read_text(_smoke_record.PATH) == fingerprint}


def engine(path):
    """The engine's state. Its socket is at its usual path or, if the agent's socket has taken that path, where the role has moved it."""
    # A link at the other path only prepares the move.
    known = [USUAL_SOCKET] if os.path.islink(MOVED_SOCKET) else [MOVED_SOCKET, USUAL_SOCKET]
    for path in [path] if path else known:
        found = ask_engine(path)
        if found["answers"] or (path == MOVED_SOCKET and os.path.islink(USUAL_SOCKET)):
            break
    found.update(socket=path, socket_unit=os.path.exists("/lib/systemd/system/docker.socket"), aside=os.path.lexists(MOVED_SOCKET))
    return found


def ask_engine(path):
    client = _client.Client(path, timeout=20, patience=0)
    try:
        version = client.get("/version")
        info = client.get("/info")
    except ApiError as error:
        return {"answers": False, "reason": about_engine(error)}
    pools = [pool.get("Base") or "" for pool in info.get("DefaultAddressPools") or ()]
    return {
        "answers": True,
        "version": version["Version"],
        "swarm": (info.get("Swarm") or {}).get("LocalNodeState") or "inactive",
        "node_id": (info.get("Swarm") or {}).get("NodeID") or "",
        "live_restore": bool(info.get("LiveRestoreEnabled")),
        "root": info.get("DockerRootDir"),
        "driver": info.get("Driver"),
        "components": {part["Name"]: part.get("Version") for part in version.get("Components") or ()},
        "containers": info.get("Containers"),
        "running": info.get("ContainersRunning") or 0,
        "containerd_store": CONTAINERD_STORE in (info.get("DriverStatus") or ()),
        "pools": pools,
        "pools_lost": any("/" not in pool for pool in pools),
    }


def taken_up(seen, settings):
    """The settings that the engine's process has applied; null if no engine runs."""
    if seen is None:
        return None
    return _process.taken_up(seen, settings, _process.read_record(RECORD), _process.age(seen))


def list_engine_directories(found, settings):
    """Where the engine keeps its data. The containerd store ignores data-root."""
    directories = [settings.get("data-root") or found.get("root") or "/var/lib/docker"]
    if found.get("containerd_store") and os.path.isdir("/var/lib/containerd"):
        directories.append("/var/lib/containerd")
    return directories


def free_mb(path):
    """Free space where ``path`` is, or will be."""
    while not os.path.exists(path):
        path = os.path.dirname(path)
    usage = os.statvfs(path)
    return usage.f_bavail * usage.f_frsize // 2**20


def default_address():
    """This host's address on its default route. Sends nothing."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(("192.0.2.1", 9))
            return probe.getsockname()[0]
        except OSError:
            return ""


def moved_to():
    """The address in the agent's configuration, which it has only if the host's address has changed since it joined."""
    try:
        with open(CONFIGURATION) as file:
            found = re.search(r'^advertise_addr *= *"([^"]*)"', file.read(), re.MULTILINE)
    except OSError:
        return ""
    return found.group(1) if found else ""


def addresses(module):
    """This host's IPv4 addresses, by interface."""
    shown = run_with_timeout(module, ["ip", "-4", "-oneline", "address", "show"]).stdout
    found = {}
    for line in shown.splitlines():
        _number, interface, _family, address = line.split()[:4]
        found.setdefault(interface, []).append(address.partition("/")[0])
    return found


def os_release():
    found = _platforms.read_os_release()
    return {"id": found.get("ID", ""), "version": found.get("VERSION_ID", ""), "name": found.get("PRETTY_NAME", "")}


def membership(client, patience=0.0):
    """The host's membership, from its agent. Waits up to ``patience`` seconds for an agent that is just starting."""
    deadline = time.monotonic() + patience
    while True:
        try:
            swarm = client.get("/info").get("Swarm") or {}
            break
        except ApiError as error:
            if time.monotonic() >= deadline:
                said = _process.last_words(UNITS[0]) if patience else ""
                reason = str(error) + ("; its last log lines: " + said if said else "")
                return {"state": "absent", "reason": reason, "manager": False, "node_id": "", "managers": []}
        time.sleep(0.3)
    return {
        "state": swarm.get("LocalNodeState") or "inactive",
        "reason": swarm.get("Error") or "",
        "manager": bool(swarm.get("ControlAvailable")),
        "node_id": swarm.get("NodeID") or "",
        "address": swarm.get("NodeAddr") or "",
        "cluster_id": (swarm.get("Cluster") or {}).get("ID") or "",
        "managers": [m["Addr"] for m in swarm.get("RemoteManagers") or ()],
        **inspect_encryption(client, swarm),
    }


def inspect_encryption(client, swarm):
    """The key ``encryption``, which only a manager with a leader has."""
    if not swarm.get("ControlAvailable") or swarm.get("Error"):
        return {}
    try:
        return {"encryption": _encryption.read_state(_client.Client(client.path, timeout=10, patience=0), swarm)}
    except ApiError:
        return {}


def is_agent_starting(client: _client.Client) -> bool:
    if _process.has_job(UNITS[0]):
        return True
    process = _process.units(UNITS[:1])[UNITS[0]]["process"]
    return bool(process) and _process.age(process) < RECONNECT_S and membership(client)["state"] == "pending"


def wait_for_agent(client: _client.Client) -> None:
    """Wait for an agent that is starting, because a host accepts SSH connections earlier in its boot."""
    deadline = time.monotonic() + START_TIMEOUT_S
    while is_agent_starting(client) and time.monotonic() < deadline:
        time.sleep(0.3)


def read_stored_membership():
    """The node ID and role on disk, for when the agent is stopped or locked. Empty if unknown."""
    try:
        stored = json.loads(read_text("/var/lib/swarm-agent/membership.json"))
        return {"node_id": stored["node_id"], "role": stored["role"]}
    except (ValueError, KeyError, TypeError):
        return {"node_id": "", "role": ""}


def list_ssh_accounts():
    """The accounts that the role has created for identities. Not ``getpwall``, which may list a whole directory service."""
    entries = [line.split(":") for line in read_text("/etc/passwd").splitlines()]
    return [entry[0] for entry in entries if entry[4:5] == ["swarm-agent identities"]]


def python():
    version = list(sys.version_info[:3])
    return {"version": version, "tag": "cp%d%d" % tuple(version[:2]), "path": sys.executable}


def inspect_agent_python(setting, distribution):
    """The package to install for the agent's Python, and the reason if it cannot be used; both may be empty."""
    try:
        return {"package": _python.choose(setting, distribution, Path("/opt/swarm-agent")).package, "error": ""}
    except _python.PythonError as error:
        return {"package": "", "error": str(error)}


def main():
    spec = dict(
        _client.ARGUMENTS,
        checks={"type": "list", "elements": "str", "choices": ["engine", "agent", "member", "proxy"], "default": []},
        engine_socket={"type": "path"},
        commands={"type": "list", "elements": "str", "default": []},
        tcp_ports={"type": "list", "elements": "int", "default": [2377, 2378, 7946]},
        udp_ports={"type": "list", "elements": "int", "default": [4789]},
        metrics_addr={"type": "str", "default": ""},
        engine_settings={"type": "dict", "default": {}},
        any_architecture={"type": "bool", "default": False},
        agent_python={"type": "str", "default": "auto"},
        max_clock_skew={"type": "int", "default": 60},
        guest={"type": "bool", "default": False},
        pending={"type": "list", "elements": "str", "choices": ["engine_upgrade", "package_files"], "default": []},
        min_free_mb={"type": "int", "default": 500},
    )
    module = PrivateOptionsModule(argument_spec=spec, supports_check_mode=True)
    params = module.params
    # The directories of administration commands, which this user's PATH may lack.
    os.environ["PATH"] = os.environ.get("PATH", "") + ":/usr/sbin:/sbin"
    wait_for_agent(_client.Client.of(module))
    # Connecting to the engine's socket may start the engine, so this precedes the other facts.
    answering = engine(params["engine_socket"])
    units, settings = _process.units(UNITS + (ENGINE_UNIT,)), _process.settings_file()
    planned = {**settings["settings"], **({} if params["guest"] else params["engine_settings"])}
    process = units[ENGINE_UNIT]["process"]
    command = read_text("/proc/%d/cmdline" % process["pid"]).split("\0") if process else []
    answering.update(_engine_flags.inspect(command, answering, settings["settings"], params["engine_settings"]))
    distribution = _platforms.detect()
    facts = {
        "hostname": socket.gethostname(),
        "address": default_address(),
        "addresses": addresses(module) if shutil.which("ip") else {},
        "moved_to": moved_to(),
        "python": python(),
        "agent_python": inspect_agent_python(params["agent_python"], distribution) if "agent" in params["checks"] else {},
        "platform": _platforms.build_fact(distribution),
        "machine": platform.machine(),
        "bits": 8 * struct.calcsize("P"),
        "libc": list(platform.libc_ver()),
        "os": os_release(),
        "root": os.geteuid() == 0,
        "systemd": os.path.isdir("/run/systemd/system"),
        "selinux": all(map(os.path.exists, ("/sys/fs/selinux/enforce", "/etc/selinux/config"))),
        "free_mb": {path: free_mb(path) for path in ["/var/lib/swarm-agent", "/opt/swarm-agent"] + list_engine_directories(answering, planned)},
        "apt": shutil.which("apt-get") is not None,
        "missing": find_missing(module),
        "programs": read_versions(module) if "agent" in params["checks"] else {},
        "fips": _encryption.is_fips_enabled(),
        "kernel": kernel(module) if "agent" in params["checks"] else {},
        "confinement": _confinement.inspect() if "agent" in params["checks"] else {},
        "units": {name: units[name] for name in UNITS},
        "ports": [one for one in _listeners.list_listeners(params["tcp_ports"], params["udp_ports"]) if not one["own"]],
        "metrics": inspect_metrics(params["metrics_addr"], planned, units[ENGINE_UNIT]["process"]),
        "proxy": _haproxy.inspect(distribution, _listeners.list_listeners(_haproxy.PORTS, [])) if "proxy" in params["checks"] else _haproxy.read_state(),
        "unrouted": _forwarding.list_unrouted(),
        "firewall": {**inspect_firewall(answering), **inspect_gate(module, distribution)},
        "ufw_closed": inspect_ufw(module),
        "missing_recommends": find_missing_recommends(distribution),
        "smoke_test": inspect_smoke_test(answering, units),
        "engine": dict(answering, unit=units[ENGINE_UNIT], taken_up=taken_up(units[ENGINE_UNIT]["process"], settings)),
        "daemon_json": dict(settings, reverted=_engine_record.revert(settings["settings"])),
        "swarm": membership(_client.Client.of(module), 0.0 if module.check_mode or "member" not in params["checks"] else 20.0),
        "stored": read_stored_membership(),
        "ssh_accounts": list_ssh_accounts(),
        "playbook_settings": read_text("/etc/swarm-agent/playbook-settings").split(),
        "time": time.time(),
    }
    running, level = (units[UNITS[0]]["process"] or {}).get("version", ""), facts["swarm"].get("encryption", {}).get("level")
    facts["migration"] = _upgrade.inspect_migration(Path("/opt/swarm-agent"), running, level)
    versions = (running, _upgrade.find_installed(Path("/opt/swarm-agent"))) if facts["stored"]["node_id"] else ()
    facts["metadata"] = {"cloud": _metadata.find_cloud(), "is_open": _metadata.is_open(versions, level)}
    facts["unfinished_upgrade"] = "agent" in params["checks"] and (any(facts["migration"].values()) or _upgrade.is_heartbeat_held(_upgrade.connect()))
    module.exit_json(changed=False, ansible_facts={"cluster_host": facts})


if __name__ == "__main__":
    main()
