"""An ``ssh`` for Ansible that runs nothing. A host's name selects how it responds.

Run as a program, it records each module and each probe in the file ``calls`` of the working directory.
The file ``results.json`` there may have the results of modules, by module or by "HOST MODULE".
Its key "HOST MODULE N" applies only to the Nth such call. A result with ``unreachable`` ends the connection.
The calls of the modules that it lists under "record arguments" are recorded with all their arguments.
The result of "swarm_host_plan" is that of the first step in the comparison; the others find nothing.
"""

import ast
import base64
import json
import os
import re
import signal
import sys
import time
import zlib
from pathlib import Path

COMPARISON = "swarm_host_plan"
SWARMS = {
    "worker": {"manager": False},
    "blank": {"manager": False, "state": "inactive"},
    "stopped": {"manager": False, "state": "absent", "reason": "connection refused"},
    "leaderless": {"reason": "the swarm does not have a leader"},
}
ACTIVE = {"there": True, "state": "active", "enabled": True, "process": None}
USUAL_RESULTS = {
    "swarm_smoke_network": {"name": "test"},
    "swarm_program": {"wanted": "new"},
    "swarm_member": {"action": "none", "manager": False},
}
FIT_FOR_AGENT = {
    "machine": "x86_64",
    "bits": 64,
    "libc": ["glibc"],
    "python": {"version": [3, 11]},
    "agent_python": {"error": "", "package": ""},
    "platform": {"has_repository": False, "has_engine": True, "volumes": {}, "certificates": {}, "relay": {}},
    "kernel": {"wireguard": True},
    "units": {"swarm-agent.service": ACTIVE},
    "proxy": {"installed": False, "present": True, "configured": True, "version": [3, 0], "users": []},
    "address": "192.0.2.1",
    "firewall": {"active": []},
    "metadata": {"cloud": "", "is_open": False},
    "selinux": False,
    "unfinished_upgrade": False,
    "migration": {"is_due": False, "is_unfinished": False, "has_started": False},
    "free_mb": {},
    **{name: [] for name in ("ports", "missing", "missing_recommends", "ssh_accounts")},
}


def build_facts(kind):
    engine = {"answers": True, "version": "28.5.2", "unit": ACTIVE, "socket": "/var/run/docker.sock"}
    engine |= {
        "taken_up": None,
        "socket_unit": True,
        "aside": False,
        "driver": "overlay2",
        "root": "/var/lib/docker",
    }
    engine |= {"containerd_store": False, "pools": [], "pools_lost": False, "running": 0, "containers": 0}
    return {
        **FIT_FOR_AGENT,
        "time": time.time() + 3600 * (kind == "skewed"),
        "root": kind != "unprivileged",
        "systemd": True,
        "daemon_json": {"error": "", "settings": {}, "reverted": {}},
        "metrics": {"conflicts_with_engine": False, "blocks_engine": False, "users": [], "address": ""},
        "engine": {**engine, "swarm": "active" if kind == "guest" else "inactive"},
        "swarm": {"manager": True, "state": "active", "reason": "", "node_id": "", **SWARMS.get(kind, {})},
        "stored": {"node_id": "", "role": ""},
        "hostname": kind,
        "addresses": {},
        "smoke_test": {"passed": True, "record": "/record"},
        "confinement": {"namespaces": True, "memory_cgroup": True, "user_namespace": False},
        "programs": {},
        "ufw_closed": [],
    }


def record(host, what, arguments=None):
    with Path("calls").open("a") as file:
        print(json.dumps([host, what, arguments]), file=file)


def count_calls(host, name):
    return sum(json.loads(line)[:2] == [host, name] for line in Path("calls").read_text().splitlines())


def read_results():
    return json.loads(Path("results.json").read_text()) if Path("results.json").exists() else {}


def respond(host, kind, name, arguments):
    record(host, name, arguments)
    if kind == "hung":
        os.kill(os.getppid(), signal.SIGALRM)  # as the task's timeout does; without one, the worker dies
        sys.exit()
    result, results = dict(USUAL_RESULTS.get(name, {})), read_results()
    for key in (name, f"{host} {name}", f"{host} {name} {count_calls(host, name)}"):
        result |= results.get(key, {})
    if result.get("unreachable"):
        sys.exit(255)
    if name == "swarm_host_info" and not result.get("failed"):
        result = {"ansible_facts": {"cluster_host": {**build_facts(kind), **result}}}
    return {"changed": False, **result}


def run_steps(host, kind, request):
    """Each module of a launcher's call counts as a call of its own, except in the plan's comparison."""
    steps, results = request["steps"], []
    if request["check_mode"] and len(steps) > 1 and steps[0]["module"] == "swarm_program":
        files = [one for step in steps if step["module"] == "swarm_files" for one in step["params"]["files"]]
        is_recorded = COMPARISON in read_results().get("record arguments", ())
        found = respond(host, kind, COMPARISON, {"files": files} if is_recorded else {})
        return {"steps": [{"wanted": "new", **found}, *[{}] * (len(steps) - 1)]}
    for step in steps:
        arguments = {"new_swarm": False, "_ansible_check_mode": request["check_mode"]}
        if step["module"] in read_results().get("record arguments", ()):
            arguments = {key: value for key, value in step["params"].items() if value is not None}
        results.append(respond(host, kind, step["module"], arguments))
        if results[-1].get("failed"):
            break
    return {"steps": results}


def run_module(host, kind):
    text = sys.stdin.read()
    if packed := re.search(r'"request": "([^"]+)"', text):
        request = json.loads(zlib.decompress(base64.b64decode(packed[1])))
        return (
            run_steps(host, kind, request)
            if "steps" in request
            else respond(host, kind, "swarm_launcher", {})
        )
    name = re.search(r"(?:plugins|ansible)\.modules\.(\w+)", text)[1]
    arguments = {key: f'"{key}": true' in text for key in ("new_swarm", "_ansible_check_mode")}
    if name == "swarm_settings" or name in read_results().get("record arguments", ()):
        sent = json.loads(ast.literal_eval(re.search(r"""'{"ANSIBLE_MODULE_ARGS".*'""", text)[0]))
        arguments = {key: value for key, value in sent["ANSIBLE_MODULE_ARGS"].items() if key[0] != "_"}
    return respond(host, kind, name, arguments)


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
        print(json.dumps(run_module(host, kind)))


if __name__ == "__main__":
    main()
