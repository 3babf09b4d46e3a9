"""An ``ssh`` for Ansible that runs nothing. A host's name selects how it responds.

Run as a program, it records each module and each probe in the file ``calls`` of the working directory.
The file ``results.json`` there may have the results of modules, by module or by "HOST MODULE".
Its key "HOST MODULE N" applies only to the Nth such call. A result with ``unreachable`` ends the connection.
The calls of the modules that it lists under "record arguments" are recorded with all their arguments.
"""

import ast
import json
import os
import re
import signal
import sys
import time
from pathlib import Path

SWARMS = {
    "worker": {"manager": False},
    "blank": {"manager": False, "state": "inactive"},
    "stopped": {"manager": False, "state": "absent", "reason": "connection refused"},
    "leaderless": {"reason": "the swarm does not have a leader"},
}
ACTIVE = {"there": True, "state": "active", "enabled": True, "process": None}
FIT_FOR_AGENT = {
    "machine": "x86_64",
    "bits": 64,
    "libc": ["glibc"],
    "python": {"version": [3, 11]},
    "agent_python": {"error": "", "package": ""},
    "platform": {"has_repository": False, "has_engine": True},
    "kernel": {"wireguard": True},
    "units": {"swarm-agent.service": ACTIVE},
    "proxy": {"installed": False, "present": True, "version": [3, 0], "users": []},
    "address": "192.0.2.1",
    "selinux": False,
    "unfinished_upgrade": False,
    "migration": {"is_due": False, "is_unfinished": False, "has_started": False},
    "free_mb": {},
    **{name: [] for name in ("ports", "missing", "missing_recommends", "ssh_accounts")},
}


def build_facts(kind):
    engine = {"answers": True, "version": "28.5.2", "unit": ACTIVE, "socket": "/var/run/docker.sock"}
    engine |= {"taken_up": None, "aside": False, "driver": "overlay2", "root": "/var/lib/docker"}
    engine |= {"containerd_store": False, "pools": [], "pools_lost": False, "running": 0, "containers": 0}
    return {
        **FIT_FOR_AGENT,
        "time": time.time() + 3600 * (kind == "skewed"),
        "root": kind != "unprivileged",
        "systemd": True,
        "daemon_json": {"error": "", "settings": {}},
        "metrics": {"conflicts_with_engine": False, "blocks_engine": False, "users": [], "address": ""},
        "engine": {**engine, "swarm": "active" if kind == "guest" else "inactive"},
        "swarm": {"manager": True, "state": "active", "reason": "", "node_id": "", **SWARMS.get(kind, {})},
        "stored": {"node_id": "", "role": ""},
        "hostname": kind,
        "addresses": {},
        "smoke_test": {"passed": True},
        "confinement": {"namespaces": True, "memory_cgroup": True, "user_namespace": False},
        "programs": {},
        "ufw_closed": [],
    }


def record(host, what, arguments=None):
    with Path("calls").open("a") as file:
        print(json.dumps([host, what, arguments]), file=file)


def count_calls(host, name):
    return sum(json.loads(line)[:2] == [host, name] for line in Path("calls").read_text().splitlines())


def run_module(host, kind):
    text = sys.stdin.read()
    name = re.search(r"(?:plugins|ansible)\.modules\.(\w+)", text)[1]
    arguments = {key: f'"{key}": true' in text for key in ("new_swarm", "_ansible_check_mode")}
    results = json.loads(Path("results.json").read_text()) if Path("results.json").exists() else {}
    if name == "swarm_settings" or name in results.get("record arguments", ()):
        sent = json.loads(ast.literal_eval(re.search(r"""'{"ANSIBLE_MODULE_ARGS".*'""", text)[0]))
        arguments = {key: value for key, value in sent["ANSIBLE_MODULE_ARGS"].items() if key[0] != "_"}
    record(host, name, arguments)
    if kind == "hung":
        os.kill(
            os.getppid(), signal.SIGALRM
        )  # as the task's timeout does; without one, Ansible's worker dies
        return
    result = {}
    for key in (name, f"{host} {name}", f"{host} {name} {count_calls(host, name)}"):
        result |= results.get(key, {})
    if result.get("unreachable"):
        sys.exit(255)
    if name == "swarm_host_info" and not result.get("failed"):
        result = {"ansible_facts": {"cluster_host": {**build_facts(kind), **result}}}
    print(json.dumps({"changed": False, **result}))


def main():
    host, command = sys.argv[-2:]
    kind = host.partition("-")[0]
    if kind == "dead":
        record(host, "refused")
        sys.exit(255)
    if "read -r" in command:
        record(host, "probe")
    if marker := re.search(r"BECOME-SUCCESS-\w+", command):
        if kind == "requiretty" and "-tt" not in sys.argv:
            sys.exit("sudo: sorry, you must have a tty to run sudo")
        print(marker[0], flush=True)
    if "read -r" in command:
        print(sys.stdin.readline())
    elif directory := re.search(r"echo (ansible-tmp-[\d.-]+)=", command):
        print(f"{directory[1]}=/nonexistent/{directory[1]}")
    elif "python" in command and "AnsiballZ" in command:
        record(host, "file")
        print("{}")
    elif "python" in command:
        run_module(host, kind)


if __name__ == "__main__":
    main()
