"""Runs the steps of one scenario on one swarm, and collects what they return."""

import json
import subprocess
import time
from urllib.parse import quote

from tests.parity.compare import ends_sequence, find_unexplained
from tests.parity.normalise import SUBNETS, Unordered, normalise
from tests.parity.swarm import IMAGE

SECOND = 10**9
SERVE = ["/task", "serve", "hello", "7000"]
STABLE_S = 1.5  # several rounds of Docker's gossip
CONVERGE_S = 60

_FUNCTIONS = """
resolve() { nslookup -type=a "$1" | awk '/^Name:/ { n = 1 } n && /^Address/ { print $2 }'; }
reverse() { nslookup "$1" | awk '/name = / { print $NF }'; }
greet() { nc -w 2 "$1" "${2:-7000}" </dev/null | cut -d' ' -f1,2; }
"""


def encode_filters(filters):
    return "filters=" + quote(json.dumps(filters))


def build_service(name, replicas=0, container=None, task=None, **more):
    template = {"ContainerSpec": {"Image": IMAGE, "Command": SERVE, **(container or {})}, **(task or {})}
    return {"Name": name, "TaskTemplate": template, "Mode": {"Replicated": {"Replicas": replicas}}, **more}


def build_overlay(name, subnet=None, **more):
    ipam = {"Driver": "default", "Config": [{"Subnet": subnet or SUBNETS[name]}]}
    return {"Name": name, "Driver": "overlay", "Attachable": True, "IPAM": ipam, **more}


def wait_for(condition, what, seconds=90):
    deadline = time.monotonic() + seconds
    while not (result := condition()):
        assert time.monotonic() < deadline, f"timed out waiting for {what}"
        time.sleep(0.2)
    return result


def probe(container, commands):
    """Run shell commands in an inspected container's namespaces, which is far cheaper than an exec.

    Returns the lines of each command under its key.
    """
    script = _FUNCTIONS + "".join(f"echo @@; {command}\n" for command in commands.values())
    enter = ["nsenter", "-t", str(container["State"]["Pid"]), "-m", "-n", "-u", "-p"]
    done = subprocess.run([*enter, "/bin/sh", "-c", script], capture_output=True, text=True, check=False)
    return {
        key: Unordered(" ".join(line.split()) for line in output.splitlines())
        for key, output in zip(commands, done.stdout.split("@@\n")[1:], strict=False)
    }


class Session:
    """``expected``: Docker's results of this scenario, or None while they are being recorded."""

    def __init__(self, name, hosts, expected=None):
        self.name, self.hosts, self.expected = name, hosts, expected
        self.manager = hosts[1]
        self.results = {}
        self.ended = False
        self.nodes = {n["Description"]["Hostname"]: n["ID"] for n in self.manager.get("/nodes")}
        self.names = {id_: name for name, id_ in self.nodes.items()}
        self._timeout = CONVERGE_S

    def record(self, label, value):
        self._store(label, normalise(value, self.names))

    def _store(self, label, value):
        assert label not in self.results, f"duplicate label {label!r}"
        if not self.ended:
            self.results[label] = value
            self.ended = ends_sequence(f"{self.name}/{label}", (self.expected or self.results).get(label))

    def call(self, label, method, path, body=None, *, host=1, select=lambda body: body):
        """Record a response. Returns its body, or None after an error."""
        status, response = self.hosts[host].request(method, path, body)
        if status >= 400:
            message = response["message"] if isinstance(response, dict) else response
            self.record(label, f"{status} {message}")
            return None
        if status == 201 and body.get("Name"):
            self.names[response.get("ID") or response["Id"]] = body["Name"]
        self.record(label, status if response is None else {status: select(response)})
        return response

    def watch(self, label, observe):
        """Record an eventually consistent value: Docker's once it is stable, ours once it is Docker's."""
        if self.ended:
            return
        deadline = time.monotonic() + self._timeout
        value, delay = normalise(observe(), self.names), 0.1
        while self.expected is None or find_unexplained(
            f"{self.name}/{label}", self.expected.get(label, value), value
        ):
            if time.monotonic() > deadline:
                if self.expected is not None:
                    self._timeout = 2  # the scenario has failed already
                break
            time.sleep(STABLE_S if self.expected is None else delay)
            previous, value, delay = value, normalise(observe(), self.names), min(2 * delay, 2)
            if self.expected is None and value == previous:
                break
        self._store(label, value)

    def create(self, kind, spec, host=1):
        response = self.hosts[host].require("POST", f"/{kind}/create", spec)
        id_ = response.get("ID") or response["Id"]
        self.names[id_] = spec["Name"]
        return id_

    def update(self, label, path, changes, query=""):
        """Replace top-level fields of a spec, again if a controller wrote the object meanwhile."""
        for _ in range(10):
            current = self.manager.get(path)
            target = f"{path}/update?version={current['Version']['Index']}{query}"
            self.results.pop(label, None)
            self.call(label, "POST", target, current["Spec"] | changes)
            if "out of sequence" not in str(self.results[label]):
                return

    def list_tasks(self, service):
        tasks = self.manager.get("/tasks?" + encode_filters({"service": [service]}))
        self.names |= {task["ID"]: f"task of {service}" for task in tasks}
        return tasks

    def wait_for_tasks(self, service, *states):
        states = states or ("running",)

        def find():
            return [task for task in self.list_tasks(service) if task["Status"]["State"] in states]

        return wait_for(find, f"a task of {service} in {states}")

    def inspect_container(self, host, reference, name):
        """Inspect a container, and call its id and addresses ``name``. Returns None if it is gone."""
        status, container = self.hosts[host].request("GET", f"/containers/{reference}/json")
        self.names = {key: owner for key, owner in self.names.items() if owner != name or "." not in key}
        if status == 404:
            return None
        assert status == 200, container
        self.names |= {container["Id"]: f"container {name}", container["Id"][:12]: f"short {name}"}
        for endpoint in container["NetworkSettings"]["Networks"].values():
            self.names[endpoint["IPAddress"]] = name
        return container


def clean_up(hosts):
    def remove(host, kind, objects):
        for one in objects:
            host.request("DELETE", f"/{kind}/{one.get('ID') or one['Id']}?force=1")
        return len(objects)

    def is_clean():
        manager, kept = hosts[1], ("bridge", "host", "none", "ingress", "docker_gwbridge")
        left = sum(remove(manager, k, manager.get(f"/{k}")) for k in ("services", "secrets", "configs"))
        for host in hosts.values():
            left += remove(host, "containers", host.get("/containers/json?all=1"))
        for host in () if left else hosts.values():
            networks = [n for n in host.get("/networks") if host is manager or n["Scope"] == "local"]
            left += remove(host, "networks", [n for n in networks if n["Name"] not in kept])
        return not left

    wait_for(is_clean, "an empty swarm")
