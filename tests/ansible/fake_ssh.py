"""An ``ssh`` for Ansible that runs nothing. A host's name selects how it responds.

Run as a program, it records each module and each probe in the file ``calls`` of the working directory.
"""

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


def build_facts(kind):
    engine = {"answers": True, "version": "28.5.2", "unit": {"there": True}, "socket": "/run/docker.sock"}
    return {
        "time": time.time() + 3600 * (kind == "skewed"),
        "root": kind != "unprivileged",
        "systemd": True,
        "daemon_json": {"error": ""},
        "metrics": {"conflicts_with_engine": False},
        "engine": {**engine, "swarm": "active" if kind == "guest" else "inactive"},
        "swarm": {"manager": True, "state": "active", "reason": "", "node_id": "", **SWARMS.get(kind, {})},
        "stored": {"node_id": "", "role": ""},
        "hostname": kind,
        "addresses": {},
        "smoke_test": {"passed": True},
        "confinement": {},
        "programs": {},
        "ufw_closed": [],
    }


def record(host, what, arguments=None):
    with Path("calls").open("a") as file:
        print(json.dumps([host, what, arguments]), file=file)


def run_module(host, kind):
    text = sys.stdin.read()
    name = re.search(r"plugins\.modules\.(\w+)", text)[1]
    arguments = {key: f'"{key}": true' in text for key in ("new_swarm", "_ansible_check_mode")}
    record(host, name, arguments)
    if kind == "hung":
        os.kill(
            os.getppid(), signal.SIGALRM
        )  # as the task's timeout does; without one, Ansible's worker dies
        return
    facts = {"ansible_facts": {"cluster_host": build_facts(kind)}} if name == "swarm_host_info" else {}
    print(json.dumps({"changed": False, **facts}))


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
